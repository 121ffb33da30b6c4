package standalone

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// keptNow returns the value of sidestep_removed_records_kept for reason.
func (w *world) keptNow(reason string) float64 {
	w.t.Helper()
	return gaugeOf(w.t, w.l.tally.gauge, reason)
}

// restart simulates a restart, after which the reconciler knows only the contents of the state file.
func (w *world) restart() {
	w.t.Helper()
	w.l.mu.Lock()
	defer w.l.mu.Unlock()
	st, err := openState(w.dir)
	if err != nil {
		w.t.Fatal(err)
	}
	w.l.state, w.l.tally = st, newTally()
	w.late.end()
}

// A flow disappears from the files while its step is down, for example because the wrong file was given or a file is temporarily
// missing.
func TestWhatCannotBeDeliveredToARemovedFlowIsKeptUntilItIsNamedAgain(t *testing.T) {
	t.Parallel()
	for _, restart := range []bool{false, true} {
		t.Run(fmt.Sprintf("restart %v", restart), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.step("http://s0", unavailable)
				flow := func() []*channel.Channel {
					c := line(2, channel.Never)
					c[0].Subscriptions[0].Policy = patient
					for i := range c {
						c[i].Name = fmt.Sprintf("greet-kn-sequence-%d", i)
					}
					c[0].Subscriptions[0].Reply.Channel = "ns/greet-kn-sequence-1"
					return c
				}
				w.mustApply(flow()...)
				for i := range 3 {
					w.publish("greet-kn-sequence-0", fmt.Sprint(i))
				}
				w.mustApply(ch("other", "o"))
				after(time.Second)
				if s := w.logs.find("still delivered"); !strings.Contains(s, "sequence ns/greet") || !strings.Contains(s, "events=3") {
					t.Errorf("it does not name what is removed: %q", s)
				}
				after(drainTime)
				if restart {
					w.restart()
					w.mustApply(ch("other", "o"))
					after(time.Second)
				}
				if s := w.logs.find("events wait for"); !strings.Contains(s, "sequence ns/greet") || !strings.Contains(s, "events=3") ||
					!strings.Contains(s, "sidestep removed") {
					t.Errorf("it does not say what is kept, and what to do: %q", s)
				}
				if n := w.keptNow(channelRemoved); n != 3 {
					t.Errorf("the metric tells of %v kept records, want 3", n)
				}
				if _, served := w.d.State("u0"); served {
					t.Error("the engine still has what is kept in its table")
				}
				if w.l.state.channel("ns/greet-kn-sequence-1") == nil {
					t.Error("the empty channel that the events have yet to pass is gone")
				}
				asked, called := w.backend.Calls(faultbackend.Lag), w.called("http://s0")
				after(10 * time.Minute)
				if n := w.backend.Calls(faultbackend.Lag) - asked; n > 100 { // Allow for one poll per minute, with a few Lag calls each.
					t.Errorf("what is kept was asked for %d times in 10 minutes", n)
				}
				if w.called("http://s0") != called {
					t.Error("the step of a flow that is kept is called")
				}

				w.step("http://s0", nil)
				w.mustApply(append(flow(), ch("other", "o"))...)
				after(2 * time.Second)
				if n := w.called("http://s1"); n != 3 {
					t.Errorf("%d events came to the end of the flow once it was named again, want 3", n)
				}
				if n := w.keptNow(channelRemoved); n != 0 {
					t.Errorf("the metric tells of %v kept records, want none", n)
				}
				if n := counter(t, w.l.discarded); n != 0 {
					t.Errorf("%v records were discarded", n)
				}
			})
		})
	}
}

func TestWhatIsKeptIsDiscardedWhenThatIsAskedFor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.step("http://s0", unavailable)
		channels := line(1, channel.Never)
		channels[0].Subscriptions[0].Policy = patient
		w.mustApply(channels...)
		w.publish("c0", "e")
		w.mustApply()
		after(drainTime + time.Second)
		if !w.exists("ns/c0", "u0") {
			t.Fatal("it was not kept")
		}
		w.restart()
		w.l.discard = true
		w.mustApply()
		after(time.Second)
		if w.exists("ns/c0", "u0") || w.l.state.channel("ns/c0") != nil {
			t.Error("it is still there")
		}
		if n := counter(t, w.l.discarded); n != 1 {
			t.Errorf("%v records were counted as discarded, want 1", n)
		}
	})
}

func branches(ordered bool, names ...string) *channel.Channel {
	c := &channel.Channel{Namespace: "ns", Name: "fan", Ordered: ordered}
	for _, n := range names {
		c.Subscriptions = append(c.Subscriptions, &channel.Subscription{
			UID: n, Namespace: "ns", Name: n, Subscriber: &egress.Target{URL: "http://" + n}, Policy: patient,
		})
	}
	return c
}

// ids installs a step at url that records the IDs of the events it receives.
func (w *world) ids(url string) *[]string {
	ids := new([]string)
	w.step(url, func(r *egress.Request) egress.Result {
		w.mu.Lock()
		defer w.mu.Unlock()
		*ids = append(*ids, r.Event.ID)
		return egress.Result{Status: 202}
	})
	return ids
}

