package colocate

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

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
