package channel_test

import (
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/join"
)

// An edit may put a step that an event has passed behind the step at which it waits.
func TestAnEventDoesNotComeToAWaitAgainAfterAnEdit(t *testing.T) {
	for name, passed := range map[string]string{"a join": "n", "a late answer": "v"} {
		bubble(t, name, func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			for _, url := range []string{"http://v", "http://w", "http://z", "http://reply"} {
				w.step(url, accept)
			}
			w.step("http://b0", answerAs("b0"))
			w.step("http://b1", answerAs("b1"))
			apply := func(letters string) {
				table := lettered(letters)
				for i, letter := range letters {
					switch s := table[i].Subscriptions[0]; letter {
					case 'n':
						s.Calls = "ns/p"
					case 'v':
						s.AnswersWithin = time.Hour
					}
				}
				w.apply(append(table, joining(2, &join.Spec{Within: time.Hour})...)...)
			}
			click := func(url string) {
				if links := w.links(url); len(links) > 0 {
					l := w.open(links[len(links)-1])
					if err := w.d.TryAnswer(t.Context(), l, l.Choice("")); err != nil {
						t.Fatalf("the link of %s: %v", url, err)
					}
				}
			}
			apply(passed + "wz")
			w.publish("c0", ev("1"))
			click("http://v")
			w.sleep(time.Minute)
			apply("w" + passed + "z")
			click("http://w")
			w.sleep(time.Minute)
			if n := len(w.called("http://z")); n != 1 {
				t.Errorf("the last step was called %d times", n)
			}
			if calls := append(w.called("http://v"), w.called("http://b0")...); len(calls) != 1 {
				t.Errorf("want one call of the step that it has passed, got %+v", calls)
			}
			w.wantLetters()
		})
	}
}
