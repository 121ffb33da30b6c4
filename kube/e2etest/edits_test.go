package e2etest

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// withSink returns the YAML for a Sequence with one step per letter in steps. Its dead letter sink is the Service "dead".
func withSink(shortCircuit, steps string) string {
	var to []string
	for _, s := range strings.Split(steps, "") {
		to = append(to, "ref: {apiVersion: v1, kind: Service, name: "+s+"}")
	}
	delivery := strings.Replace(patient, "{", "{deadLetterSink: {ref: {apiVersion: v1, kind: Service, name: dead}}, ", 1)
	return sequenceTo(shortCircuit, delivery, to)
}

// Other steps are added and removed around steps a and b under load. The first change comes while events are waiting for b. Every
// event must visit a and then b exactly once, and none may become a dead letter.
func TestEventsGoToTheirStepWhateverIsApplied(t *testing.T) {
	for _, mode := range []string{"Never", "Always"} {
		t.Run(mode, func(t *testing.T) {
			s := newScene(t)
			s.part("end", "collect")
			s.part("dead", "collect")
			for _, step := range strings.Split("abcwxz", "") {
				s.part(step, "answer", "--name", step)
			}
			f := s.flowOf(withSink(mode, "ab"))
			f.post("--every", "20ms")
			f.flowing()

			f.takeDown("b")
			f.called("a")
			f.setSteps(mode, "xab")
			f.called("x")
			f.part("b", "answer", "--name", "b")
			for _, steps := range []string{"xab", "xawb", "xawbz", "xacbz", "ab"} {
				f.setSteps(mode, steps)
				await.For(f.t, "events to go the new way", func() error { return f.came(steps) })
				f.flowing()
			}
			wantPaths(t, f.stopWithSink(), `^x?a[wc]?bz?$`)
		})
	}
}

// In the Sequence a, b, c, d, step c is moved or removed while events wait for it and new ones keep arriving.
func TestWaitingEventsKeepTheirWayThroughAnEdit(t *testing.T) {
	for _, tt := range []struct {
		name, mode, steps string
		waited            string // expected path of the events that were waiting
	}{
		{"swap", "Always", "acbd", "abcd"},
		{"remove", "Never", "abd", "abd"},
		{"shorten", "Always", "a", "ab"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newScene(t)
			s.part("end", "collect")
			s.part("dead", "collect")
			for _, step := range strings.Split("abcd", "") {
				s.part(step, "answer", "--name", step)
			}
			f := s.flowOf(withSink(tt.mode, "abcd"))
			f.takeDown("c")
			f.post("--every", "100ms")
			f.called("b")

			f.setSteps(tt.mode, tt.steps)
			if strings.Contains(tt.steps, "c") {
				f.part("c", "answer", "--name", "c")
			}
			await.For(t, "waiting and new events", func() error { return errors.Join(f.came(tt.waited), f.came(tt.steps)) })
			wantPaths(t, f.stopWithSink(), "^("+tt.waited+"|"+tt.steps+")$")
			for n := len(tt.steps); n < len("abcd"); n++ {
				f.gone(object("messaging.sidestep.dev/v1alpha1", "SidestepChannel", f.ns, fmt.Sprint("flow-kn-sequence-", n)))
			}
		})
	}
}

// setSteps applies a Sequence with the given steps, and waits until it is ready.
func (f *flow) setSteps(shortCircuit, steps string) {
	f.t.Helper()
	f.apply(withSink(shortCircuit, steps))
	f.ready("flows.knative.dev/v1", "Sequence", "flow")
}

// takeDown stops a step's pod, but keeps its Service.
func (s *scene) takeDown(step string) {
	s.t.Helper()
	s.delete("apps/v1", "Deployment", step)
	s.ended(s.ns, "app="+step)
}

// stopWithSink stops the client, and waits until each accepted event has reached the collector. A dead letter fails the test.
func (f *flow) stopWithSink() collected {
	f.t.Helper()
	var came, dead collected
	await.For(f.t, "the client to stop", func() error { return f.ask("POST", "client", "stop", nil) })
	await.For(f.t, "all that was accepted", func() error {
		p := f.posted()
		came, dead = f.collected(), f.deadLetters()
		missing := slices.DeleteFunc(p.Accepted, func(id string) bool { return came.Came[id].Times+dead.Came[id].Times > 0 })
		if len(missing) > 0 || p.Posting > 0 {
			return fmt.Errorf("%d are being posted; missing: %.200v", p.Posting, fmt.Sprint(missing))
		}
		return nil
	})
	if n := f.posted().Refused["404"]; n > 0 {
		f.t.Errorf("%d requests were answered that there is no such channel", n)
	}
	if len(dead.Came) > 0 {
		f.t.Errorf("%d events are dead letters: %.200v", len(dead.Came), fmt.Sprint(dead.Came))
	}
	return came
}

