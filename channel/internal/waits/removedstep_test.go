package waits_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func TestRemovedStep_AWaitContinuesWhenItsStepIsRemoved(t *testing.T) {
	// without returns the flow with step w and its channel removed, which forces the event that waits at w to move.
	without := func() []*channel.Channel {
		lost := Lettered("awz")[2]
		lost.Draining, lost.Subscriptions[0].Subscriber.URL, lost.Subscriptions[0].AnswersWithin = true, "http://w", 10*time.Minute
		return append(Lettered("bz"), lost)
	}
	for name, edit := range map[string]func(w *PayloadWorld){
		"while it waits":           func(w *PayloadWorld) { w.Apply(Lettered("abz")...) },
		"while no process runs":    func(w *PayloadWorld) { afterDays(w, 0, Lettered("abz")) },
		"while the step is called": func(w *PayloadWorld) { w.Apply(Lettered("abz")...) },
		"with its position": func(w *PayloadWorld) {
			w.Apply(Lettered("abz")...)
			w.Apply(without()...)
			w.Sleep(time.Minute)
			w.Apply(Lettered("bz")...)
		},
	} {
		Bubble(t, name, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer func() { w.Stop() }()
			w.Step("http://a", PassOn(0))
			w.Step("http://b", PassOn(1))
			w.Step("http://w", Accept)
			if name == "while the step is called" {
				w.Step("http://w", After(20*time.Second, Accept))
			}
			w.Step("http://z", Accept)
			w.Apply(Lettered("abwz")...)
			w.Publish("c0", NewEvent("1"))
			w.Sleep(time.Second)
			edit(w)
			w.WantAt("http://z")
			link := w.Links("http://w")[0]
			if l := w.Open(link); l.Step != "w" {
				t.Errorf("the link is said to be of %s", l.Step)
			}
			w.Answer(link, NewEvent("late"))
			w.WantAt("http://z", "late[]")
			w.WantAt("http://b", "1[]")
			w.WantLetters()
		})
	}
}

func TestLink_OfADroppedEventIsGone(t *testing.T) {
	Bubble(t, "its flow is deleted", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://w", Accept)
		w.Apply(Lettered("wz")...)
		w.Publish("c0", NewEvent("1"))
		link := w.Links("http://w")[0]
		w.Apply()
		if err := w.Dispatcher.DropNotice().Tell(t.Context(), records.Group{Log: "ns/c0", Name: "u0"}, "seq-0"); err != nil {
			t.Fatal(err)
		}
		if _, err := tryOpen(w, link); !errors.Is(err, channel.ErrLinkGone) {
			t.Errorf("the link says: %v", err)
		}
	})
}

func TestRemovedStep_AWaitOutlastsAMomentWithoutItsStep(t *testing.T) {
	Bubble(t, "the edit is undone", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://w", Accept)
		w.Step("http://z", Accept)
		w.Apply(Lettered("wz")...)
		w.Publish("c0", NewEvent("1"))
		link := w.Links("http://w")[0]
		w.Apply(Lettered("z")...)
		w.Sleep(5 * time.Second)
		w.Apply(Lettered("xwz")...)
		w.Sleep(time.Minute)
		w.Answer(link, NewEvent("late"))
		w.WantAt("http://z", "late[]")
		w.WantLetters()
	})
}

func TestRemovedStep_AnAnswerAcceptedBeforeTheRemovalCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://w", Accept)
		w.Step("http://z", Accept)
		w.Apply(Lettered("wz")...)
		w.Publish("c0", NewEvent("1"))
		link := w.Links("http://w")[0]
		w.Apply(Pausing(Lettered("wz"), "u0")...)
		w.Answer(link, NewEvent("first"))
		w.Apply(Lettered("z")...)
		w.WantAt("http://z", "first[]")
		w.WantLetters()
	})
}
