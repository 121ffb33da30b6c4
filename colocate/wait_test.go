package colocate

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/colocate/balance"
	"github.com/sidestep-dev/sidestep/colocate/sidecar"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// longPauses is a Sender that sets Retry-After to an hour on "busy" responses, so that only a freed slot ends the backoff.
type longPauses struct {
	egress.Sender
	refusals, chains atomic.Int32
	refused          func() // called before the dispatcher sees a refusal
}

func (s *longPauses) Send(ctx context.Context, r *egress.Request, f egress.Format, timeout time.Duration) egress.Result {
	got := s.Sender.Send(ctx, r, f, timeout)
	if got.Status != http.StatusServiceUnavailable {
		s.chains.Add(1)
		return got
	}
	got.RetryAfter, got.Fields[1] = time.Hour, "" // drop the load report, which would shorten the pause
	s.refusals.Add(1)
	s.refused()
	return got
}

func TestARunThatWaitsForAFullPodIsWoken(t *testing.T) {
	t.Parallel()
	for name, lateRefusal := range map[string]bool{"by the end of a chain": false, "by an end that overtook its refusal": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t, "a", "b")
			sender, enough, ended := &longPauses{Sender: w.client, refused: func() {}}, make(chan struct{}), make(chan struct{})
			events := 20
			if lateRefusal {
				events, sender.refused = 2, func() { <-ended }
			}
			w.balanceWith(sender, balance.Config{MaxRetryAfter: time.Hour})
			w.pods.maxWait = time.Hour
			w.force(w.pods)
			w.steps[0].answer = func(int, *http.Request) int { <-enough; return 0 }
			w.pod("p", func(c *sidecar.Config) { c.MaxChains = 1 }, w.steps...)
			w.apply("p")
			for i := range events {
				w.publish(ev(fmt.Sprint(i)))
			}
			await.For(w.t, "a run is refused", func() bool { return sender.refusals.Load() > 0 })
			close(enough)
			w.awaitReported(1)
			close(ended)
			w.settled()
			if got := int(sender.chains.Load()); got != events {
				t.Errorf("%d of %d chains ran in the pod", got, events)
			}
		})
	}
}

// runWith implements channel.Pods. It passes each PodRun to the function, and lets the engine call the steps directly.
type runWith func(*channel.PodRun)

func (f runWith) Run(_ context.Context, r *channel.PodRun) channel.PodResult {
	f(r)
	return channel.PodResult{}
}

// A waiter that was woken for a free slot must get it, even if an outdated "busy" response from that pod arrives meanwhile. The
// test calls the stages of Run by hand, to inject that response between the wake-up and the choice of a pod.
func TestAWokenRunKeepsItsPlaceThoughAnOlderRefusalPausesThePod(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b")
	w.balanceWith(w.client, balance.Config{MaxRetryAfter: time.Hour})
	var gotPlace atomic.Bool
	w.force(runWith(func(r *channel.PodRun) {
		plan := w.pods.plan(r.Chain, r.AttemptTimeout)
		woken := &attempt{pods: w.pods, plan: plan, run: r, minSteps: 2, woken: make(chan struct{}, 1)}
		other := &attempt{pods: w.pods, plan: plan, run: r, minSteps: 2}
		if !woken.choose() || !other.choose() {
			return
		}
		refusal := &egress.Result{RetryAfter: time.Hour, Fields: make([]string, 2)}
		woken.done(balance.Saturated, refusal)
		woken.enqueue(woken.full, true)
		w.pods.chainEnded(woken.pod)
		<-woken.woken
		other.done(balance.Saturated, refusal)
		gotPlace.Store(woken.choose() || !woken.enqueue(nil, false) && woken.choose())
	}))
	w.pod("p", nil, w.steps...)
	w.apply("p")
	w.publish(ev("1"))
	w.settled()
	if !gotPlace.Load() {
		t.Error("it waits again, although no chain is left whose end would wake it")
	}
}

func TestARunGetsItsPodWheneverThePauseEnds(t *testing.T) {
	t.Parallel()
	for looks := range int64(4) {
		var left atomic.Int64 // calls of Now that remain before the fake clock jumps past the pod's backoff
		left.Store(math.MaxInt64)
		began := time.Now()
		w := newFixture(t, "a", "b")
		w.balanceWith(w.client, balance.Config{Now: func() time.Time {
			if left.Add(-1) < 0 {
				return began.Add(time.Second)
			}
			return began
		}})
		var ran atomic.Int64
		w.force(runWith(func(r *channel.PodRun) {
			refused := &attempt{pods: w.pods, plan: w.pods.plan(r.Chain, r.AttemptTimeout), run: r, minSteps: 2}
			if refused.choose() {
				refused.choice.Done(balance.Outcome{Result: balance.Saturated})
				left.Store(looks)
				ran.Add(int64(w.pods.Run(t.Context(), r).Ran))
			}
		}))
		w.pod("p", nil, w.steps...)
		w.apply("p")
		w.publish(ev("1"))
		if w.settled(); ran.Load() != 2 {
			t.Errorf("%d of 2 steps ran in a pod whose pause ended after %d looks at the clock", ran.Load(), looks)
		}
	}
}

// balanceWith replaces the fixture's Pods. Call it before force.
func (w *fixture) balanceWith(sender egress.Sender, c balance.Config) {
	w.t.Helper()
	w.pods.Close()
	var err error
	if w.pods, err = New(Config{Key: slipKey, Sender: sender, Balance: c}); err != nil {
		w.t.Fatal(err)
	}
}