// wantPaths checks that each event arrived once, by a path that matches the regular expression want.
func wantPaths(t *testing.T, c collected, want string) {
	t.Helper()
	ways := make(map[string]int)
	for id, a := range c.Came {
		ways[a.Way]++
		if a.Times != 1 {
			t.Errorf("event %s came %d times", id, a.Times)
		}
	}
	t.Logf("ways: %v", ways)
	if wrong := slices.DeleteFunc(slices.Sorted(maps.Keys(ways)), regexp.MustCompile(want).MatchString); len(wrong) > 0 {
		t.Errorf("events came the ways %q, want %s", wrong, want)
	}
}

func (f *flow) deadLetters() (c collected) {
	f.t.Helper()
	await.For(f.t, "the sink's report", func() error { return f.ask("GET", "dead", "report", &c) })
	return c
}

// called waits until a step has had 50 more calls.
func (s *scene) called(step string) {
	s.t.Helper()
	had := s.work(step).Calls
	await.For(s.t, "calls of "+step, func() error {
		if n := s.work(step).Calls - had; n < 50 {
			return fmt.Errorf("there were %d", n)
		}
		return nil
	})
}

// parallel returns the YAML for a Parallel named "flow" whose branches are Services.
func parallel(branches ...string) string {
	text := `
apiVersion: flows.knative.dev/v1
kind: Parallel
metadata: {name: flow}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel}
  reply: {ref: {apiVersion: v1, kind: Service, name: end}}
  branches:
`
	for _, b := range branches {
		text += fmt.Sprintf("  - {subscriber: {ref: {apiVersion: v1, kind: Service, name: %s}}, delivery: %s}\n", b, patient)
	}
	return text
}

// Knative cannot change an existing branch of a Parallel, so users must edit the branch's Subscription (see docs/flows/sequences.md).
// This test will fail once Knative fixes that.
func TestABranchOfAParallelIsChangedByItsSubscription(t *testing.T) {
	const flows = "flows.knative.dev/v1"
	s := newScene(t)
	s.part("end", "collect")
	for _, step := range []string{"a", "b", "c"} {
		s.part(step, "answer", "--name", step)
	}
	s.apply(parallel("a"))
	s.ready(flows, "Parallel", "flow")
	u := object(flows, "Parallel", s.ns, "flow")
	if err := s.api.Get(s.ctx, client.ObjectKeyFromObject(u), u); err != nil {
		t.Fatal(err)
	}
	f := &flow{scene: s, address: text(u, "status", "address", "url")}
	f.post("--every", "20ms")
	f.apply(parallel("a", "b"))
	f.called("b")
	f.apply(parallel("a"))
	f.gone(object("messaging.sidestep.dev/v1alpha1", "SidestepChannel", f.ns, "flow-kn-parallel-1"))

	f.apply(parallel("c"))
	await.For(f.t, "Knative to say that it cannot", func() error {
		all, err := f.kube.CoreV1().Events(f.ns).List(f.ctx, metav1.ListOptions{FieldSelector: "involvedObject.kind=Parallel,reason=InternalError"})
		for i := 0; err == nil && i < len(all.Items); i++ {
			if strings.Contains(all.Items[i].Message, "must be specified for an update") {
				return nil
			}
		}
		return errors.Join(errors.New("no such event"), err)
	})
	if err := f.api.Get(f.ctx, client.ObjectKeyFromObject(u), u); err != nil {
		t.Fatal(err)
	}
	t.Logf("why the Parallel is not Ready (nil: it is): %v", readyError(u))
	f.called("a")
	if n := f.work("c").Calls; n != 0 {
		t.Errorf("the new branch was called %d times", n)
	}
	patch := client.RawPatch(types.MergePatchType, []byte(`{"spec": {"subscriber": {"ref": {"name": "c"}}}}`))
	if err := f.api.Patch(f.ctx, object("messaging.knative.dev/v1", "Subscription", f.ns, "flow-kn-parallel-0"), patch); err != nil {
		t.Fatal(err)
	}
	f.called("c")
	f.ready(flows, "Parallel", "flow")
	f.stop()
}
