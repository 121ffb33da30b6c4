package command

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// measuredFlow returns a fake dispatcher that reports 20 events, sent one second apart through a flow of three steps.
func measuredFlow(t *testing.T, edit func(steps []adminapi.Step, active []adminapi.Activity), editHop ...func(*adminapi.Hop)) *Fleet {
	t.Helper()
	names := []string{"resize", "caption", "frame"}
	steps := make([]adminapi.Step, 3)
	active := make([]adminapi.Activity, 3)
	for i, name := range names {
		steps[i] = adminapi.Step{
			Flow: "shop/photos", Kind: "Sequence", Channel: "shop/c" + name, Subscription: "shop/" + name,
			Destination: "http://" + name + ".shop.svc.cluster.local/", RoundTrip: 300 * time.Microsecond,
		}
		if i > 0 {
			steps[i-1].Next = steps[i].Subscription
		}
		active[i] = adminapi.Activity{Subscription: steps[i].Subscription, Seconds: 60, Calls: 600, Took: time.Duration(60*(3-i)) * time.Second}
	}
	if edit != nil {
		edit(steps, active)
	}
	var events []adminapi.Event
	for i := range 20 {
		var e adminapi.Event
		at := time.Now().Add(time.Duration(i-60) * time.Second)
		for _, name := range names {
			e.Hops = append(e.Hops, adminapi.Hop{
				Start: at, Took: 100 * time.Millisecond, ID: fmt.Sprint(i), Leg: adminapi.ToStep, Travel: adminapi.Stored, Attempt: 1, Status: 200,
				Namespace: "shop", Channel: "c" + name, Subscription: name, Bytes: 1 << 20,
			})
			h := &e.Hops[len(e.Hops)-1]
			for _, edit := range editHop {
				edit(h)
			}
			at = h.End().Add(2 * time.Millisecond)
		}
		events = slices.Insert(events, 0, e)
	}
	answers := map[string][]any{adminapi.EventsPath: {adminapi.Seen{Events: events}}, adminapi.ObjectsPath: {
		json.RawMessage(`{"metadata": {"name": "small", "namespace": "shop", "annotations": {"sidestep.dev/address": "http://127.0.0.1:9100"}}}`),
		json.RawMessage(`{"metadata": {"name": "two", "namespace": "shop", "annotations": {"sidestep.dev/address": "http://127.0.0.1:9200, http://127.0.0.1:9201"}}}`),
		json.RawMessage(`{"metadata": {"name": "no", "namespace": "shop", "annotations": {"sidestep.dev/address": "http://127.0.0.1:9400"}}}`),
		json.RawMessage(`{"metadata": {"name": "split", "namespace": "shop", "annotations": {"sidestep.dev/address": "http://127.0.0.1:9500"}}}`),
		json.RawMessage(`{"metadata": {"name": "render", "namespace": "shop", "annotations": {"sidestep.dev/address": "http://127.0.0.1:9500"}}}`),
	}}
	for i := range steps {
		answers[adminapi.FlowsPath] = append(answers[adminapi.FlowsPath], steps[i])
		answers[adminapi.ActivityPath] = append(answers[adminapi.ActivityPath], active[i])
	}
	return &Fleet{Namespace: "shop", Dispatchers: []Dispatcher{served(t, "", answers)}}
}

func TestAdviceIsWhatWasMeasured(t *testing.T) {
	t.Parallel()
	out, notes, status := run(t, "kubectl-sidestep", measuredFlow(t, nil), "advise", "photos", "-o", "json")
	var got advice
	if err := json.Unmarshal([]byte(out), &got); err != nil || status != 0 {
		t.Fatalf("%d, %v: %s%s", status, err, out, notes)
	}
	if fmt.Sprint(got.Steps) != "[resize caption frame]" || got.Between != 4*time.Millisecond || got.Network != 600*time.Microsecond ||
		got.BytesPerHour != 4<<20*10*3600 || fmt.Sprintf("%.0f", got.Busy) != "[3 2 1]" {
		t.Errorf("the advice is %+v", got)
	}
	out, _, _ = run(t, "kubectl-sidestep", measuredFlow(t, nil), "advise")
	for _, want := range []string{
		"photos: resize, caption and frame in one pod", "up to 4.6 ms less for an event", "140.6 GiB an hour less", "they work on 3.0, 2.0 and 1.0 events at a time", "kubectl sidestep advise photos --patch",
	} {
		if !strings.Contains(out, want) {
			t.Errorf("%q is not in\n%s", want, out)
		}
	}
}

