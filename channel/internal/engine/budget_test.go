package engine_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// Steps that hang keep their events in memory until their timeout, which may be minutes away.
func TestBudget_LargeEventsOfStepsThatHangLeaveRoomForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const hanging, events = 6, 200
		w := NewWorld(t, func(c *channel.Config) { c.Tuning.ByteBudget = 64 << 20 })
		defer w.Stop()
		for i := range hanging {
			w.Step(fmt.Sprintf("http://s%d", i), func(*egress.Request) egress.Result {
				time.Sleep(5 * time.Minute)
				return egress.Result{Status: 202}
			})
		}
		w.Step(fmt.Sprintf("http://s%d", hanging), Accept)
		w.Apply(Sequence(hanging+1, channel.Never, nil)...)
		large := func(i int) {
			e := NewEvent(fmt.Sprint(i))
			e.Data = make([]byte, 250<<10)
			w.Publish(fmt.Sprintf("c%d", i%(hanging+1)), e)
		}
		for i := range events * (hanging + 1) {
			if i%(hanging+1) != hanging {
				large(i)
			}
		}
		time.Sleep(time.Second)
		for i := range events {
			large(hanging + i*(hanging+1))
		}
		time.Sleep(time.Minute)
		if n := len(w.Called(fmt.Sprintf("http://s%d", hanging))); n != events {
			t.Errorf("beside steps that hang %d of %d events have arrived", n, events)
		}
		time.Sleep(4 * time.Hour) // until the hanging steps have answered too
	})
}