// A removed subscription's events move to a separate log. Otherwise the live channel's log would retain every new event for it.
func TestARemovedSubscriptionOfAChannelThatStaysHasItsEventsSetAside(t *testing.T) {
	t.Parallel()
	for _, ordered := range []bool{false, true} {
		t.Run(fmt.Sprintf("ordered %v", ordered), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.step("http://y", unavailable)
				w.mustApply(branches(ordered, "x", "y"))
				for i := range 3 {
					w.publish("fan", fmt.Sprint("before", i))
				}
				removed := time.Now()
				w.mustApply(branches(ordered, "x"))
				after(drainTime + 5*time.Second)
				if w.exists("ns/fan", "y") {
					t.Error("the group is still in the log of the channel")
				}
				if n := w.keptNow(subscriptionRemoved); n != 3 {
					t.Errorf("%v records are kept, want 3", n)
				}
				if s := w.logs.find("events wait for"); !strings.Contains(s, "subscription ns/y") || !strings.Contains(s, "events=3") {
					t.Errorf("it does not say what is kept: %q", s)
				}
				if v := w.d.Hold(); !v.ByName("ns", "fan").Shared {
					t.Error("payloads may be deleted early that the events set aside refer to")
				} else {
					v.Release()
				}
				if at, err := w.l.oldest(t.Context(), "ns"); err != nil || !at.Before(removed.Add(drainTime)) {
					t.Errorf("the oldest record is of %v, %v; want before it was set aside, %v after %v", at, err, drainTime, removed)
				}
				w.publish("fan", "meanwhile")
				after(time.Second)

				w.restart()
				got := w.ids("http://y")
				w.mustApply(branches(ordered, "x", "y"))
				w.publish("fan", "later")
				after(5 * time.Second)
				if slices.Sort(*got); !slices.Equal(*got, []string{"before0", "before1", "before2", "later"}) {
					t.Errorf("the subscription that is back got %q", *got)
				}
				if len(w.l.state.Table.Channels) != 1 || len(w.deadlines()) != 0 || len(w.l.state.Since) != 0 {
					t.Errorf("something is left: %+v, %v, %v", w.l.state.Table.Channels, w.deadlines(), w.l.state.Since)
				}
				if v := w.d.Hold(); v.ByName("ns", "fan").Shared {
					t.Error("payloads are not deleted early any more")
				} else {
					v.Release()
				}
			})
		})
	}
}

// A removed subscription is added again while its undelivered events are still being moved to a separate log.
func TestASubscriptionThatIsBackEarlyLosesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.step("http://y", unavailable)
		w.mustApply(branches(false, "x", "y"))
		var want []string
		for i := range 200 {
			want = append(want, fmt.Sprintf("%03d", i))
			w.publish("fan", want[i])
		}
		w.mustApply(branches(false, "x"))
		n := 0
		w.backend.SetPlan(func(c faultbackend.Call) faultbackend.Fault {
			if n++; c.Op == faultbackend.Publish && n%2 == 0 {
				return faultbackend.Fault{Do: faultbackend.Fail}
			}
			return faultbackend.Fault{}
		})
		after(drainTime + 500*time.Millisecond)
		got := w.ids("http://y")
		w.mustApply(branches(false, "x", "y"))
		w.backend.SetPlan(nil)
		after(time.Minute)
		slices.Sort(*got)
		if all := slices.Compact(*got); !slices.Equal(all, want) {
			t.Errorf("%d events came, want %d", len(all), len(want))
		}
	})
}

// Two files declare subscriptions with the same name on different channels.
func TestASubscriptionOfTheSameNameElsewhereIsAnotherOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		file := func(name string) {
			t.Helper()
			err := w.l.apply(t.Context(), drainTime, func(uid func(string, string, string) string) (*channel.Table, error) {
				c := line(1, channel.Never)[0]
				c.Name, c.Hosts, c.Subscriptions[0].UID = name, nil, uid("Subscription", "ns", "s0")
				c.Subscriptions[0].Policy = patient
				return &channel.Table{Channels: []*channel.Channel{c}}, nil
			})
			if err != nil {
				t.Fatal(err)
			}
		}
		w.step("http://s0", unavailable)
		file("a")
		w.publish("a", "of a")
		file("b")
		w.publish("b", "of b")
		after(2 * drainTime)
		file("a")
		after(2 * drainTime)
		got := w.ids("http://s0")
		after(5 * time.Minute) // longer than any pause between two attempts
		if !slices.Equal(*got, []string{"of a"}) {
			t.Errorf("file a is back: its step got %q", *got)
		}
		w.restart()
		file("b")
		after(time.Minute)
		if !slices.Equal(*got, []string{"of a", "of b"}) {
			t.Errorf("file b is back, too: the step got %q", *got)
		}
	})
}

