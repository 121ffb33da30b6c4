package engine_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

func TestOrder_AnAnswerInheritsTheKeyUnlessItHasItsOwn(t *testing.T) {
	for want, ordered := range map[string]bool{"a,a,b,b": true, "a,,b,": false} {
		Bubble(t, want, func(t *testing.T) {
			w := NewWorld(t)
			defer w.Stop()
			table := AsSequence("seq", Sequence(3, channel.Always, nil))
			for _, c := range table {
				c.Ordered = ordered
			}
			table[2].Subscriptions[0].Reply = ToURL("end")
			fresh := func(*egress.Request) egress.Result { return egress.Result{Status: 200, Reply: NewEvent("new")} }
			w.Step("http://s0", fresh)
			w.Step("http://s1", func(*egress.Request) egress.Result { return egress.Result{Status: 200, Reply: Keyed("new", "b")} })
			w.Step("http://s2", fresh)
			w.Step("http://end", Accept)
			w.Apply(table...)
			w.Publish("c0", Keyed("1", "a"))
			time.Sleep(time.Minute)
			var keys []string
			for _, step := range []string{"s0", "s1", "s2", "end"} {
				keys = append(keys, w.Called("http://" + step)[0].Event.Get("partitionkey"))
			}
			if got := strings.Join(keys, ","); got != want {
				t.Errorf("the keys were %s", got)
			}
		})
	}
}

func TestOrder_EventsWithoutAKeyAreCountedAndWarnedOfOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log testlog.Buffer
		o := newOrdered(t, func(c *channel.Config) { c.Logger = log.Logger() })
		defer o.Stop()
		o.Step("http://s0", Status(503, ""))
		o.Publish("c0", NewEvent("1"))
		o.Publish("c0", NewEvent("2"))
		time.Sleep(10 * time.Minute)
		o.Mu.Lock()
		defer o.Mu.Unlock()
		if warned := strings.Count(log.String(), "trap=KeyMissing"); warned != 1 || o.KeysMissing != 2 {
			t.Errorf("%d warnings, and %d events counted; want 1 and 2", warned, o.KeysMissing)
		}
	})
}

// The backend has forgotten the first event's write when both events are repeated, but remembers the second event's.
func TestOrder_RepeatsEndOnTheNewestEventAtLaterSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t, func(c *channel.Config) {
			c.Backend = faultbackend.New(c.Backend, func(c faultbackend.Call) (f faultbackend.Fault) {
				if c.Op == faultbackend.Ack && c.Log == "ns/c0" {
					f.Do = faultbackend.Drop
				}
				return f
			})
		})
		table := Sequence(2, channel.Always, nil)
		table[0].Ordered, table[1].Ordered = true, true
		w.Step("http://s0", PassOn(0))
		w.Step("http://s1", Accept)
		w.Apply(table...)
		w.Publish("c0", Keyed("1", "k"))
		time.Sleep(time.Hour)
		w.Publish("c0", Keyed("2", "k"))
		time.Sleep(time.Second)
		w.Stop()
		w.Start()
		defer w.Stop()
		w.Apply(table...)
		time.Sleep(time.Minute)
		got := ""
		for _, c := range w.Called("http://s1") {
			got += c.Event.ID
		}
		if got != "1212" {
			t.Errorf("the second step got %s, want 1212", got)
		}
	})
}

func TestOrder_TheKeyOutlastsAnUnorderedInnerFlow(t *testing.T) {
	for name, c := range map[string]struct{ key, inner, want string }{
		"inherited":             {"a", "", "a"},
		"set by the inner flow": {"a", "b", "b"},
		"too long to save":      {strings.Repeat("/", 20000), "", ""},
	} {
		Bubble(t, name, func(t *testing.T) {
			var log testlog.Buffer
			w := NewWorld(t, func(c *channel.Config) { c.Logger = log.Logger() })
			defer w.Stop()
			table := Sequence(3, channel.Always, nil)
			for _, outer := range AsSequence("outer", table[:2]) {
				outer.Ordered = true
			}
			AsSequence("inner", table[2:])
			table[0].Subscriptions[0].Subscriber, table[0].Subscriptions[0].Calls = nil, "ns/c2"
			table[1].Subscriptions[0].Reply = nil
			answer := NewEvent("new")
			if c.inner != "" {
				answer = Keyed("new", c.inner)
			}
			w.Step("http://s2", func(*egress.Request) egress.Result { return egress.Result{Status: 200, Reply: answer} })
			w.Step("http://s1", Accept)
			w.Apply(table...)
			w.Publish("c0", Keyed("1", c.key))
			time.Sleep(time.Minute)
			if strings.Count(log.String(), "trap=") != 1 || !strings.Contains(log.String(), "trap=InnerUnordered") {
				t.Errorf("want one warning of the inner flow, got %s", log.String())
			}
			if got := w.Called("http://s1")[0].Event.Get("partitionkey"); got != c.want {
				t.Errorf("the step after the inner flow got the key %.20q, want %q", got, c.want)
			}
		})
	}
}

func TestOrder_ARemovedKeyIsWarnedOfIfAStepFollows(t *testing.T) {
	for step, want := range map[string]int{"a": 1, "b": 1, "c": 0} {
		Bubble(t, step, func(t *testing.T) {
			var log testlog.Buffer
			w := NewWorld(t, func(c *channel.Config) { c.Logger = log.Logger() })
			defer w.Stop()
			table := Steps("abc", egress.Policy{})
			for i, c := range table {
				c.Ordered, c.ShortCircuit = true, channel.Always
				w.Step(c.Subscriptions[0].Subscriber.URL, PassOn(i))
			}
			w.Step("http://"+step, func(*egress.Request) egress.Result { return egress.Result{Status: 200, Reply: Keyed("new", "")} })
			w.Apply(table...)
			w.Publish("c0", Keyed("1", "k"))
			w.Publish("c0", Keyed("2", "k"))
			time.Sleep(time.Minute)
			if got := strings.Count(log.String(), "trap=KeyRemoved"); got != want {
				t.Errorf("%d warnings, want %d", got, want)
			}
		})
	}
}
