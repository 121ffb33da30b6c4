package channel_test

import (
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
)

func TestAWaitEndsSoonAfterItsStepIsRemoved(t *testing.T) {
	for name, edit := range map[string]func(w *payloadWorld, post func()){
		"while it waits": func(w *payloadWorld, post func()) {
			post()
			w.apply(lettered("z")...)
		},
		"while no process runs": func(w *payloadWorld, post func()) {
			post()
			w.afterDays(0, lettered("z"))
		},
		"while the step is called": func(w *payloadWorld, post func()) {
			w.publish("c0", ev("earlier"))
			w.sleep(time.Second)
			w.step("http://w", after(20*time.Second, accept))
			post()
			w.apply(lettered("z")...)
		},
	} {
		bubble(t, name, func(t *testing.T) {
			w := newPayloadWorld(t)
			defer func() { w.stop() }()
			w.step("http://w", accept)
			w.apply(lettered("wz")...)
			var answer func() string
			edit(w, func() {
				answer = w.ask(ev("1"))
				w.sleep(time.Second)
			})
			if got := answer(); got != "(removed) step removed" {
				t.Errorf("the caller has %q", got)
			}
			var want []string
			for _, link := range w.links("http://w") {
				want = append(want, "step removed")
				if state := w.open(link).State; state != channel.LinkOver {
					t.Errorf("the link is %q", state)
				}
			}
			w.wantLetters(want...)
		})
	}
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
