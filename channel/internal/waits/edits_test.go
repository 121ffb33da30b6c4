package waits_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
)

func TestEdits_AWaitThatTimesOutAfterAnEditIsADeadLetterOfItsStep(t *testing.T) {
	for edited, want := range map[string]string{
		"xawz": "ns/seq-2 http://w timeout: no answer within 10m0s",
		"waz":  "ns/seq-0 http://w timeout: no answer within 10m0s",
		"wz":   "ns/seq-0 http://w timeout: no answer within 10m0s",
		"anz":  "ns/seq-1 http://c1 timeout: no answer within 10m0s",
		"apz":  "ns/seq-1 http://c1 timeout: no answer within 10m0s",
		"axz":  "ns/seq-1 http://x timeout: no answer within 10m0s",
		"az":   "ns/seq-1 http://c1 step-removed: no answer within 10m0s (step removed)",
	} {
		Bubble(t, "awz becomes "+edited, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			w.Step("http://a", PassOn(0))
			w.Step("http://w", Accept)
			w.Apply(Lettered("awz")...)
			w.Publish("c0", NewEvent("1"))
			w.Sleep(time.Minute)
			w.Apply(Lettered(edited)...)
			w.Sleep(time.Hour)
			got := w.AllLetters()
			if len(got) != 1 || fmt.Sprintf("%s %s %s: %s", got[0].Subscription, got[0].Destination, got[0].Cause, got[0].Reason) != want {
				t.Errorf("got %+v, want %s", got, want)
			}
		})
	}
}

func TestEdits_AJoinThatTimesOutAfterItsHostWasEditedIsADeadLetter(t *testing.T) {
	for name, edit := range map[string]func(c []*channel.Channel){
		"the host is a flow": func(c []*channel.Channel) {
			c[1].Subscriptions[0].Subscriber, c[1].Subscriptions[0].Calls = nil, "ns/p-1"
		},
		"the host passes on": func(c []*channel.Channel) { c[1].Subscriptions[0].Subscriber = nil },
		"the branches swap": func(c []*channel.Channel) {
			c[1].Subscriptions[0].Subscriber.URL, c[2].Subscriptions[0].Subscriber.URL = "http://b1", "http://b0"
		},
	} {
		Bubble(t, name, func(t *testing.T) {
			w := NewWorld(t)
			defer w.Stop()
			w.Step("http://b0", AnswerAs("b0"))
			spec := &join.Spec{Within: 10 * time.Minute}
			w.Apply(Pausing(Joining(2, spec), "b1")...)
			w.Publish("p", NewEvent("1"))
			time.Sleep(time.Minute)
			edited := Joining(2, spec)
			edit(edited)
			w.Apply(Pausing(edited, "b1")...)
			time.Sleep(time.Hour)
			if got := w.AllLetters(); len(got) != 1 || got[0].Cause != channel.NotJoined {
				t.Errorf("got %+v, want one that was not joined", got)
			}
		})
	}
}

// An edit may move a step that the event has already passed to a position after the step at which the event waits.
func TestEdits_AnEventDoesNotRepeatAWaitThatItHasPassed(t *testing.T) {
	for name, passed := range map[string]string{"a join": "n", "a late answer": "v"} {
		Bubble(t, name, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			for _, url := range []string{"http://v", "http://w", "http://z", "http://reply"} {
				w.Step(url, Accept)
			}
			w.Step("http://b0", AnswerAs("b0"))
			w.Step("http://b1", AnswerAs("b1"))
			apply := func(letters string) {
				table := Lettered(letters)
				for i, letter := range letters {
					switch s := table[i].Subscriptions[0]; letter {
					case 'n':
						s.Calls = "ns/p"
					case 'v':
						s.AnswersWithin = time.Hour
					}
				}
				w.Apply(append(table, Joining(2, &join.Spec{Within: time.Hour})...)...)
			}
			click := func(url string) {
				if links := w.Links(url); len(links) > 0 {
					l := w.Open(links[len(links)-1])
					if err := w.Dispatcher.TryAnswer(t.Context(), l, l.Choice("")); err != nil {
						t.Fatalf("the link of %s: %v", url, err)
					}
				}
			}
			apply(passed + "wz")
			w.Publish("c0", NewEvent("1"))
			click("http://v")
			w.Sleep(time.Minute)
			apply("w" + passed + "z")
			click("http://w")
			w.Sleep(time.Minute)
			if n := len(w.Called("http://z")); n != 1 {
				t.Errorf("the last step was called %d times", n)
			}
			if calls := append(w.Called("http://v"), w.Called("http://b0")...); len(calls) != 1 {
				t.Errorf("want one call of the step that it has passed, got %+v", calls)
			}
			w.WantLetters()
		})
	}
}

// A crash repeats an event that already waits at a position which an edit has added. The copy meets a process that lacks the edit.
func TestEdits_AnOutdatedProcessDoesNotStartASecondWait(t *testing.T) {
	for name, tt := range map[string]struct{ sharesVersions, answered bool }{
		"on a cluster, before the answer": {false, false},
		"on a cluster, after the answer":  {false, true},
		"with files, before the answer":   {true, false},
		"with files, after the answer":    {true, true},
	} {
		Bubble(t, name, func(t *testing.T) {
			losesAck := faultbackend.Script(faultbackend.Rule{Op: faultbackend.Ack, First: 1, Fault: faultbackend.Fault{Do: faultbackend.Drop}})
			w := NewPayloadWorld(t, func(c *channel.Config) { c.Backend = faultbackend.New(c.Backend, losesAck) })
			defer w.Stop()
			w.Step("http://x", PassOn(0))
			w.Step("http://a", PassOn(0))
			w.Step("http://w", Accept)
			w.Step("http://z", Accept)
			former := new(channel.Table)
			apply := func(channels []*channel.Channel) {
				next := &channel.Table{Channels: channels}
				if flow.Remember(former, next); tt.sharesVersions {
					w.Dispatcher.ShareVersions(t.Context(), former, next)
				}
				w.Apply(channels...)
				former = next
				w.Sleep(time.Second)
			}
			apply(Pausing(Lettered("wz"), "u0"))
			w.Publish("c0", NewEvent("1"))
			apply(Lettered("xawz"))
			link := w.Links("http://w")[0]
			if tt.answered {
				w.Answer(link, NewEvent("late"))
			}
			w.Crash()
			w.Start(func(c *channel.Config) { c.Claims = w.Claims })
			former = new(channel.Table)
			apply(Lettered("wz"))
			w.Sleep(time.Minute)
			apply(Lettered("xawz"))
			if w.Sleep(time.Minute); !tt.answered {
				w.Answer(link, NewEvent("late"))
			}
			w.Sleep(time.Hour)
			w.WantCalls("http://w", 2)
			w.WantAt("http://z", "late[]")
			w.WantLetters()
		})
	}
}
