package waits_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
)

func TestJoin_APartThatComesAgainIsRecognisedForTenMinutesAcrossRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://reply", Accept)
		post := func() {
			w.Apply(JoiningTrigger(join.Spec{Within: time.Hour})...)
			w.Publish("broker", OfOrder("1", "paid", "a"))
			w.Publish("broker", OfOrder("2", "packed", "a"))
		}
		restartAndPost := func() {
			w.Stop()
			w.Start(func(c *channel.Config) { c.Claims = w.Claims })
			post()
		}
		post()
		w.WantJoined(4*time.Minute, "a 1 2")
		restartAndPost()
		w.WantJoined(4*time.Minute, "a 1 2")
		restartAndPost()
		w.WantJoined(4*time.Minute, "a 1 2")
		restartAndPost()
		w.WantJoined(time.Minute, "a 1 2", "a 1 2")
	})
}

func TestJoin_ASendersRetryGivesAJoinedEventWithTheSameID(t *testing.T) {
	JoinTest(t, func(w *World) {
		w.Apply(Joining(2, &join.Spec{Within: time.Hour})...)
		for _, id := range []string{"1", "1", "2"} {
			w.Publish("p", NewEvent(id))
			time.Sleep(time.Minute)
		}
		got := w.Called("http://reply")
		if len(got) != 3 || got[0].Event.ID != got[1].Event.ID || got[0].Event.ID == got[2].Event.ID {
			w.T.Errorf("the reply has got %+v", got)
		}
	})
}
