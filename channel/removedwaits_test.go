package channel_test

import (
	"errors"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
)

func TestAWaitGoesOnWhenItsStepIsRemoved(t *testing.T) {
	// The flow loses the position of w, whose wait has to move.
	without := func() []*channel.Channel {
		lost := lettered("awz")[2]
		lost.Draining, lost.Subscriptions[0].Subscriber.URL, lost.Subscriptions[0].AnswersWithin = true, "http://w", 10*time.Minute
		return append(lettered("bz"), lost)
	}
	for name, edit := range map[string]func(w *payloadWorld){
		"while it waits":           func(w *payloadWorld) { w.apply(lettered("abz")...) },
		"while no process runs":    func(w *payloadWorld) { w.afterDays(0, lettered("abz")) },
		"while the step is called": func(w *payloadWorld) { w.apply(lettered("abz")...) },
		"with its position": func(w *payloadWorld) {
			w.apply(lettered("abz")...)
			w.apply(without()...)
			w.sleep(time.Minute)
			w.apply(lettered("bz")...)
		},
	} {
		bubble(t, name, func(t *testing.T) {
			w := newPayloadWorld(t)
			defer func() { w.stop() }()
			w.step("http://a", passOn(0))
			w.step("http://b", passOn(1))
			w.step("http://w", accept)
			if name == "while the step is called" {
				w.step("http://w", after(20*time.Second, accept))
			}
			w.step("http://z", accept)
			w.apply(lettered("abwz")...)
			w.publish("c0", ev("1"))
			w.sleep(time.Second)
			edit(w)
			w.wantAt("http://z")
			link := w.links("http://w")[0]
			if l := w.open(link); l.Step != "w" {
				t.Errorf("the link is said to be of %s", l.Step)
			}
			w.answer(link, ev("late"))
			w.wantAt("http://z", "late[]")
			w.wantAt("http://b", "1[]")
			w.wantLetters()
		})
	}
}

func TestTheLinkOfADroppedEventIsGone(t *testing.T) {
	bubble(t, "its flow is deleted", func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://w", accept)
		w.apply(lettered("wz")...)
		w.publish("c0", ev("1"))
		link := w.links("http://w")[0]
		w.apply()
		if err := w.d.DropNotice().Tell(t.Context(), records.Group{Log: "ns/c0", Name: "u0"}, "seq-0"); err != nil {
			t.Fatal(err)
		}
		if _, err := w.tryOpen(link); !errors.Is(err, channel.ErrLinkGone) {
			t.Errorf("the link says: %v", err)
		}
	})
}

func TestAWaitOutlastsAMomentWithoutItsStep(t *testing.T) {
	bubble(t, "the edit is undone", func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://w", accept)
		w.step("http://z", accept)
		w.apply(lettered("wz")...)
		w.publish("c0", ev("1"))
		link := w.links("http://w")[0]
		w.apply(lettered("z")...)
		w.sleep(5 * time.Second)
		w.apply(lettered("xwz")...)
		w.sleep(time.Minute)
		w.answer(link, ev("late"))
		w.wantAt("http://z", "late[]")
		w.wantLetters()
	})
}

func TestARunThatIsAnsweredDuringAPauseWaitsForTheResume(t *testing.T) {
	bubble(t, "one of two", func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://w", accept)
		w.apply(lettered("wz")...)
		w.publish("c0", ev("answered"))
		link := w.links("http://w")[0]
		w.publish("c0", ev("open"))
		w.sleep(time.Second)
		w.apply(pausing(lettered("wz"), "u0")...)
		w.answer(link, ev("late"))
		for id, want := range map[string]channel.Wait{"answered": channel.ForResume, "open": channel.ForAnswer} {
			runs, err := w.d.Runs(t.Context(), channel.RunChoice{Fits: func(r *channel.StoredRun) bool { return r.Waits == want }})
			if err != nil || len(runs) != 1 || runs[0].Run.ID != id || runs[0].Until.IsZero() != (want == channel.ForResume) {
				t.Errorf("for %s wait %+v, want %s: %v", want, runs, id, err)
			}
		}
	})
}
