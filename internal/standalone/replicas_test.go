package standalone

import (
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

const callsWeak = `---
document: {dsl: '1.0.3', namespace: default, name: work, version: '1.0.0', metadata: {sidestep.dev/targets: {weak: {ref: {apiVersion: v1, kind: Service, name: weak}}}}}
do: [{one: {call: event, with: {target: weak, event: {type: t}}}}]
`

func (r *running) shows(path, text string, times int) {
	r.t.Helper()
	await.For(r.t, text, func() bool { _, got := r.get(path); return strings.Count(got, text) >= times })
}

func TestRun_LetsEventsWaitForAFreePod(t *testing.T) {
	t.Parallel()
	for _, limit := range []string{"max-in-flight-per-pod", `limit-by: id, sidestep.dev/repeatable: "false", sidestep.dev/max-in-flight-per-pod`} {
		s := newSite(t)
		a, b := s.step("pod"), s.step("pod")
		release := s.stall("pod")
		files := func(addresses string) {
			s.write("a.yaml", strings.Replace(weakYAML(addresses, limit, "1"), "weak}}]", "weak}, delivery: {retry: 0}}]", 1)+callsWeak)
		}
		files("http://127.0.0.1:1")
		r := s.start()
		r.accept("/default/flow-kn-sequence-0", "1", "2", "3", "4")
		r.shows(adminapi.EventsPath+"?id=1", "no ready pod", 1)
		r.shows(adminapi.FlowsPath, "it cannot be reached", 2) // for the step, and for the workflow's target
		files("http://127.0.0.1:1, " + a + "," + b)
		r.shows(adminapi.FlowsPath, `"calls":1,`, 4)
		r.shows(adminapi.EventsPath, `"pod":"`+strings.TrimPrefix(b, "http://"), 1)
		if r.accept("/default/work", "5"); len(s.came) > 2 {
			t.Errorf("two pods have %d events", len(s.came))
		}
		release()
		await.For(t, "all events to arrive", func() bool { return len(s.got("pod")) == 5 })
	}
}

func TestRun_QueuedCallsFollowEditsAndCancellations(t *testing.T) {
	t.Parallel()
	const flow, perPod = "/default/flow-kn-sequence-0", "max-in-flight-per-pod"
	for _, row := range []struct{ path, limit, edited, value string }{
		{flow, perPod, perPod, "3"}, {"/default/work", perPod, perPod, "3"}, {flow, perPod, "repeatable", "true"}, {flow, "max-in-flight", "max-in-flight", "3"},
	} {
		t.Run(row.edited+row.path, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			pod, release := s.step("pod"), s.stall("pod")
			defer release()
			s.write("a.yaml", weakYAML(pod, row.limit, "1")+callsWeak)
			r := s.start()
			for i, id := range []string{"1", "2", "3"} {
				r.accept(row.path, id)
				r.shows(adminapi.EventsPath, `"underWay":true`, i+1)
				await.For(t, "the first call", func() bool { return len(s.came) == 1 })
			}
			if _, err := (&adminapi.Client{URL: r.admin, HTTP: client}).Cancel(t.Context(), adminapi.Choice{ID: "2"}, false); err != nil {
				t.Fatal(err)
			}
			s.write("a.yaml", weakYAML(pod, row.edited, row.value)+callsWeak)
			await.For(t, "a second call", func() bool { return len(s.came) > 1 })
			release()
			await.For(t, "all calls to end", func() bool { _, got := r.get(adminapi.EventsPath); return !strings.Contains(got, `"underWay":true`) })
			if r.shows(adminapi.EventsPath+"?id=3", "queuedNs", 1); len(s.came) != 2 {
				t.Errorf("%d calls, want 2", len(s.came))
			}
		})
	}
}

func TestServers_AreAStepsLocalPodsOrAddresses(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	pod := func(name, at string) string {
		return localPodYAML(t, name, "http://box:9300", map[string]string{"a": at})
	}
	s.write("a.yaml", strings.ReplaceAll(weakYAML("http://box:1,http://c,d", "max-in-flight-per-pod", "1"), "apiVersion: v1", "apiVersion: serving.knative.dev/v1")+
		serviceYAML("a", "http://box:1", "true")+pod("one", "http://127.0.0.1:1")+pod("two", "http://127.0.0.1:2"))
	set, err := manifest.Load([]string{s.dir})
	if err != nil {
		t.Fatal(err)
	}
	all := set.Servers()
	if all[0].Pods[1].Address != "box:2" || all[1].Pods[1].Host != "c,d" || all[0].Origins[0] == all[1].Origins[0] || all[1].Limited {
		t.Errorf("got %+v", all)
	}
	// Both Services have the address box:1, so each LocalPod gets a warning too.
	if traps := set.Traps(); len(traps) != 3 || !strings.Contains(traps[0].Message, "containerConcurrency") ||
		strings.Count(traps.Error(), "has the same address") != 2 {
		t.Errorf("the warnings are %v", traps)
	}
}
