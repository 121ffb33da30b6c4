package standalone

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/signing"
)

// twoProcesses returns two simulated processes that share a broker and a key.
func twoProcesses(t *testing.T) (a, b *world) {
	t.Helper()
	store := membackend.NewStore(membackend.Options{})
	a, b = newWorldOn(t, store, nil), newWorldOn(t, store, nil)
	for _, w := range []*world{a, b} {
		w.l.mu.Lock()
		w.l.state.shared = []signing.Key{{Bytes: []byte("shared")}}
		w.l.mu.Unlock()
	}
	return a, b
}

// greet returns the channels of the Sequence ns/greet, with n steps that are retried for a long time.
func greet(n int) []*channel.Channel {
	channels := line(n, channel.Never)
	for i, c := range channels {
		c.Name = fmt.Sprintf("greet-kn-sequence-%d", i)
		s := c.Subscriptions[0]
		if s.Policy = patient; s.Reply != nil {
			s.Reply.Channel = fmt.Sprintf("ns/greet-kn-sequence-%d", i+1)
		}
	}
	return channels
}

func TestARecordThatComesBetweenTheCountAndTheDeletionIsDelivered(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		remover, late := twoProcesses(t)
		remover.mustApply(greet(2)...)
		late.mustApply(greet(2)...)
		late.step("http://s0", slow(5*time.Second))
		remover.backend.SetPlan(faultbackend.Script(faultbackend.Rule{
			Op: faultbackend.DeleteLog, First: 1, Last: 2, Fault: faultbackend.Fault{Delay: time.Second},
		}))
		remover.mustApply()
		after(drainPoll + time.Second/2)
		late.publish("greet-kn-sequence-0", "e")
		after(2 * time.Second)
		for i := range 2 {
			if log := fmt.Sprint("ns/greet-kn-sequence-", i); !remover.exists(log, fmt.Sprint("u", i)) {
				t.Errorf("%s is gone, and the flow has an event", log)
			}
		}
		late.mustApply()
		after(drainTime / 2)
		if n := remover.called("http://s1") + late.called("http://s1"); n != 1 {
			t.Errorf("the last step was called %d times, want once", n)
		}
		if a, b := remover.deadlines(), late.deadlines(); len(a)+len(b) > 0 || remover.exists("ns/greet-kn-sequence-0", "u0") {
			t.Errorf("the flow is still there, with the removals %v and %v", a, b)
		}
	})
}

func TestAProcessThatNeverLearnsOfARemovalGoesOn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		remover, stale := twoProcesses(t)
		remover.mustApply(greet(2)...)
		stale.mustApply(greet(2)...)
		remover.mustApply()
		after(5 * time.Second)
		if left := remover.deadlines(); len(left) > 0 {
			t.Errorf("the removal has not ended: %v", left)
		}
		if err := stale.d.Err(); err != nil {
			t.Errorf("not ready: %v", err)
		}
		stale.publish("greet-kn-sequence-0", "e")
		if after(time.Second); stale.called("http://s1") != 1 {
			t.Error("the event has not come to the last step")
		}
	})
}

// A process blocks writes to a log (fences it) in order to delete it, and then hangs as if dead. Another process must unblock the log.
func TestTheFenceOfADeadProcessIsLifted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dead, w := twoProcesses(t)
		w.mustApply(greet(2)...)
		go dead.backend.DeleteIf(context.Background(), "ns/greet-kn-sequence-1", func([]string) (bool, error) {
			<-t.Context().Done()
			return false, nil
		})
		synctest.Wait()
		w.publish("greet-kn-sequence-0", "e")
		if after(time.Minute); w.called("http://s1") != 1 {
			t.Error("the event has not come to the last step")
		}
	})
}

// One process removes a channel. Another process, which has newer files, still uses that channel with a different subscription.
func TestEventsOfAGroupThatOnlyAnotherProcessKnowsAreNotDeleted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		behind, ahead := twoProcesses(t)
		behind.mustApply(branches(false, "x"))
		ahead.step("http://y", unavailable)
		ahead.mustApply(branches(false, "y"))
		ahead.publish("fan", "e")
		behind.mustApply()
		after(2 * drainTime)
		if n := behind.backend.Calls(faultbackend.DeleteLog); n != 1 {
			t.Errorf("the log was fenced %d times, want once", n)
		}
		got := ahead.ids("http://y")
		if after(10 * time.Minute); len(*got) != 1 || len(behind.deadlines()) > 0 {
			t.Errorf("the step has got %q, and these removals are left: %v", *got, behind.deadlines())
		}
	})
}

