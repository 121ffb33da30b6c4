package colocate

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/colocate/sidecar"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestStandIn_QueuesEventsAtEachStepsOwnLimit(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b")
	a, b := newStep(t, "a"), newStep(t, "b")
	release := make(chan struct{})
	holdAfter := func(free int) func(int, *http.Request) int {
		return func(n int, _ *http.Request) int {
			if n > free {
				select {
				case <-release:
				case <-t.Context().Done():
				}
			}
			return 0
		}
	}
	a.answer, b.answer = holdAfter(3), holdAfter(0)
	p := w.pod("p", func(c *sidecar.Config) { c.Concurrency, c.MaxWait = map[uint16]int{a.port: 1, b.port: 2}, testTimeout }, a, b)
	w.m.Pods[0].OnDemand, w.m.Pods[0].StandIn = true, true
	w.apply()
	for i := range 6 {
		w.publish(ev(fmt.Sprint(i)))
	}
	await.For(t, "both steps to be full, and the other events to wait in the pod", func() bool {
		return p.Chains() == 6 && len(a.calls()) == 4 && len(b.calls()) == 2
	})
	close(release)
	w.settled()
	if story := w.story(); len(b.calls()) != 6 || strings.Contains(story, "plain") {
		t.Errorf("not all events stayed in the pod: %s", story)
	}
}

// overdue makes a checkpoint due after every step.
type overdue struct{ *Pods }

func (p overdue) Run(ctx context.Context, r *flow.PodRun) flow.PodResult {
	r.Budget = time.Microsecond
	return p.Pods.Run(ctx, r)
}

func TestStandIn_PutsOffCheckpointsOnlyWhileFull(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b")
	w.force(overdue{w.pods})
	a, b := newStep(t, "a"), newStep(t, "b")
	full, fill := context.WithCancel(t.Context())
	defer fill()
	a.answer = func(int, *http.Request) int { <-full.Done(); return 0 }
	b.answer = func(int, *http.Request) int { time.Sleep(20 * time.Millisecond); return 0 }
	p := w.pod("p", func(c *sidecar.Config) { c.Concurrency, c.MaxWait = map[uint16]int{a.port: 1, b.port: 1}, testTimeout }, a, b)
	w.m.Pods[0].OnDemand, w.m.Pods[0].StandIn = true, true
	w.apply()
	w.publish(ev("1"))
	w.publish(ev("2"))
	await.For(t, "the pod to be full", func() bool { return p.Chains() == 2 })
	fill()
	w.settled()
	stored := fmt.Sprint("b p ", flow.Stored)
	if story := w.story(); len(b.calls()) != 2 || strings.Contains(story, stored) {
		t.Errorf("an event gave up its place in the full pod: %s", story)
	}
	await.For(t, "the pod to be empty", func() bool { return p.Chains() == 0 })
	w.publish(ev("alone"))
	w.settled()
	if story := w.story(); !strings.Contains(story, stored) {
		t.Errorf("no checkpoint in a pod with room: %s", story)
	}
}
