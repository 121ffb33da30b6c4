package standalone

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
)

// patient is a retry policy that outlasts any drain deadline.
var patient = egress.Policy{Retry: 1000, Backoff: egress.Linear, Delay: time.Second}

func unavailable(*egress.Request) egress.Result {
	return egress.Result{Status: 503, Err: egress.ErrStatus}
}

// Events in a flow's first channel still have to pass through all later channels. So an empty channel in the middle must not be
// deleted before the first.
func TestRemovedFlowIsDrainedFromItsBeginningToItsEnd(t *testing.T) {
	t.Parallel()
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
		t.Run(fmt.Sprintf("mode %d", mode), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.step("http://s0", slow(3*time.Second))
				w.mustApply(line(3, mode)...)
				w.publish("c0", "before")
				w.mustApply()
				v := w.d.Hold()
				if v.ByName("ns", "c0") != nil {
					t.Error("a channel that was removed takes events")
				}
				v.Release()
				after(20 * time.Second)
				if n := w.called("http://s2"); n != 1 {
					t.Errorf("the last step was called %d times, want once", n)
				}
				for i := range 3 {
					if log := fmt.Sprintf("ns/c%d", i); w.exists(log, fmt.Sprintf("u%d", i)) {
						t.Errorf("%s was not removed", log)
					}
				}
				if s := w.logs.find("dropped"); s != "" {
					t.Errorf("something was discarded: %s", s)
				}
			})
		})
	}
}

// A flow is removed while records are queued behind its in-flight limit. Their delivery starts after the removal, and must still
// pass all steps.
func TestRecordsThatBeginAfterTheRemovalRunToTheEnd(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.step("http://s0", unavailable)
		channels := line(3, channel.Never)
		channels[0].Subscriptions[0].Policy = patient
		w.mustApply(channels...)
		w.publish("c0", "e")
		after(1500 * time.Millisecond)
		w.mustApply()
		w.step("http://s0", slow(3*time.Second))
		after(25 * time.Second)
		if n := w.called("http://s2"); n != 1 {
			t.Errorf("the last step was called %d times, want once", n)
		}
		if s := w.logs.find("dropped"); s != "" {
			t.Errorf("something was discarded: %s", s)
		}
	})
}

func TestRemovalEndsAtItsDeadlineAndSaysWhatItDiscardsIfThatIsWanted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.l.discard = true
		w.step("http://s0", unavailable)
		channels := line(2, channel.Never)
		channels[0].Subscriptions[0].Policy = patient
		w.mustApply(channels...)
		for i := range 3 {
			w.publish("c0", fmt.Sprint(i))
		}
		w.mustApply()
		after(drainTime - time.Second)
		if !w.exists("ns/c0", "u0") || !w.exists("ns/c1", "u1") {
			t.Fatal("a channel was removed before its deadline, with records in it")
		}
		after(2 * time.Second)
		if w.exists("ns/c0", "u0") || w.exists("ns/c1", "u1") {
			t.Error("a channel is there after its deadline")
		}
		if s := w.logs.find("dropped"); !strings.Contains(s, "ns/c0") || !strings.Contains(s, "records=3") {
			t.Errorf("want a line that 3 records of ns/c0 are discarded, got %q", s)
		}
		if n := counter(t, w.l.discarded); n != 3 {
			t.Errorf("%v records were counted as discarded, want 3", n)
		}
	})
}

// The drain deadline of a removed channel is not postponed by a later reload or by a restart.
func TestDeadlineIsSetOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.step("http://s0", unavailable) // keeps the channel from draining
		channels := line(1, channel.Never)
		channels[0].Subscriptions[0].Policy = patient
		w.mustApply(channels...)
		w.publish("c0", "e")
		w.mustApply()
		first := w.deadlines()["ns/c0"]
		after(10 * time.Second)
		w.mustApply()
		if got := w.deadlines()["ns/c0"]; !got.Equal(first) || first.IsZero() {
			t.Errorf("the deadline was %v and is %v", first, got)
		}
		again, err := openState(w.dir)
		if err != nil {
			t.Fatal(err)
		}
		if got := again.Deadlines["ns/c0"]; !got.Equal(first) {
			t.Errorf("the deadline is %v in the file, want %v", got, first)
		}
	})
}

func TestObjectThatComesBackInTimeKeepsItsPosition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.step("http://s0", unavailable)
		channels := func() []*channel.Channel {
			c := line(1, channel.Never)
			c[0].Subscriptions[0].Policy = patient
			return c
		}
		w.mustApply(channels()...)
		w.publish("c0", "e")
		w.mustApply()
		after(drainTime / 2)
		w.mustApply(channels()...)
		w.step("http://s0", nil)
		after(2 * drainTime)
		if !w.exists("ns/c0", "u0") {
			t.Error("the channel was removed although it had come back")
		}
		w.publish("c0", "later")
		after(time.Second)
		if lag, err := w.backend.Lag(t.Context(), "ns/c0", "u0"); err != nil || lag.Records != 0 {
			t.Errorf("%d records are left (%v), want all delivered", lag.Records, err)
		}
		if left := w.deadlines(); len(left) > 0 {
			t.Errorf("deadlines are left: %v", left)
		}
	})
}