// The engine stores waiting events and dead letters in side logs. When their subscription is removed, they must be counted and
// moved like its other events.
func TestWhatTheEngineHasSetAsideIsKeptWithTheRest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.mustApply(line(1, channel.Never)[0], branches(false, "x", "y"))
		first := time.Now()
		letter := func(log, uid string) string {
			t.Helper()
			name := backend.SideLog(log, uid, "dead-letters") // a side log that has no reader
			_, err := w.backend.EnsureLog(t.Context(), backend.Log{Name: name})
			err = errors.Join(err, w.backend.EnsureGroup(t.Context(), name, backend.Group{Name: uid}),
				w.backend.Publish(t.Context(), name, &backend.Record{Data: []byte("letter")}))
			if err != nil {
				t.Fatal(err)
			}
			return name
		}
		letter("ns/fan", "y")
		after(time.Second)
		side := letter("ns/c0", "u0")
		w.mustApply(branches(false, "x"))
		after(drainTime + 5*time.Second)
		if lag, err := w.backend.Lag(t.Context(), side, "u0"); err != nil || lag.Records != 1 {
			t.Errorf("of the channel: %+v, %v", lag, err)
		}
		if w.exists("ns/fan", "y") {
			t.Error("the group is still in the log of the channel")
		}
		if lag, err := w.backend.Lag(t.Context(), backend.SideLog("ns/fan/y", "y", "dead-letters"), "y"); err != nil || lag.Records != 1 {
			t.Errorf("of the subscription: %+v, %v", lag, err)
		}
		if c, s := w.keptNow(channelRemoved), w.keptNow(subscriptionRemoved); c != 1 || s != 1 {
			t.Errorf("%v and %v records are kept, want 1 and 1", c, s)
		}
		if at, err := w.l.oldest(t.Context(), "ns"); err != nil || !at.Equal(first) {
			t.Errorf("the oldest is of %v, %v; want %v", at, err, first)
		}
	})
}

func TestSomebodyDecidesAboutEventsOfARemovedFlow(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name    string
		steps   int
		deliver bool
		called  int
		refused string
	}{
		{"delivered", 1, true, 1, ""},
		{"dropped", 1, false, 0, ""},
		{"delivered through a channel that was empty", 2, true, 1, ""},
		{"answers have nowhere to go", 2, true, 0, "ns/c1"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.step("http://s0", unavailable)
				channels := line(tt.steps, channel.Never)
				channels[0].Subscriptions[0].Policy = patient
				w.mustApply(channels...)
				w.publish("c0", "e")
				w.mustApply()
				after(drainTime + time.Second)
				if all, err := w.l.Removed(t.Context()); err != nil || len(all) != 1 || all[0] != (adminapi.Removed{Kind: "channel", Name: "ns/c0", Events: 1}) {
					t.Fatalf("%+v wait, %v", all, err)
				}
				if err := w.l.Decide(t.Context(), "ns/other", tt.deliver); err == nil || !strings.Contains(err.Error(), "ns/other") {
					t.Errorf("for a flow that is not there: %v", err)
				}
				if tt.refused != "" {
					if err := w.l.Decide(t.Context(), tt.refused, false); err != nil {
						t.Fatal(err)
					}
				}
				w.step("http://s0", nil)
				before := w.called("http://s0")
				err := w.l.Decide(t.Context(), "ns/c0", tt.deliver)
				if tt.refused != "" {
					if err == nil || !strings.Contains(err.Error(), tt.refused) {
						t.Errorf("got %v, want an error that names %s", err, tt.refused)
					}
					return
				}
				after(time.Minute)
				if n := w.called("http://s0") - before; err != nil || n != tt.called || w.exists("ns/c0", "u0") {
					t.Errorf("%v, %d calls, want %d; the log is there: %v", err, n, tt.called, w.exists("ns/c0", "u0"))
				}
				if n := w.called("http://s1"); n != tt.steps-1 {
					t.Errorf("the second step was called %d times", n)
				}
				if n := counter(t, w.l.discarded); int(n) != 1-tt.called {
					t.Errorf("%v records were counted as dropped", n)
				}
			})
		})
	}
}

// adopt simulates a process that starts with nothing but the broker's copy of the state.
func (w *world) adopt() {
	w.l.mu.Lock()
	defer w.l.mu.Unlock()
	w.l.state.adopt(w.l.state.copyFor(""))
}

func TestEventsOfASubscriptionThatWasRemovedWithTheDataFolderWaitForIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.step("http://y", unavailable)
		w.mustApply(branches(false, "x", "y"))
		w.publish("fan", "e")
		w.adopt()
		w.mustApply(branches(false, "x"))
		after(drainTime + time.Minute)
		all, err := w.l.Removed(t.Context())
		if err != nil || len(all) != 1 || all[0].Events != 1 {
			t.Fatalf("%+v wait, %v", all, err)
		}
		// Delivery must be refused, because the state copy has no step addresses.
		if err := w.l.Decide(t.Context(), all[0].Name, true); err == nil || !strings.Contains(err.Error(), "in the files again") {
			t.Errorf("deliver: %v", err)
		}
		after(time.Minute)
		got := w.ids("http://y")
		w.mustApply(branches(false, "x", "y"))
		if after(time.Hour); len(*got) != 1 {
			t.Errorf("y has got %q", *got)
		}
	})
}