func TestThereIsNoAdviceWhereNothingIsGained(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		edit func(steps []adminapi.Step, active []adminapi.Activity)
		want string
	}{
		"steps in a pod already": {func(_ []adminapi.Step, active []adminapi.Activity) { active[1].InPod, active[2].InPod = 600, 600 }, "Nothing is to be gained"},
		"steps that cannot":      {func(steps []adminapi.Step, _ []adminapi.Activity) { steps[0].Next, steps[1].Next = "", "" }, "Nothing is to be gained"},
		"some of them":           {func(steps []adminapi.Step, _ []adminapi.Activity) { steps[0].Next = "" }, "photos: caption and frame in one pod"},
	} {
		out, notes, status := run(t, "kubectl-sidestep", measuredFlow(t, tt.edit), "advise")
		if status != 0 || !strings.Contains(out, tt.want) {
			t.Errorf("%s: %d, %s%s", name, status, out, notes)
		}
	}
}

func TestAdviseNamesStepsThatCannotShareAPod(t *testing.T) {
	t.Parallel()
	f := measuredFlow(t, func(steps []adminapi.Step, _ []adminapi.Activity) {
		steps[0].Next, steps[1].Next, steps[1].Apart = "", "", "it has a limit"
	})
	for _, args := range [][]string{{"advise"}, {"advise", "photos", "--patch"}} {
		if _, notes, _ := run(t, "kubectl-sidestep", f, args...); !strings.Contains(notes, "photos: caption cannot share a pod: it has a limit") {
			t.Errorf("%v: got notes %q, want the step and the reason", args, notes)
		}
	}
}

func TestAPatchIsTheClustersOrALocalPod(t *testing.T) {
	t.Parallel()
	f := measuredFlow(t, nil)
	f.Together = func(_ context.Context, services []string) (string, error) { return fmt.Sprintln(services), nil }
	if out, notes, _ := run(t, "kubectl-sidestep", f, "advise", "photos", "--patch"); out != "[shop/resize shop/caption shop/frame]\n" {
		t.Errorf("on a cluster it is %q, %s", out, notes)
	}
	local := measuredFlow(t, func(steps []adminapi.Step, _ []adminapi.Activity) {
		for i := range steps {
			steps[i].Destination = fmt.Sprintf("http://127.0.0.1:910%d", i)
		}
	})
	out, notes, _ := run(t, "kubectl-sidestep", local, "advise", "photos", "--patch")
	if !strings.Contains(out, "--allow 9100,9101,9102 ") || !strings.Contains(out, "  - {service: small, port: 9100}\n  - {service: photos-9101,") {
		t.Errorf("here it is %q, %s", out, notes)
	}
	if _, notes, status := run(t, "kubectl-sidestep", measuredFlow(t, nil), "advise", "photos", "--patch"); status == 0 || !strings.Contains(notes, "on this machine") {
		t.Errorf("of steps on other machines it says %d, %s", status, notes)
	}
	if _, notes, status := run(t, "kubectl-sidestep", local, "advise", "--patch"); status != exitUsage || !strings.Contains(notes, "say which flow") {
		t.Errorf("without a flow it says %d, %s", status, notes)
	}
}

