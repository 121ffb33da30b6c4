package engine_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// withholding hands out no records until heals is closed, and reports no error.
type withholding struct {
	backend.Backend
	heals chan struct{}
}

type withheld struct {
	backend.Subscription
	heals chan struct{}
}

func (b withholding) Subscribe(ctx context.Context, log, group string, o backend.Options) (backend.Subscription, error) {
	s, err := b.Backend.Subscribe(ctx, log, group, o)
	return withheld{s, b.heals}, err
}

func (b withholding) Lag(ctx context.Context, log, group string) (backend.Lag, error) {
	lag, err := b.Backend.Lag(ctx, log, group)
	lag.Unread = lag.Records
	return lag, err
}

func (s withheld) Receive(ctx context.Context) (*backend.Delivery, error) {
	select {
	case <-s.heals:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	return s.Subscription.Receive(ctx)
}

func TestStall_IsReportedOnlyWhileTheStepHasRoom(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		heals := make(chan struct{})
		w := NewWorld(t, func(c *channel.Config) { c.Backend, c.Window = withholding{c.Backend, heals}, 1 })
		defer w.Stop()
		w.Step("http://s0", func(r *egress.Request) egress.Result { time.Sleep(3 * time.Minute); return Accept(r) })
		table := Sequence(1, channel.Never, nil)
		w.Apply(table...)
		after := func(pause time.Duration, what string, want bool) {
			t.Helper()
			time.Sleep(pause)
			if got := w.Status(table[0].Subscriptions[0].Name).Stalled; (got != nil) != want {
				t.Errorf("%s: %v", what, got)
			}
		}
		after(time.Hour, "idle", false)
		w.Publish("c0", NewEvent("1"))
		w.Publish("c0", NewEvent("2"))
		after(50*time.Second, "early", false)
		after(15*time.Second, "withheld", true)
		w.Apply(Pausing(table, "u0")...)
		after(time.Hour, "paused", false)
		w.Apply(table...)
		close(heals)
		after(2*time.Minute, "busy", false)
		after(time.Hour, "done", false)
	})
}

// withholdingLog is withholding for the logs whose names end in suffix.
type withholdingLog struct {
	*membackend.Backend
	suffix string
	heals  chan struct{}
}

func (b withholdingLog) Subscribe(ctx context.Context, log, group string, o backend.Options) (backend.Subscription, error) {
	if strings.HasSuffix(log, b.suffix) {
		return withholding{b.Backend, b.heals}.Subscribe(ctx, log, group, o)
	}
	return b.Backend.Subscribe(ctx, log, group, o)
}

func (b withholdingLog) Lag(ctx context.Context, log, group string) (backend.Lag, error) {
	return withholding{Backend: b.Backend}.Lag(ctx, log, group)
}

func TestStall_OfAnOrderedSideLogIsReportedOnceItsEventsAreDue(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		heals := make(chan struct{})
		w := NewWorld(t, func(c *channel.Config) {
			c.Backend = withholdingLog{c.Backend.(*membackend.Backend), backend.OrderedSuffix, heals}
		})
		defer w.Stop()
		w.Step("http://s0", Status(500, ""))
		table := Sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
			s.Policy = egress.Policy{Retry: 5, Backoff: egress.Exponential, Delay: 10 * time.Minute, MaxDelay: 10 * time.Minute, NoJitter: true}
		})
		table[0].Ordered = true
		w.Apply(table...)
		w.Publish("c0", Keyed("1", "k"))
		for i, want := range []bool{false, false, true, false, false} {
			time.Sleep(4 * time.Minute)
			if got := w.Status(table[0].Subscriptions[0].Name).Stalled; (got != nil) != want {
				t.Errorf("check %d: %v", i, got)
			}
			if want {
				close(heals)
			}
		}
	})
}
