package standalone

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
)

// An event is still being stored when its channel is removed, so the channel looks empty. The event must be delivered anyway.
func TestAnEventThatIsStoredWhileItsChannelLeavesIsDelivered(t *testing.T) {
	t.Parallel()
	const testTimeout = observeTries * observePoll
	for name, storing := range map[string]time.Duration{
		"while the removal waits for older tables": drainPoll + testTimeout/2,
		"just after it has stopped waiting":        drainPoll + testTimeout + drainPoll,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.step("http://s1", unavailable)
				channels := line(2, channel.Always)
				channels[1].Subscriptions[0].Policy = patient
				w.mustApply(channels...)
				w.backend.SetPlan(faultbackend.Script(
					faultbackend.Rule{Op: faultbackend.Publish, First: 2, Fault: faultbackend.Fault{Do: faultbackend.Fail}},
					faultbackend.Rule{Op: faultbackend.Publish, First: 3, Fault: faultbackend.Fault{Delay: storing}},
					faultbackend.Rule{Op: faultbackend.DeleteLog, First: 1, Fault: faultbackend.Fault{Delay: time.Second}},
				))
				w.publish("c0", "e")
				synctest.Wait()
				w.mustApply(line(1, channel.Always)...)
				w.step("http://s1", nil)
				after(drainTime / 2)
				if n := w.called("http://s1"); n != 2 {
					t.Errorf("the removed step was called %d times, want a failure and a success", n)
				}
				if left := w.deadlines(); len(left) > 0 || w.exists("ns/c1", "u1") {
					t.Errorf("the channel is still there, with the removals %v", left)
				}
			})
		})
	}
}

func TestAnEditDoesNotWaitForTheCountOfARemoval(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.mustApply(line(3, channel.Always)...)
		w.backend.SetPlan(func(c faultbackend.Call) (f faultbackend.Fault) {
			if c.Op == faultbackend.Lag {
				f.Delay = time.Hour
			}
			return f
		})
		w.mustApply(line(2, channel.Always)...)
		after(time.Second)
		began := time.Now()
		w.mustApply(line(1, channel.Always)...)
		if waited := time.Since(began); waited > 0 {
			t.Errorf("the edit has waited for %v of simulated time", waited)
		}
		w.backend.SetPlan(nil)
		after(drainTime)
		if left := w.deadlines(); len(left) > 0 {
			t.Errorf("these removals are left: %v", left)
		}
	})
}