func TestAdvise_CountsProxiesAndColdStartsButNoLinkedData(t *testing.T) {
	t.Parallel()
	f := measuredFlow(t, func(steps []adminapi.Step, _ []adminapi.Activity) {
		steps[0].Proxies, steps[1].Proxies, steps[2].Proxies = 2, 2, 1
	}, func(h *adminapi.Hop) {
		if h.Reference = true; h.ID == "0" {
			h.Took, h.ColdStart = h.Took+3*time.Second, 3*time.Second
		}
	})
	f.Together = func(context.Context, []string) (string, error) { return "", ErrKnative }
	f.Colocate = func(_ context.Context, c *Colocation) error {
		c.Objects = fmt.Sprintln(c.Name, len(c.Steps))
		return nil
	}
	out, _, _ := run(t, "kubectl-sidestep", f, "advise")
	patch, _, _ := run(t, "kubectl-sidestep", f, "advise", "photos", "--patch")
	for _, want := range []string{"up to 6.7 ms", "2.1 ms in proxies", "6.0 s less for an event that finds", " 0 B an hour", "copied into the pod", "colocated-photos 3"} {
		if !strings.Contains(out+patch, want) {
			t.Errorf("%q is not in\n%s%s", want, out, patch)
		}
	}
}

func TestColocate_PrintsALocalPodOfTheStepsThatFit(t *testing.T) {
	t.Parallel()
	f := measuredFlow(t, func(steps []adminapi.Step, _ []adminapi.Activity) {
		steps[0].Destination, steps[1].Destination, steps[2].Apart = "http://127.0.0.1:9100", "http://127.0.0.1:9101/x", "it is not repeatable"
	})
	out, notes, _ := run(t, "kubectl-sidestep", f, "colocate", "photos")
	for _, want := range []string{"--allow 9100,9101 --claims ", "{service: small, port: 9100}", "{name: colocated-photos-9101,", "frame is left out: it is not repeatable"} {
		if !strings.Contains(out+notes, want) {
			t.Errorf("%q is not in\n%s%s", want, out, notes)
		}
	}
	if out, _, status := run(t, "kubectl-sidestep", f, "colocate", "photos", "2", "frame"); status != exitError || out != "" {
		t.Errorf("with one step that fits: %d, %s", status, out)
	}
	f = measuredFlow(t, func(steps []adminapi.Step, _ []adminapi.Activity) { steps[0].Destination = "http://127.0.0.1:9200" })
	if _, notes, _ := run(t, "kubectl-sidestep", f, "colocate", "photos"); !strings.Contains(notes, "is left out: it has several addresses") {
		t.Errorf("with replicas: %s", notes)
	}
}

func TestColocate_PrintsOnlyALocalPodThatWillBeUsed(t *testing.T) {
	t.Parallel()
	f := measuredFlow(t, func(steps []adminapi.Step, _ []adminapi.Activity) {
		steps[0].Destination, steps[1].Destination, steps[2].Destination = "http://127.0.0.1:9100", "http://127.0.0.1:9400", "http://127.0.0.1:9500"
	})
	out, notes, _ := run(t, "kubectl-sidestep", f, "colocate", "photos")
	if !strings.Contains(out, `{service: "no",`) || strings.Contains(out, "9500") || !strings.Contains(notes, "split and render") {
		t.Errorf("%s%s", out, notes)
	}
}

func TestColocate_ChecksItsFlags(t *testing.T) {
	t.Parallel()
	f := measuredFlow(t, nil)
	f.Colocate = func(_ context.Context, c *Colocation) error {
		c.Objects = fmt.Sprintln(c.All, c.PortEnv)
		return nil
	}
	for flag, want := range map[string]string{
		"frame=BIND=:{port}": "true map[frame:BIND=:{port}]", "frame": "SERVICE=VARIABLE", "frame=BIND=:80": "SERVICE=VARIABLE", "fram=BIND": `names "fram"`,
	} {
		if out, notes, _ := run(t, "kubectl-sidestep", f, "colocate", "photos", "--all", "--port-env", flag); !strings.Contains(out+notes, want) {
			t.Errorf("%s: want %s in %s%s", flag, want, out, notes)
		}
	}
}
