package channel_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
)

func TestAPayloadIsDeletedAlthoughItsRemovedChannelHasGoneMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://a", accept)
		table := steps("a", egress.Policy{})
		w.apply(pausing(table, "u0")...)
		w.publish("c0", w.large("1", make([]byte, 1<<20)))
		removed := *table[0]
		removed.Draining = true
		w.apply(&removed)
		w.sleep(time.Second)
		w.wantCalls("http://a", 1)
		w.apply()
		if err := w.backend.DeleteLog(t.Context(), "ns/c0"); err != nil {
			t.Fatal(err)
		}
		w.wantNoneLeft()
	})
}

func TestADeadLetterKeepsItsLargeAnswerWhenItsPositionIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, data := newPayloadWorld(t), randomBytes(1, 1<<20)
		defer w.stop()
		echo := func(r *egress.Request) egress.Result { return egress.Result{Status: 200, Reply: r.Event} }
		w.step("http://a", echo)
		w.step("http://b", echo)
		w.step("http://reply", status(400, "no"))
		withReply := func(letters string) []*channel.Channel {
			table := steps(letters, egress.Policy{})
			table[len(table)-1].Subscriptions[0].Reply = toURL("reply")
			return table
		}
		w.apply(withReply("ab")...)
		w.publish("c0", w.large("1", data))
		w.sleep(time.Minute)
		lost := withReply("ab")[1]
		lost.Draining = true
		w.apply(append(withReply("b"), lost)...)
		w.sleep(time.Minute)
		w.apply(withReply("b")...)
		var got [][]byte
		w.step("http://reply", keeping(&got))
		w.redrive(channel.LetterChoice{}, 0)
		w.sleep(time.Minute)
		wantData(t, got, data)
		w.wantCalls("http://b", 1)
	})
}
