package colocate

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/colocate/wire"
)

// limitsSeen is a Sender that records the limits header of the last request to a sidecar.
type limitsSeen struct {
	egress.Sender
	last atomic.Value
}

func (s *limitsSeen) Send(ctx context.Context, r *egress.Request, f egress.Format, timeout time.Duration) egress.Result {
	for _, h := range r.Extra {
		if h.Name == wire.LimitsHeader {
			s.last.Store(h.Value)
		}
	}
	return s.Sender.Send(ctx, r, f, timeout)
}

func TestASidecarIsToldOfAStepThatNeverReadsEarly(t *testing.T) {
	t.Parallel()
	for early, want := range map[egress.Early]bool{egress.EarlyInPod: false, egress.EarlyNever: true} {
		w := newFixture(t, "a", "b")
		seen := &limitsSeen{Sender: w.client}
		w.pods.Close()
		var err error
		if w.pods, err = New(Config{Key: slipKey, Sender: seen}); err != nil {
			t.Fatal(err)
		}
		w.force(w.pods)
		w.seq[1].Subscriptions[0].Subscriber.Early = early
		w.pod("p", nil, w.steps...)
		w.apply("p")
		w.publish(ev("1"))
		w.settled()
		if l, err := wire.ParseLimits(seen.last.Load().(string)); err != nil || l.Stepwise != want {
			t.Errorf("%v: limits %+v, %v", early, l, err)
		}
	}
}