func TestTwoSubscriptionsOfOneChannelAreRemovedTogether(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		three := func() *channel.Channel {
			c := line(1, channel.Never)[0]
			for _, uid := range []string{"x", "y"} {
				c.Subscriptions = append(c.Subscriptions, &channel.Subscription{
					UID: uid, Namespace: "ns", Name: uid, Subscriber: &egress.Target{URL: "http://" + uid},
				})
			}
			return c
		}
		w.mustApply(three())
		w.mustApply(line(1, channel.Never)...)
		after(5 * time.Second)
		for _, uid := range []string{"x", "y"} {
			if _, there := w.d.State(uid); there {
				t.Errorf("subscription %s is still in the table", uid)
			}
			if w.exists("ns/c0", uid) {
				t.Errorf("the group of subscription %s is still there", uid)
			}
		}
		if err := w.d.Err(); err != nil {
			t.Errorf("not ready: %v", err)
		}
	})
}

// A subscription that is removed from a live channel drains before its consumer group is deleted.
func TestRemovedSubscriptionGetsWhatWasStoredBefore(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.step("http://x", unavailable)
		both := line(1, channel.Never)[0]
		both.Subscriptions = append(both.Subscriptions, &channel.Subscription{
			UID: "x", Namespace: "ns", Name: "x", Subscriber: &egress.Target{URL: "http://x"},
			Policy: patient,
		})
		w.mustApply(both)
		w.publish("c0", "e")
		w.mustApply(line(1, channel.Never)...)
		after(10 * time.Second)
		if !w.exists("ns/c0", "x") {
			t.Fatal("the position was removed with a record that was not delivered")
		}
		w.step("http://x", nil)
		after(10 * time.Second)
		if w.exists("ns/c0", "x") || w.logs.find("dropped") != "" {
			t.Error("want the subscription drained and then removed")
		}
	})
}

func TestBackendThatFailsToDeleteIsAskedAgain(t *testing.T) {
	t.Parallel()
	for _, op := range []faultbackend.Op{faultbackend.DeleteGroup, faultbackend.DeleteLog, faultbackend.Lag} {
		for _, do := range []faultbackend.Action{faultbackend.Fail, faultbackend.LoseConfirmation} {
			t.Run(fmt.Sprintf("%s %d", op, do), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					w := newWorld(t)
					all := append(line(2, channel.Never), twoMore()...)
					all[0].Subscriptions = append(all[0].Subscriptions, &channel.Subscription{
						UID: "extra", Namespace: "ns", Name: "extra", Subscriber: &egress.Target{URL: "http://extra"},
					})
					w.mustApply(all...)
					w.backend.SetPlan(faultbackend.Script(faultbackend.Rule{
						Op: op, First: 1, Last: 2, Fault: faultbackend.Fault{Do: do},
					}))
					w.mustApply(line(1, channel.Never)...)
					after(10 * time.Second)
					for _, g := range [][2]string{{"ns/c1", "u1"}, {"ns/d0", "d0"}, {"ns/d1", "d1"}, {"ns/c0", "extra"}} {
						if w.exists(g[0], g[1]) {
							t.Errorf("group %s of %s is still there", g[1], g[0])
						}
					}
					if left := w.deadlines(); len(left) != 0 {
						t.Errorf("removals are left: %v", left)
					}
					if err := w.d.Err(); err != nil {
						t.Errorf("not ready: %v", err)
					}
				})
			})
		}
	}
}

func twoMore() []*channel.Channel {
	out := line(2, channel.Never)
	for i, c := range out {
		c.Name, c.Hosts = fmt.Sprintf("d%d", i), nil
		c.Subscriptions[0].UID, c.Subscriptions[0].Reply = c.Name, nil
	}
	return out
}

func TestEditThatTheBackendCannotFollowLeavesTheTable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.mustApply(line(1, channel.Never)...)
		epoch := w.d.Epoch()
		w.backend.SetPlan(faultbackend.Script(faultbackend.Rule{
			Op: faultbackend.EnsureLog, First: 1, Last: -1, Fault: faultbackend.Fault{Do: faultbackend.Fail},
		}))
		if err := w.apply(line(2, channel.Never)...); err == nil || !strings.Contains(err.Error(), "ns/c") {
			t.Errorf("got %v, want an error that names the channel", err)
		}
		if w.d.Epoch() != epoch || len(w.deadlines()) != 0 {
			t.Error("an edit that failed has changed something")
		}
		w.backend.SetPlan(nil)
		w.mustApply(line(2, channel.Never)...)
		w.publish("c0", "e")
		after(time.Second)
		if w.called("http://s1") != 1 {
			t.Error("the event did not reach the step that was added")
		}
	})
}

