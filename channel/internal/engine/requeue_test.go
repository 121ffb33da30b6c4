package engine_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// distant is a backend whose confirmations take 15 ms. Those for ordered side logs are lost while lossy is set.
type distant struct {
	*membackend.Backend
	lossy atomic.Bool
}

func (d *distant) Publish(ctx context.Context, log string, r *backend.Record) error {
	err := d.Backend.Publish(ctx, log, r)
	if time.Sleep(15 * time.Millisecond); d.lossy.Load() && strings.HasSuffix(log, backend.OrderedSuffix) {
		return backend.ErrUnavailable
	}
	return err
}

// newDistant returns an ordered world on a distant backend. Retries come after 2 s, 4 s, 6 s and so on.
func newDistant(t *testing.T) (*ordered, *distant) {
	d := new(distant)
	o := newOrdered(t, func(c *channel.Config) { d.Backend, c.Backend = c.Backend.(*membackend.Backend), d })
	o.table = Sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
		s.Policy = egress.Policy{Retry: 1000, Delay: 2 * time.Second, Backoff: egress.Linear}
	})
	o.table[0].Ordered = true
	o.Apply(o.table...)
	return o, d
}

func TestOrder_AKeyCatchesUpAtItsNextRetryOnADistantBackend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, _ := newDistant(t)
		defer o.Stop()
		time.AfterFunc(40*time.Second, o.accept)
		const events = 1000 // 50 s
		for i := 1; i <= events; i++ {
			o.Publish("c0", Keyed(fmt.Sprint(i), "bad"))
			o.Publish("c0", Keyed(fmt.Sprint(i), "good"))
			if time.Sleep(20 * time.Millisecond); o.count() < i {
				t.Fatalf("event %d of the other key is held up", i)
			}
		}
		if n := o.count() - events; n != events {
			t.Errorf("10 s after the outage, the step has taken %d of %d events", n, events)
		}
	})
}

func TestOrder_AKeyThatCatchesUpLetsOtherKeysRetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, _ := newDistant(t)
		defer o.Stop()
		const events = 800
		for i := range events {
			o.Publish("c0", Keyed(fmt.Sprint(i+1), "bad"))
		}
		var attempts atomic.Int64
		slow := After(100*time.Millisecond, o.Steps["http://s0"])
		o.Step("http://s0", func(q *egress.Request) egress.Result {
			if q.Event.Get("partitionkey") == "other" && attempts.Add(1) < 3 {
				return Status(503, "")(q)
			}
			return slow(q)
		})
		for o.accept(); o.count() == 0; {
			time.Sleep(time.Second)
		}
		o.Publish("c0", Keyed("1", "other"))
		if time.Sleep(12 * time.Second); attempts.Load() != 3 {
			t.Errorf("the other key has had %d attempts, want 3", attempts.Load())
		}
		if time.Sleep(72 * time.Second); o.count() != events+1 {
			t.Errorf("after 84 s, a step that needs 80 s has taken %d of %d events", o.count(), events+1)
		}
	})
}

func TestOrder_SurvivesLostConfirmationsWhileAKeyIsRequeued(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, d := newDistant(t)
		defer o.Stop()
		const events = 400
		for i := range events {
			o.Publish("c0", Keyed(fmt.Sprint(i+1), "bad"))
		}
		for calls := len(o.Called("http://s0")); len(o.Called("http://s0")) == calls; {
			time.Sleep(time.Millisecond)
		}
		time.Sleep(20 * time.Millisecond) // the failed event is stored, and the others follow it
		d.lossy.Store(true)
		time.Sleep(time.Second)
		d.lossy.Store(false)
		o.accept()
		time.Sleep(time.Minute)
		if left := o.Lag("c0", "u0"); o.count() != events || left != 0 {
			t.Errorf("%d events were taken, and %d are left; want %d and 0", o.count(), left, events)
		}
	})
}

// The queues are rebuilt from the side log from time to time. By then, the copy of a finished event must be gone.
func TestOrder_AnUnconfirmedWriteLeavesNoCopyBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, d := newDistant(t)
		defer o.Stop()
		for i := range 2 { // the first round creates the side log
			d.lossy.Store(i == 1)
			o.Mu.Lock()
			o.refuse = true
			o.Mu.Unlock()
			o.Publish("c0", Keyed(fmt.Sprint(i+1), "bad"))
			time.Sleep(time.Second)
			d.lossy.Store(false)
			o.accept()
			time.Sleep(time.Minute)
		}
		o.Publish("c0", Keyed("3", "bad"))
		time.Sleep(10 * time.Minute)
		if left := o.Lag("c0", "u0"); o.count() != 3 || left != 0 {
			t.Errorf("%d events were taken, and %d are left; want 3 and 0", o.count(), left)
		}
	})
}

// A scan reads as many records as there are waiting events. Copies must not use the scan up, or the event behind them would seem lost.
func TestOrder_ManyCopiesDoNotHideAWaitingEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, d := newDistant(t)
		defer o.Stop()
		o.Publish("c0", Keyed("1", "bad"))
		time.Sleep(time.Hour) // the next retry is far away, so no scan drops the copies as they come
		for calls := len(o.Called("http://s0")); len(o.Called("http://s0")) == calls; {
			time.Sleep(time.Second)
		}
		time.Sleep(time.Second)
		d.lossy.Store(true)
		const keys = 60
		for i := range keys {
			o.Publish("c0", Keyed("1", fmt.Sprint("bad", i)))
		}
		time.Sleep(100 * time.Millisecond)
		d.lossy.Store(false)
		o.Publish("c0", Keyed("2", "bad"))
		o.accept()
		time.Sleep(10 * time.Minute)
		if left := o.Lag("c0", "u0"); o.count() != keys+2 || left != 0 {
			t.Errorf("%d events were taken, and %d are left; want %d and 0", o.count(), left, keys+2)
		}
	})
}
