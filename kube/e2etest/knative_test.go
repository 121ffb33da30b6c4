package e2etest

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// knativeFlow starts a Sequence of Knative Services that can scale to zero.
func knativeFlow(t *testing.T, steps ...string) *flow {
	t.Helper()
	s := newScene(t)
	s.needsServing()
	s.part("end", "collect")
	to := make([]string, len(steps))
	for i, step := range steps {
		s.revisionOf(step, step, toLatest)
		to[i] = toKnative(step)
	}
	return s.flowOf(sequenceTo("Always", patient, to))
}

func TestAFlowOfKnativeServicesGoesToZeroAndComesBack(t *testing.T) {
	steps := []string{"a", "b", "c"}
	f := knativeFlow(t, steps...)
	const events = 200
	for range 3 {
		for _, step := range steps {
			f.atZero(step)
		}
		had, began := len(f.collected().Came), time.Now()
		f.post(append(rate, "--events", fmt.Sprint(events))...)
		await.For(f.t, "all events", func() error {
			if n := len(f.collected().Came) - had; n < events {
				return fmt.Errorf("%d came", n)
			}
			return nil
		})
		t.Logf("%d events through %d steps that were at zero took %v", events, len(steps), time.Since(began))
		f.stop()
		f.delete("apps/v1", "Deployment", "client")
	}
	for id, a := range f.collected().Came {
		if a.Way != "abc" {
			t.Errorf("event %s went the way %q, want abc", id, a.Way)
		}
	}
}

func TestNothingAcceptedIsLostWhenPartsOfServingAreKilled(t *testing.T) {
	f := knativeFlow(t, "a", "b", "c")
	f.post(rate...)
	f.flowing()
	victims := []struct{ ns, label string }{
		{"knative-serving", "app=activator"},
		{gatewayNamespace, "app=" + gatewayName},
		{system, dispatchers},
		{f.ns, "serving.knative.dev/service=a"},
		{f.ns, "serving.knative.dev/service=b"},
		{f.ns, "serving.knative.dev/service=c"},
	}
	// Kill each victim twice, in random order.
	for _, i := range append(rand.Perm(len(victims)), rand.Perm(len(victims))...) {
		pods := f.pods(victims[i].ns, victims[i].label)
		if len(pods) == 0 {
			t.Logf("no pod runs of %s", victims[i].label)
			continue
		}
		p := pods[rand.IntN(len(pods))]
		t.Logf("kill %s", p.Name)
		f.kill(&p)
		f.flowing()
	}
	for id, a := range f.stop().Came {
		if a.Way != "abc" {
			t.Errorf("event %s went the way %q, want abc", id, a.Way)
		}
	}
}

// Three revisions get the same shares of 10,000 events whether dispatchers choose or the gateway does.
func TestRevisionsGetWhatTheGatewayGivesThem(t *testing.T) {
	s := newScene(t)
	s.needsServing()
	s.configure(map[string]any{"dispatch": "knativeServices: direct\n"})
	s.part("end", "collect")
	s.revision("a", toLatest)
	s.revision("b", "[{revisionName: greet-a, percent: 100}]")
	s.revision("c", "[{revisionName: greet-a, percent: 60}, {revisionName: greet-b, percent: 30}, {revisionName: greet-c, percent: 10}]")
	f := s.flowOf(sequenceTo("Always", patient, []string{toKnative("greet")}))
	const events = 10_000
	shares := make(map[string]map[string]int)
	for _, by := range []string{"direct", "gateway"} {
		f.edit(map[string]any{"dispatch": "knativeServices: " + by + "\n"})
		await.For(f.t, "dispatchers to follow "+by, func() error {
			for _, text := range f.metrics() {
				if strings.Contains(text, "\nsidestep_direct_steps 0\n") == (by == "direct") {
					return errors.New("one does not")
				}
			}
			return nil
		})
		before := f.paths()
		f.post("--every", "2ms", "--events", fmt.Sprint(events))
		await.For(f.t, "all events", func() error {
			time.Sleep(time.Second) // poll slowly, because the collector's report is large
			if n := len(f.collected().Came); n < events+before["a"]+before["b"]+before["c"] {
				return fmt.Errorf("%d came", n)
			}
			return nil
		})
		f.stop()
		f.delete("apps/v1", "Deployment", "client")
		now := f.paths()
		for way, n := range before {
			now[way] -= n
		}
		shares[by] = now
		t.Logf("%s: %v", by, now)
	}
	for revision, percent := range map[string]float64{"a": 60, "b": 30, "c": 10} {
		p := percent / 100
		deviation := math.Sqrt(events * p * (1 - p))
		direct, gateway := float64(shares["direct"][revision]), float64(shares["gateway"][revision])
		if math.Abs(direct-events*p) > 5*deviation || math.Abs(direct-gateway) > 5*math.Sqrt2*deviation {
			t.Errorf("revision %s got %v events of %d, and by the gateway %v, want %v %%", revision, direct, events, gateway, percent)
		}
	}
}
