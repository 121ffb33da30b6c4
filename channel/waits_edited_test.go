package channel_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// lettered returns a Sequence with a step at http://<letter> for each letter. The step w answers late, n is a nested
// flow, and p passes its events on.
func lettered(letters string) []*channel.Channel {
	c := steps(letters, egress.Policy{})
	for i, letter := range letters {
		switch s := c[i].Subscriptions[0]; letter {
		case 'w':
			s.AnswersWithin = 10 * time.Minute
		case 'n':
			s.Subscriber, s.Calls = nil, "ns/inner"
		case 'p':
			s.Subscriber = nil
		}
	}
	return append(c, &channel.Channel{Namespace: "ns", Name: "inner", Subscriptions: []*channel.Subscription{
		{UID: "inner", Namespace: "ns", Name: "inner", Subscriber: &egress.Target{URL: "http://inner"}},
	}})
}

func TestAWaitThatRunsOutAfterAnEditIsADeadLetterOfItsStep(t *testing.T) {
	for edited, want := range map[string]string{
		"xawz": "ns/seq-2 http://w timeout: no answer within 10m0s",
		"waz":  "ns/seq-0 http://w timeout: no answer within 10m0s",
		"wz":   "ns/seq-0 http://w timeout: no answer within 10m0s",
		"anz":  "ns/seq-1 http://c1 timeout: no answer within 10m0s",
		"apz":  "ns/seq-1 http://c1 timeout: no answer within 10m0s",
		"axz":  "ns/seq-1 http://x timeout: no answer within 10m0s",
		"az":   "ns/seq-1 http://c1 step-removed: no answer within 10m0s (step removed)",
	} {
		bubble(t, "awz becomes "+edited, func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			w.step("http://a", passOn(0))
			w.step("http://w", accept)
			w.apply(lettered("awz")...)
			w.publish("c0", ev("1"))
			w.sleep(time.Minute)
			w.apply(lettered(edited)...)
			w.sleep(time.Hour)
			got := w.allLetters()
			if len(got) != 1 || fmt.Sprintf("%s %s %s: %s", got[0].Subscription, got[0].Destination, got[0].Cause, got[0].Reason) != want {
				t.Errorf("got %+v, want %s", got, want)
			}
		})
	}
}

func TestAJoinThatRunsOutAfterItsHostWasEditedIsADeadLetter(t *testing.T) {
	for name, edit := range map[string]func(c []*channel.Channel){
		"the host is a flow": func(c []*channel.Channel) {
			c[1].Subscriptions[0].Subscriber, c[1].Subscriptions[0].Calls = nil, "ns/p-1"
		},
		"the host passes on": func(c []*channel.Channel) { c[1].Subscriptions[0].Subscriber = nil },
		"the branches swap": func(c []*channel.Channel) {
			c[1].Subscriptions[0].Subscriber.URL, c[2].Subscriptions[0].Subscriber.URL = "http://b1", "http://b0"
		},
	} {
		bubble(t, name, func(t *testing.T) {
			w := newWorld(t)
			defer w.stop()
			w.step("http://b0", answerAs("b0"))
			spec := &join.Spec{Within: 10 * time.Minute}
			w.apply(pausing(joining(2, spec), "b1")...)
			w.publish("p", ev("1"))
			time.Sleep(time.Minute)
			edited := joining(2, spec)
			edit(edited)
			w.apply(pausing(edited, "b1")...)
			time.Sleep(time.Hour)
			if got := w.allLetters(); len(got) != 1 || got[0].Cause != channel.NotJoined {
				t.Errorf("got %+v, want one that was not joined", got)
			}
		})
	}
}

// allLetters returns the dead letters that are kept, with their events and causes.
func (w *world) allLetters() []channel.Letter {
	w.t.Helper()
	all, err := w.d.Letters(w.t.Context(), channel.LetterChoice{})
	if err != nil {
		w.t.Fatal(err)
	}
	return all
}
