package engine_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// stalling is a broker that stalls once, before it confirms the nth write to a key's queue. As on Kafka, the leader's term lapses
// meanwhile, and resumes with the next heartbeat.
type stalling struct {
	*membackend.Backend
	nth   atomic.Int64
	until atomic.Int64 // Unix nanoseconds
}

func (s *stalling) left() time.Duration { return time.Until(time.Unix(0, s.until.Load())) }

func (s *stalling) Publish(ctx context.Context, log string, r *backend.Record) error {
	err := s.Backend.Publish(ctx, log, r)
	if err == nil && strings.HasSuffix(log, backend.OrderedSuffix) && s.nth.Add(-1) == 0 {
		s.until.Store(time.Now().Add(5 * time.Second).UnixNano())
		time.Sleep(s.left())
	}
	return err
}

func (s *stalling) Lag(ctx context.Context, log, group string) (backend.Lag, error) {
	time.Sleep(s.left())
	return s.Backend.Lag(ctx, log, group)
}

func (s *stalling) Subscribe(ctx context.Context, log, group string, o backend.Options) (backend.Subscription, error) {
	sub, err := s.Backend.Subscribe(ctx, log, group, o)
	if err != nil {
		return nil, err
	}
	return lapsing{sub.(backend.Leader), s}, nil
}

type lapsing struct {
	backend.Leader
	broker *stalling
}

func (l lapsing) Term() (uint64, bool) {
	if l.broker.left() > -time.Second {
		return 0, true
	}
	return l.Leader.Term()
}

func TestOrder_ALateHeartbeatRepeatsNothing(t *testing.T) {
	for name, nth := range map[string]int64{"the first of a queue": 1, "the last of a queue": 2} {
		Bubble(t, name, func(t *testing.T) {
			broker := new(stalling)
			broker.nth.Store(nth)
			w := NewWorld(t, func(c *channel.Config) { broker.Backend, c.Backend = c.Backend.(*membackend.Backend), broker })
			defer w.Stop()
			var failed atomic.Bool
			w.Step("http://a", func(r *egress.Request) egress.Result {
				if !failed.Swap(true) {
					return Status(503, "")(r)
				}
				return PassOn(0)(r)
			})
			w.Step("http://b", Accept)
			table := Steps("ab", egress.Policy{Retry: 1, Delay: time.Minute})
			for _, c := range table {
				c.Ordered, c.ShortCircuit = true, channel.Always
			}
			w.Apply(table...)
			for i, key := range []string{"k", "k", "other"} {
				time.Sleep(time.Second)
				w.Publish("c0", Keyed(fmt.Sprint(i), key))
			}
			time.Sleep(10 * time.Minute)
			if calls, events := len(w.Called("http://b")), wantInOrder(w, "b", 0); calls != 3 || events != 3 || broker.until.Load() == 0 {
				t.Errorf("%d events made %d calls, want 3 and 3 after a stall", events, calls)
			}
		})
	}
}