// A process that crashes right after accepting an event must still know the name of the event's group after the restart.
func TestGroupIsWrittenDownBeforeItIsMade(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.backend.SetPlan(func(c faultbackend.Call) faultbackend.Fault {
			if c.Op != faultbackend.EnsureLog {
				return faultbackend.Fault{}
			}
			if group := strings.Replace(c.Log, "ns/c", "u", 1); !groupsOnDisk(t, w.dir)[group] {
				t.Errorf("group %s is made with its log, and not in the file", group)
			}
			return faultbackend.Fault{}
		})
		w.mustApply(line(2, channel.Never)...)
		if n := w.backend.Calls(faultbackend.EnsureLog); n != 2 {
			t.Errorf("%d logs were made, want 2", n)
		}
	})
}

func groupsOnDisk(t *testing.T, dir string) map[string]bool {
	t.Helper()
	s, err := openState(dir)
	if err != nil {
		t.Error(err)
		return nil
	}
	uids := map[string]bool{}
	for _, c := range s.Table.Channels {
		for _, sub := range c.Subscriptions {
			uids[sub.UID] = true
		}
	}
	return uids
}

// The payload sweeper relies on the time of the oldest record, so the reported time must never be too recent.
func TestOldestRecordOfANamespaceIsKnown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		want := func(namespace string, at time.Time) {
			t.Helper()
			got, err := w.l.oldest(t.Context(), namespace)
			if err != nil || !got.Equal(at) {
				t.Errorf("the oldest of %s is of %v, %v; want %v", namespace, got, err, at)
			}
		}
		want("ns", time.Time{})
		// The steps block rather than fail, because a retry could store the event again with a newer time.
		var answers [2]atomic.Bool
		for i := range answers {
			w.step(fmt.Sprintf("http://s%d", i), func(r *egress.Request) egress.Result {
				for !answers[i].Load() {
					time.Sleep(time.Second)
				}
				return egress.Result{Status: 200, Reply: r.Event}
			})
		}
		channels := line(2, channel.Never)
		w.mustApply(channels...)
		want("ns", time.Time{})
		first := time.Now()
		w.publish("c1", "1")
		after(time.Minute)
		second := time.Now()
		w.publish("c0", "2")
		want("ns", first)
		want("other", time.Time{})
		w.mustApply() // Remove all channels. Their records must still count.
		want("ns", first)
		w.mustApply(channels...)
		answers[1].Store(true)
		after(time.Minute)
		answers[1].Store(false)
		want("ns", second)
		answers[0].Store(true)
		answers[1].Store(true)
		after(time.Minute)
		want("ns", time.Time{})
		w.backend.SetPlan(faultbackend.Script(faultbackend.Rule{
			Op: faultbackend.Lag, First: 1, Last: -1, Fault: faultbackend.Fault{Do: faultbackend.Fail},
		}))
		if _, err := w.l.oldest(t.Context(), "ns"); err == nil {
			t.Error("it is said to be known while the backend does not answer")
		}
		w.backend.SetPlan(nil)
	})
}

// Removed flows must be deleted in one batch, because each change to a table of thousands of channels is slow.
func TestFlowsAreRemovedTogether(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const flows, steps = 40, 3
		w := newWorld(t)
		var all []*channel.Channel
		for i := range flows {
			for _, c := range line(steps, channel.Always) {
				c.Name = fmt.Sprint(c.Name, "-", i)
				c.Hosts = nil
				s := c.Subscriptions[0]
				s.UID, s.Name = fmt.Sprint(s.UID, "-", i), fmt.Sprint(s.Name, "-", i)
				if s.Reply != nil {
					s.Reply.Channel = fmt.Sprint(s.Reply.Channel, "-", i)
				}
				all = append(all, c)
			}
		}
		w.mustApply(all...)
		for i := range flows {
			w.publish(fmt.Sprint("c0-", i), "1")
		}
		after(time.Second)
		before := w.d.Epoch()
		w.mustApply(all[:steps]...)
		after(10 * time.Second)
		if n := w.d.Epoch() - before; n > 2*steps {
			t.Errorf("the table changed %d times to remove %d flows of %d steps", n, flows-1, steps)
		}
		for i, c := range all {
			if there := w.exists(c.Log().Name, c.Subscriptions[0].UID); there != (i < steps) {
				t.Errorf("channel %s is there: %t", c.Name, there)
			}
		}
		if n := len(w.deadlines()); n != 0 {
			t.Errorf("%d removals are not over", n)
		}
	})
}
