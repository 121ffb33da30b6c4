package engine_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// newOrderedChain returns a world with the steps a, b and c, which share a pod if the mode is Colocated. The table is not applied yet.
func newOrderedChain(t *testing.T, mode channel.ShortCircuit, callTime time.Duration) (*World, []*channel.Channel) {
	pods := &Pods{Hold: map[string][]string{"p": {"u0", "u1", "u2"}}}
	w := NewWorld(t, func(c *channel.Config) {
		if c.Backend = (&distant{Backend: c.Backend.(*membackend.Backend)}); mode != channel.Always {
			c.Pods = pods
		}
	})
	pods.World = w
	table := Steps("abc", egress.Policy{})
	for i, c := range table {
		c.Ordered, c.ShortCircuit = true, mode
		w.Step(c.Subscriptions[0].Subscriber.URL, After(callTime, PassOn(i)))
	}
	return w, table
}

func TestOrderedChain_StoresOnlyWhereItMust(t *testing.T) {
	newKey := func(w *World, _ []*channel.Channel) {
		w.Step("http://a", FreshReply("1", event.Attribute{Name: "partitionkey", Value: "other"}))
	}
	for name, c := range map[string]struct {
		mode      channel.ShortCircuit
		key, want string
		edit      func(*World, []*channel.Channel)
	}{
		"always":              {channel.Always, "k", "stored short-circuited short-circuited", nil},
		"in a pod":            {channel.Colocated, "k", "stored colocated colocated", nil},
		"never":               {channel.Never, "k", "stored stored stored", nil},
		"no key":              {channel.Always, "", "stored short-circuited short-circuited", nil},
		"a new key":           {channel.Always, "k", "stored stored short-circuited", newKey},
		"a first key":         {channel.Always, "", "stored stored short-circuited", newKey},
		"a new key, in a pod": {channel.Colocated, "k", "stored stored colocated", newKey},
		"after an unordered step": {channel.Always, "k", "stored stored short-circuited", func(_ *World, table []*channel.Channel) {
			table[0].Ordered = false
		}},
	} {
		Bubble(t, name, func(t *testing.T) {
			w, table := newOrderedChain(t, c.mode, 0)
			defer w.Stop()
			if c.edit != nil {
				c.edit(w, table)
			}
			w.Apply(table...)
			synctest.Wait()
			e := NewEvent("1")
			if c.key != "" {
				e = Keyed("1", c.key)
			}
			w.Publish("c0", e)
			time.Sleep(time.Second)
			if got := w.Travels(); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

func TestOrderedChain_SlowStepsWorkOnABusyKeyAtOnce(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Always, channel.Colocated} {
		synctest.Test(t, func(t *testing.T) {
			w, table := newOrderedChain(t, mode, 50*time.Millisecond)
			defer w.Stop()
			w.Apply(table...)
			const events, callAndWrite = 100, 65 * time.Millisecond
			end := time.Now().Add(events * callAndWrite * 11 / 10)
			for i := range events {
				w.Publish("c0", Keyed(fmt.Sprintf("%03d", i), "k"))
			}
			time.Sleep(time.Until(end))
			if n := wantInOrder(w, "c", 0); n != events {
				t.Errorf("mode %v: %d of %d events are through", mode, n, events)
			}
		})
	}
}

func TestOrderedChain_ABusyKeyReturnsToItAfterAPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, table := newOrderedChain(t, channel.Always, time.Millisecond)
		defer w.Stop()
		w.Apply(Pausing(table, "u1")...)
		const events = 500
		for i := range events {
			if i == 20 {
				w.Apply(table...)
			}
			w.Publish("c0", Keyed(fmt.Sprintf("%03d", i), "k"))
		}
		time.Sleep(time.Second)
		if n, writes := wantInOrder(w, "c", 0), strings.Count(w.Travels(), "stored"); n != events || writes > events*11/10 {
			t.Errorf("%d of %d events are through, with %d writes", n, events, writes)
		}
	})
}

func TestOrderedChain_ADeposedLeaderMakesNoFurtherCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, table := newOrderedChain(t, channel.Always, 100*time.Millisecond)
		defer w.Stop()
		w.Apply(table...)
		w.Publish("c0", Keyed("1", "k"))
		time.Sleep(time.Second)
		w.Publish("c0", Keyed("2", "k"))
		time.Sleep(150 * time.Millisecond)
		w.Backend.(*membackend.Backend).Cut()
		time.Sleep(time.Second)
		if b, c := len(w.Called("http://b")), len(w.Called("http://c")); b != 2 || c != 1 {
			t.Errorf("b had %d calls and c %d, want 2 and 1", b, c)
		}
	})
}