func TestALogThatIsRemovedWhileItIsMadeIsMadeAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.backend.SetPlan(faultbackend.Script(faultbackend.Rule{
			Op: faultbackend.EnsureLog, First: 1, Last: 2, Fault: faultbackend.Fault{Do: faultbackend.Fail, Err: backend.ErrNotFound},
		}))
		w.mustApply(greet(1)...)
		if !w.exists("ns/greet-kn-sequence-0", "u0") {
			t.Error("it has no group")
		}
	})
}

func TestAPositionThatALivingFlowHasLostIsNeverHeld(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.l.discard = true
		w.step("http://s1", unavailable)
		w.mustApply(greet(2)...)
		w.publish("greet-kn-sequence-0", "e")
		after(time.Second)
		w.mustApply(greet(1)...)
		after(10 * drainTime)
		if all, _ := w.l.Removed(t.Context()); len(all) > 0 {
			t.Errorf("it is listed as removed: %+v", all)
		}
		got := w.ids("http://s1") // Expect the event at s1: without Subscription.Part, it is not moved to another step.
		if after(10 * time.Minute); len(*got) != 1 || len(w.deadlines()) > 0 {
			t.Errorf("the step has got %q, and these removals are left: %v", *got, w.deadlines())
		}
	})
}

func TestALostPositionIsHeldAndDeliveredWithItsFlow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.step("http://s1", unavailable)
		w.mustApply(greet(3)...)
		w.publish("greet-kn-sequence-0", "e")
		after(time.Second)
		w.mustApply(greet(1)...)
		after(2 * drainTime)
		w.mustApply()
		after(drainTime + time.Second)
		w.restart()
		w.mustApply()
		after(time.Second)
		if all, _ := w.l.Removed(t.Context()); len(all) != 1 || all[0].Name != "ns/greet" || all[0].Events != 1 {
			t.Fatalf("these are listed as removed: %+v", all)
		}
		if n := len(w.deadlines()); n != 3 {
			t.Errorf("%d channels are held, want all 3", n)
		}
		w.step("http://s1", nil)
		if err := w.l.Decide(t.Context(), "ns/greet", true); err != nil {
			t.Fatal(err)
		}
		if after(10 * time.Minute); w.called("http://s2") != 1 || len(w.deadlines()) > 0 {
			t.Errorf("the last step was called %d times, and these removals are left: %v", w.called("http://s2"), w.deadlines())
		}
	})
}

// A call begins, its flow is removed, and the call then hangs past the drain deadline.
func TestAnEventWhoseCallHangsIsListedAsRemoved(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.step("http://s0", func(*egress.Request) egress.Result {
			<-t.Context().Done()
			return egress.Result{Err: errors.New("the test is over")}
		})
		w.mustApply(greet(2)...)
		w.publish("greet-kn-sequence-0", "e")
		synctest.Wait()
		w.mustApply()
		after(drainTime + time.Second)
		if all, _ := w.l.Removed(t.Context()); len(all) != 1 || all[0].Events != 1 {
			t.Errorf("these are listed as removed: %+v", all)
		}
	})
}

func TestALostPositionOfAParallelStaysForAProcessThatNeverLearnsOfTheEdit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		parallel := func(names ...string) *channel.Channel {
			c := branches(false, names...)
			c.Name = "fan-kn-parallel"
			for i, s := range c.Subscriptions {
				s.Part = channel.Part{Flow: c.Name, Number: i, Parallel: true, Filter: true}
			}
			return c
		}
		w, stale := twoProcesses(t)
		w.mustApply(parallel("x", "y"))
		stale.mustApply(parallel("x", "y"))
		w.mustApply(parallel("x"))
		sent := 0
		for end := time.Now().Add(2 * drainTime); time.Now().Before(end); after(drainPoll * 3 / 4) {
			sent++
			if stale.publish("fan-kn-parallel", fmt.Sprint(sent)); !w.exists("ns/fan-kn-parallel", "y") {
				t.Fatalf("event %d was accepted while its last branch had no group", sent)
			}
		}
		stale.mustApply()
		w.mustApply()
		if after(2 * drainTime); w.exists("ns/fan-kn-parallel", "y") || len(w.deadlines()) > 0 {
			t.Errorf("the position outlives its Parallel, with the removals %v", w.deadlines())
		}
	})
}

func TestEventsThatAnotherProcessHasDeliveredAreNotListedAsRemoved(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, other := twoProcesses(t)
		w.step("http://s0", unavailable)
		w.mustApply(greet(1)...)
		w.publish("greet-kn-sequence-0", "e")
		w.mustApply()
		after(drainTime + time.Second)
		other.mustApply(greet(1)...)
		after(heldPoll / 2)
		if all, _ := w.l.Removed(t.Context()); other.called("http://s0") != 1 || len(all) > 0 {
			t.Errorf("the other process has made %d calls, and these are listed as removed: %+v", other.called("http://s0"), all)
		}
	})
}
