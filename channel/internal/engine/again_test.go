package engine_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func TestChain_ThatBeginsAnewIsSetAsideAtItsHead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t, func(c *channel.Config) { c.Window = 8 })
		defer w.Stop()
		w.Step("http://s0", PassOn(0))
		w.Step("http://s1", PassOn(1))
		w.Apply(Sequence(2, channel.Always, func(i int, s *channel.Subscription) {
			if i == 1 {
				s.Reply = &channel.Destination{Channel: "ns/missing"}
			}
		})...)
		for _, id := range []string{"1", "2", "3", "4", "5"} {
			w.Publish("c0", NewEvent(id))
		}
		time.Sleep(time.Minute)
		for _, c := range w.Called("http://s1") {
			if c.Event.Type != "t>0" {
				t.Fatalf("step 1 got event %s of type %s, which step 0 has not seen", c.Event.ID, c.Event.Type)
			}
		}
	})
}
