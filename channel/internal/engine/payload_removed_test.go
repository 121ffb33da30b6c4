package engine_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func TestPayload_IsDeletedAlthoughItsRemovedChannelHasGoneMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://a", Accept)
		table := Steps("a", egress.Policy{})
		w.Apply(Pausing(table, "u0")...)
		w.Publish("c0", w.Large("1", make([]byte, 1<<20)))
		removed := *table[0]
		removed.Draining = true
		w.Apply(&removed)
		w.Sleep(time.Second)
		w.WantCalls("http://a", 1)
		w.Apply()
		if err := w.Backend.DeleteLog(t.Context(), "ns/c0"); err != nil {
			t.Fatal(err)
		}
		w.WantNoneLeft()
	})
}

func TestPayload_ADeadLetterKeepsItsLargeAnswerWhenItsPositionIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, data := NewPayloadWorld(t), RandomBytes(1, 1<<20)
		defer w.Stop()
		echo := func(r *egress.Request) egress.Result { return egress.Result{Status: 200, Reply: r.Event} }
		w.Step("http://a", echo)
		w.Step("http://b", echo)
		w.Step("http://reply", Status(400, "no"))
		withReply := func(letters string) []*channel.Channel {
			table := Steps(letters, egress.Policy{})
			table[len(table)-1].Subscriptions[0].Reply = ToURL("reply")
			return table
		}
		w.Apply(withReply("ab")...)
		w.Publish("c0", w.Large("1", data))
		w.Sleep(time.Minute)
		lost := withReply("ab")[1]
		lost.Draining = true
		w.Apply(append(withReply("b"), lost)...)
		w.Sleep(time.Minute)
		w.Apply(withReply("b")...)
		var got [][]byte
		w.Step("http://reply", Keeping(&got))
		w.Redrive(channel.LetterChoice{}, 0)
		w.Sleep(time.Minute)
		WantData(t, got, data)
		w.WantCalls("http://b", 1)
	})
}
