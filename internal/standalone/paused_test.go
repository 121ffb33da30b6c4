package standalone

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// A paused step stays paused across edits and restarts. Once resumed, it receives all its events.
func TestAPausedStepStaysPausedUntilItIsResumed(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	first, second := s.step("first"), s.step("second")
	yaml := sequenceYAML("greet", "Always", first, second)
	s.write("flow.yaml", yaml)
	r := s.start()
	api := &adminapi.Client{URL: r.admin, HTTP: client}
	steps, err := api.Pause(t.Context(), adminapi.Choice{Subscription: "default/greet-kn-sequence-1"})
	if err != nil || len(steps) != 1 || !steps[0].Paused || steps[0].Flow != "default/greet" || steps[0].Kind != "Sequence" {
		t.Fatalf("paused are %+v, %v", steps, err)
	}
	r.accept("/default/greet-kn-sequence-0", "1", "2")
	s.wantDelivered("first", "1", "2")
	s.write("flow.yaml", yaml+"---\n"+channelYAML)
	await.For(t, "the edit to be applied", func() bool { return r.metric(`sidestep_reloads_total{result="applied"} 1`) })
	r.accept("/default/greet-kn-sequence-0", "3")
	s.wantDelivered("first", "3")
	r.stop()
	if err := r.end(); err != nil {
		t.Fatal(err)
	}

	r = s.start()
	api = &adminapi.Client{URL: r.admin, HTTP: client}
	r.accept("/default/greet-kn-sequence-0", "4")
	s.wantDelivered("first", "4")
	await.For(t, "four events to wait", func() bool {
		steps, err = api.Flows(t.Context(), adminapi.Choice{Flow: "greet"})
		return err == nil && len(steps) == 2 && steps[1].Lag == 4
	})
	time.Sleep(time.Second)
	if got := s.got("second"); len(got) > 0 {
		t.Errorf("the paused step got %v", got)
	}
	if steps[0].Paused || !steps[1].Paused || steps[1].Oldest == nil {
		t.Errorf("flows are %+v", steps)
	}
	if steps, err = api.Resume(t.Context(), adminapi.Choice{Flow: "greet"}); err != nil || len(steps) != 2 || steps[1].Paused {
		t.Errorf("resumed are %+v, %v", steps, err)
	}
	s.wantDelivered("second", "1", "2", "3", "4")
	if _, err := api.Pause(t.Context(), adminapi.Choice{Flow: "default/nobody"}); err == nil {
		t.Error("a flow that is not there was paused")
	}
}

// weakYAML returns a flow with one step, whose Service has the given limit annotation.
func weakYAML(address, limit, value string) string {
	return fmt.Sprintf(`apiVersion: v1
kind: Service
metadata: {name: weak, annotations: {sidestep.dev/address: "%s", sidestep.dev/%s: "%s"}}
---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: flow}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel}
  steps: [{ref: {apiVersion: v1, kind: Service, name: weak}}]
`, address, limit, value)
}

// Pausing a step also stops the events that are already queued behind its max-in-flight limit.
func TestAPauseEndsTheQueueAtASlowStep(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.write("flow.yaml", weakYAML(s.step("slow"), "max-in-flight", "2"))
	r := s.start()
	api := &adminapi.Client{URL: r.admin, HTTP: client}
	release := s.stall("slow")
	var ids []string
	for i := range 100 {
		ids = append(ids, fmt.Sprint(i))
	}
	r.accept("/default/flow-kn-sequence-0", ids...)
	await.For(t, "all to be under way", func() bool { return r.metric("sidestep_records_in_flight 100") })
	if _, err := api.Pause(t.Context(), adminapi.Choice{All: true}); err != nil {
		t.Fatal(err)
	}
	release()
	await.For(t, "nothing to be under way", func() bool { return r.metric("sidestep_records_in_flight 0") })
	if n := len(s.got("slow")); n == 0 || n > 2 {
		t.Errorf("%d events were delivered after the pause began, want those alone that were at the step", n)
	}
	if _, err := api.Resume(t.Context(), adminapi.Choice{All: true}); err != nil {
		t.Fatal(err)
	}
	s.wantDelivered("slow", ids...)
}

func TestAStepGetsNoMoreAtATimeThanItsServiceSays(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	var active, most atomic.Int64
	weak := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if n := active.Add(1); n > most.Load() {
			most.Store(n)
		}
		time.Sleep(20 * time.Millisecond)
		active.Add(-1)
		w.WriteHeader(http.StatusNoContent)
	}))
	t.Cleanup(weak.Close)
	s.write("flow.yaml", weakYAML(weak.URL, "max-in-flight", "2"))
	r := s.start()
	for i := range 100 {
		r.accept("/default/flow-kn-sequence-0", fmt.Sprint(i))
	}
	await.For(t, "all to be settled", r.settled)
	if n := most.Load(); n != 2 {
		t.Errorf("the step had %d events at a time, want 2", n)
	}
}

// The rate limit is enforced, and a changed limit also applies to events that are already waiting.
func TestAStepGetsNoMoreASecondThanItsServiceSays(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	var got atomic.Int64
	weak := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		got.Add(1)
		w.WriteHeader(http.StatusNoContent)
	}))
	t.Cleanup(weak.Close)
	s.write("flow.yaml", weakYAML(weak.URL, "rate", "2/h"))
	r := s.start()
	for i := range 50 {
		r.accept("/default/flow-kn-sequence-0", fmt.Sprint(i))
	}
	await.For(t, "the first event", func() bool { return got.Load() > 0 })
	time.Sleep(500 * time.Millisecond)
	if n := got.Load(); n != 1 {
		t.Errorf("the step got %d events at once, want 1", n)
	}
	s.write("flow.yaml", weakYAML(weak.URL, "rate", "100"))
	await.For(t, "all to be settled", r.settled)
	if n := got.Load(); n != 50 {
		t.Errorf("the step got %d events, want 50", n)
	}
}

// The events that wait for a paused step move to the new backend along with the log.
func TestAMoveBetweenBackendsDoesNotWaitForAPausedStep(t *testing.T) {
	t.Parallel()
	broker := brokertest.Start(t)
	s := newSite(t)
	s.write("flow.yaml", sequenceYAML("flow", "Never", s.step("one")))
	s.write("config.yaml", configDataYAML("  backend: embedded\n"))
	r := s.start()
	api := &adminapi.Client{URL: r.admin, HTTP: client}
	if _, err := api.Pause(t.Context(), adminapi.Choice{All: true}); err != nil {
		t.Fatal(err)
	}
	r.accept("/default/flow-kn-sequence-0", "1", "2", "3")
	s.write("config.yaml", configDataYAML("  backend: nats\n  nats: |\n    url: nats://"+broker.Address+"\n"))
	await.For(t, "the log to move", func() bool {
		p := r.places(t)["default/flow-kn-sequence-0"]
		return strings.HasPrefix(p.Home, "nats") && !p.Moving()
	})
	r.accept("/default/flow-kn-sequence-0", "4")
	steps, err := api.Flows(t.Context(), adminapi.Choice{})
	if err != nil || len(steps) != 1 || steps[0].Lag != 4 || !steps[0].Paused {
		t.Errorf("flows are %+v, %v", steps, err)
	}
	if _, err := api.Resume(t.Context(), adminapi.Choice{All: true}); err != nil {
		t.Fatal(err)
	}
	s.wantDelivered("one", "1", "2", "3", "4")
}
