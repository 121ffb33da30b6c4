package channel_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
)

// A chain with a head start takes the newest table before it stores an answer. On a cluster that table may have
// half of an edit: a reply that leads to a new channel, whose subscription is yet to come.
func TestNoAnswerIsStoredByHalfOfAnEdit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := onSlowStore(t, faultbackend.Fault{Delay: time.Millisecond})
		defer w.stop()
		w.step("http://a", func(r *egress.Request) egress.Result {
			time.Sleep(time.Second)
			return passOn(0)(r)
		})
		w.step("http://z", accept)
		w.step("http://end", accept)
		before := steps("az", egress.Policy{})[:1]
		before[0].Subscriptions[0].Reply.Channel, before[0].Subscriptions[0].Reply.Target.URL = "", "http://end"
		w.apply(before...)
		synctest.Wait()
		if err := w.tryToPublish("1"); err != nil {
			t.Fatal(err)
		}
		halfWay := steps("az", egress.Policy{})
		halfWay[0].Subscriptions[0].Paused, halfWay[0].Subscriptions[0].Editing = true, true
		halfWay[1].Subscriptions = nil
		w.apply(halfWay...)
		time.Sleep(5 * time.Second)
		whole := steps("az", egress.Policy{})
		whole[1].Subscriptions[0].Reply = toURL("end")
		w.apply(whole...)
		time.Sleep(time.Minute)
		if a, end := len(w.called("http://a")), len(w.called("http://end")); a != 1 || end != 1 {
			t.Errorf("the step and the reply were called %d and %d times, want once each", a, end)
		}
	})
}
