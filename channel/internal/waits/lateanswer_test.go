package waits_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
)

func TestLateAnswer_ContinuesOnceWithTheContextOfItsEvent(t *testing.T) {
	for name, ordered := range map[string]bool{"Unordered": false, "PerKey": true} {
		Bubble(t, name, func(t *testing.T) {
			w, _ := LateWorld(t, func(c []*channel.Channel) { Carrying("partitionkey", c)[1].Ordered = ordered })
			defer w.Stop()
			attempts := 0
			w.Step("http://s1", func(r *egress.Request) egress.Result {
				if attempts++; attempts < 3 {
					return Status(500, "")(r)
				}
				return Accept(r)
			})
			answer := w.Ask(NewEvent("1").With(event.Attribute{Name: "partitionkey", Value: "7"}))
			links := w.Links("http://s1")
			if len(links) != 3 || len(slices.Compact(slices.Clone(links))) != 1 {
				t.Fatalf("want three attempts with one link, got %q", links)
			}
			w.Sleep(20 * time.Minute)
			w.WantAt("http://s2")
			late := NewEvent("late").With(event.Attribute{Name: channel.LinkAttribute, Value: links[0]})
			w.Answer(links[0], late)
			w.Answer(links[0], late)
			w.WantAt("http://s2", "late[{partitionkey 7}]")
			if got := answer(); got != "end" || w.Open(links[0]).State != channel.LinkAnswered {
				t.Errorf("the caller has %q, and the link is %q", got, w.Open(links[0]).State)
			}
			w.Sleep(15 * time.Minute) // long enough for the join to forget the first answer
			w.Answer(links[0], NewEvent("again"))
			w.Sleep(61 * time.Minute)
			w.WantAt("http://s2", "late[{partitionkey 7}]")
			w.WantLetters()
		})
	}
}

func TestLateAnswer_AnAnswerThatArrivesBeforeThe202IsNotMissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := LateWorld(t)
		defer w.Stop()
		w.World.Step("http://s1", func(r *egress.Request) egress.Result {
			w.Answer(r.Event.Get(channel.LinkAttribute), NewEvent("early "+r.Event.ID))
			time.Sleep(20 * time.Second)
			return Accept(r)
		})
		w.Publish("c0", NewEvent("1"))
		w.WantAt("http://s2", "early 1[]")
	})
}

func TestLateAnswer_AChoiceContinuesTheEventAndOverridesTheSenders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := LateWorld(t)
		defer w.Stop()
		for i, choice := range []string{"refused", ""} {
			// Posting the same event twice starts two runs, each with its own link.
			w.Publish("c0", NewEvent("1").With(event.Attribute{Name: channel.ChoiceAttribute, Value: "approved"}))
			link := w.Links("http://s1")[i]
			w.Answer(link, w.Open(link).Choice(choice))
		}
		w.WantAt("http://s2", "1[{answer refused}]", "1[]")
	})
}

func TestLateAnswer_AnEventWithoutItsAnswerIsADeadLetterAndIsRedrivenWithANewLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := LateWorld(t)
		defer w.Stop()
		w.Step("http://s1", func(*egress.Request) egress.Result { return egress.Result{Status: 202, Fields: []string{"10m"}} })
		answer := w.Ask(NewEvent("1"))
		w.Sleep(8 * time.Minute)
		w.WantLetters()
		w.Sleep(3 * time.Minute)
		w.WantLetters("no answer within 10m0s")
		if got, l := answer(), w.Open(w.Links("http://s1")[0]); got != "s1 no answer within 10 min" || l.State != channel.LinkOver {
			t.Errorf("the caller has %q, and the link is %q", got, l.State)
		}
		w.Redrive(channel.LetterChoice{}, 0)
		links := w.Links("http://s1")
		w.Answer(links[0], NewEvent("too late"))
		w.WantAt("http://s2")
		w.Answer(links[1], NewEvent("in time"))
		w.WantAt("http://s2", "in time[]")
	})
}

func TestLateAnswer_AWaitForALateAnswerIsEndedByHand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := LateWorld(t)
		defer w.Stop()
		w.Publish("c0", NewEvent("released"))
		w.Publish("c0", NewEvent("dropped"))
		w.Sleep(time.Minute)
		joins := w.Dispatcher.Joins(func(*channel.Channel, *channel.Subscription) bool { return true })
		if len(joins) != 1 || joins[0].Keys != 2 {
			t.Fatalf("want one step with two waits, got %+v", joins)
		}
		for _, why := range []join.Reason{join.Released, join.Dropped} {
			if n, err := joins[0].End(t.Context(), channel.WaitChoice{ID: why.String()}, why); n != 1 || err != nil {
				t.Errorf("%d waits are %s: %v", n, why, err)
			}
		}
		w.Sleep(61 * time.Minute)
		w.WantAt("http://s2", "released[]")
		w.WantLetters()
		for _, link := range w.Links("http://s1") {
			if state := w.Open(link).State; state != channel.LinkOver {
				t.Errorf("a link is %q", state)
			}
		}
	})
}

func TestLateAnswer_AnswersThatArrivedInTimeCountHoweverLongTheyWaitInTheInbox(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const events = 3 * channel.DefaultWindow
		w, _ := LateWorld(t)
		defer w.Stop()
		w.World.Step("http://s2", After(2*time.Minute, Accept))
		for i := range events {
			w.Publish("c0", NewEvent(fmt.Sprint(i)))
		}
		links := w.Links("http://s1")
		w.Sleep(28 * time.Minute)
		for _, link := range links {
			w.Answer(link, NewEvent("late"))
		}
		w.Sleep(time.Hour)
		if n := len(w.Called("http://s2")); n != events {
			t.Errorf("%d of %d answers have gone on", n, events)
		}
	})
}

func TestLateAnswer_AReplayedEventGetsANewLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := LateWorld(t, func(c []*channel.Channel) {
			c[1].Retain, c[1].Subscriptions[0].Policy.Delay = 24*time.Hour, 10*time.Second
		})
		defer w.Stop()
		w.Step("http://s1", func(r *egress.Request) egress.Result {
			w.World.Step("http://s1", Accept)
			return Status(500, "")(r)
		})
		w.Publish("c1", NewEvent("1"))
		first := w.Links("http://s1")[0]
		w.Answer(first, NewEvent("late"))
		w.Sleep(time.Minute)
		w.Replay(channel.ReplayChoice{}, nil, 0)
		if links := w.Links("http://s1"); len(links) != 3 || links[2] == first {
			t.Errorf("want two attempts with one link and a replay with another, got %q", links)
		}
	})
}

func TestLateAnswer_ContinuesAfterItsStepAfterAnEdit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := LateWorld(t)
		defer w.Stop()
		w.Publish("c0", NewEvent("1"))
		link := w.Links("http://s1")[0]
		longer := AsSequence("flow", Sequence(4, channel.Always, func(i int, s *channel.Subscription) {
			s.Subscriber.URL = []string{"http://new", "http://s0", "http://s1", "http://s2"}[i]
		}))
		longer[2].Subscriptions[0].AnswersWithin = 30 * time.Minute
		w.Apply(longer...)
		w.Answer(link, NewEvent("late"))
		w.WantAt("http://s2", "late[]")
		if n := len(w.Called("http://s1")); n != 1 {
			t.Errorf("the step that has answered was called %d times", n)
		}

		w.Apply(longer[0])
		if _, err := w.Dispatcher.OpenLink(t.Context(), strings.TrimPrefix(link, LinkBase)); !errors.Is(err, channel.ErrLinkAnswered) {
			t.Errorf("the answered link of a step that is gone: %v", err)
		}
	})
}

func TestLateAnswer_TheBranchesOfAJoinMayAnswerLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		c := Joining(3, &join.Spec{Within: time.Hour})
		for i, branch := range c[1:] {
			branch.Subscriptions[0].AnswersWithin = 10 * time.Minute
			w.Step(fmt.Sprint("http://b", i), Accept)
		}
		w.Step("http://reply", Accept)
		w.Apply(c...)
		w.Publish("p", NewEvent("1"))
		w.Answer(w.Links("http://b0")[0], NewEvent("first"))
		w.Answer(w.Links("http://b2")[0], NewEvent("third"))
		w.WantJoined(time.Minute)
		w.WantJoined(10*time.Minute, "1 first b1=failed third")
	})
}

// promising returns a step that answers 202. The arguments are its Sidestep-Answer-Within, -Choices and -Text headers.
func promising(fields ...string) func(*egress.Request) egress.Result {
	return func(*egress.Request) egress.Result { return egress.Result{Status: 202, Fields: fields} }
}

func TestLateAnswer_OnlyTheWinnerOfConcurrentAnswersIsConfirmed(t *testing.T) {
	for _, when := range []string{"in the wait", "before the 202", "while nobody leads"} {
		Bubble(t, when, func(t *testing.T) {
			const events, clicks = 10, 6
			w, table := LateWorld(t)
			defer w.Stop()
			if when == "before the 202" {
				w.World.Step("http://s1", After(2*time.Minute, Accept))
			}
			for i := range events {
				w.Publish("c0", NewEvent(fmt.Sprint(i)))
			}
			links, now := w.Links("http://s1"), table
			if when == "while nobody leads" {
				now = Pausing(table, "u1")
				w.Apply(now...)
			}
			both := []*channel.Dispatcher{w.Dispatcher, w.Beside(now)}
			defer func() { _ = both[1].Close(t.Context()) }()
			var counted sync.Map
			var all sync.WaitGroup
			for i := range events * clicks {
				l, e := w.Open(links[i/clicks]), NewEvent(fmt.Sprint(i/clicks, ".", i%clicks))
				e.Data, e.Payload = nil, w.Payload("ns/c1", RandomBytes(byte(i), 2*Threshold))
				all.Go(func() {
					time.Sleep(time.Second)
					if err := both[i%2].TryAnswer(t.Context(), l, e); err == nil {
						counted.Store(e.ID, true)
					} else if !errors.Is(err, channel.ErrLinkAnswered) {
						t.Error(err)
					}
				})
			}
			all.Wait()
			w.Step("http://s2", Keeping(new([][]byte)))
			w.Apply(table...)
			w.Sleep(5 * time.Minute)
			went := w.Called("http://s2")
			for _, c := range went {
				if _, told := counted.LoadAndDelete(c.Event.ID); !told {
					t.Errorf("answer %s has gone on, and was told that another was first", c.Event.ID)
				}
			}
			for id := range counted.Range {
				t.Errorf("answer %s was told that it counts, and has not gone on", id)
			}
			if len(went) != events {
				t.Errorf("%d of %d events have gone on", len(went), events)
			}
			w.WantLetters()
			w.WantObjects(0, "in the end")
		})
	}
}

func TestLateAnswer_AtTheDeadlineIsConfirmedOnlyIfItCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := LateWorld(t)
		defer w.Stop()
		w.Step("http://s1", promising("90s"))
		const events = 21
		for i := range events {
			w.Publish("c0", NewEvent(fmt.Sprint(i)))
		}
		errs := make([]error, events)
		var all sync.WaitGroup
		for i, link := range w.Links("http://s1") {
			l := w.Open(link)
			all.Go(func() {
				time.Sleep(30*time.Second + time.Duration(i-events/2)*50*time.Millisecond)
				errs[i] = w.Dispatcher.TryAnswer(t.Context(), l, NewEvent(fmt.Sprint("late ", i)))
			})
		}
		all.Wait()
		w.Sleep(time.Minute)
		counted := 0
		for _, err := range errs {
			if err == nil {
				counted++
			}
		}
		if went, dead := len(w.Called("http://s2")), len(w.AllLetters()); went != counted || dead != events-counted || went == 0 || dead == 0 {
			t.Errorf("%d answers were told that they count; %d have gone on, and %d events are dead letters", counted, went, dead)
		}
	})
}

func TestLateAnswer_IsNotConfirmedWithoutThePayloadStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := LateWorld(t)
		defer w.Stop()
		w.Publish("c0", NewEvent("1"))
		w.Sleep(time.Minute)
		w.Publish("c0", NewEvent("2"))
		links := w.Links("http://s1")
		w.Blobs.Down(claimcheck.ErrUnavailable)
		for _, link := range links {
			if _, err := tryOpen(w, link); !errors.Is(err, channel.ErrLinkUnknown) {
				t.Errorf("while the store is away: %v", err)
			}
		}
		w.Blobs.SetPlan(func(op faultstore.Op, _ string) error {
			if op == faultstore.Put {
				return claimcheck.ErrFull
			}
			return nil
		})
		first := w.Dispatcher.TryAnswer(t.Context(), w.Open(links[0]), NewEvent("first"))
		w.Sleep(5 * time.Minute)
		if second := w.Dispatcher.TryAnswer(t.Context(), w.Open(links[0]), NewEvent("second")); second == nil {
			t.Errorf("while the store is full, the first answer gets %v, and the second one %v", first, second)
		}
		w.Blobs.SetPlan(nil)
		w.Sleep(time.Minute)
		if err := w.Dispatcher.TryAnswer(t.Context(), w.Open(links[1]), NewEvent("other")); err != nil {
			t.Error(err)
		}
		w.WantAt("http://s2", "first[]", "other[]")
	})
}

func TestLateAnswer_NamedChoicesHoldForAnAnswerThatArrivesBeforeThe202(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := LateWorld(t)
		defer w.Stop()
		w.World.Step("http://s1", func(r *egress.Request) egress.Result {
			link := r.Event.Get(channel.LinkAttribute)
			if answer := w.Open(link).Choice(r.Event.ID); r.Event.ID == "event" {
				w.Answer(link, NewEvent("forged"))
			} else {
				w.Answer(link, answer)
			}
			return promising("", "yes, no")(r)
		})
		for _, id := range []string{"event", "maybe", "no"} {
			w.Publish("c0", NewEvent(id))
			w.Sleep(time.Minute)
		}
		w.WantAt("http://s2", "no[{answer no}]")
		const refused = "unusable reply: it is none of the choices yes,no"
		w.WantLetters(refused, refused)
	})
}

func TestLateAnswer_InvalidAnswerHeadersAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		w := NewPayloadWorld(t, func(c *channel.Config) { c.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
		w.Step("http://w", promising("soon"))
		w.Apply(Lettered("w")...)
		w.Publish("c0", NewEvent("1"))
		w.Publish("c0", NewEvent("2"))
		w.Sleep(time.Minute)
		w.Step("http://w", promising("", "yes; no"))
		w.Publish("c0", NewEvent("3"))
		if link := w.Links("http://w")[2]; w.Open(link).State != channel.LinkOver {
			t.Error("a link whose choices cannot be read is open")
		}
		if l := w.AllLetters(); len(l) != 1 || !strings.Contains(l[0].Reason, "Sidestep-Answer-Choices: want commas") {
			t.Errorf("the dead letters are %+v", l)
		}
		w.Stop()
		if n := strings.Count(log.String(), "Sidestep-Answer-Within cannot be read"); n != 1 {
			t.Errorf("the log says it %d times:\n%s", n, &log)
		}
	})
}

func TestLateAnswer_AReportedFailureIsRedrivenWithANewLinkAndKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := LateWorld(t)
		defer w.Stop()
		answer := w.Ask(NewEvent("1"))
		if err := w.Dispatcher.ReportFailure(t.Context(), w.Open(w.Links("http://s1")[0]), "out of paper"); err != nil {
			t.Fatal(err)
		}
		if got := answer(); got != "s1 it has reported failure: out of paper" {
			t.Errorf("the caller has %q", got)
		}
		w.RedriveAll()
		links, calls := w.Links("http://s1"), w.Called("http://s1")
		if links[0] == links[1] || flow.RunOf(calls[0].Event).Key() == flow.RunOf(calls[1].Event).Key() {
			t.Error("the redrive has the same link or key")
		}
		w.Answer(links[1], NewEvent("late"))
		w.WantAt("http://s2", "late[]")
	})
}

func TestLateAnswer_AnExtendedDeadlineSurvivesARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := LateWorld(t)
		defer func() { w.Stop() }()
		w.Publish("c0", NewEvent("1"))
		w.Publish("c0", NewEvent("2"))
		links := w.Links("http://s1")
		w.Sleep(19 * time.Minute)
		want := time.Now().Add(30 * time.Minute) // an hour is requested below, but the step allows only 30 minutes
		for _, link := range links {
			if until, err := w.Dispatcher.GiveTime(t.Context(), w.Open(link), time.Hour); err != nil || !until.Equal(want) {
				t.Fatalf("got %v, %v; want %v", until, err, want)
			}
		}
		w.Sleep(15 * time.Minute)
		restartWith(w, formerKey, c)
		if waits, err := w.Dispatcher.Joins(EveryStep)[0].Waits(t.Context(), channel.WaitChoice{}); err != nil || len(waits) != 2 || !waits[0].First.Deadline.Equal(want) {
			t.Errorf("the waits are %+v: %v", waits, err)
		}
		w.Answer(links[0], NewEvent("late"))
		w.WantAt("http://s2", "late[]")
		w.WantLetters()
		w.Sleep(13 * time.Minute)
		w.WantLetters("no answer within 50m0s")
	})
}

// retrying gives every step in table three retries, some minutes apart.
func retrying(table []*channel.Channel) []*channel.Channel {
	for _, c := range table {
		c.Subscriptions[0].Policy = egress.Policy{Retry: 3, Delay: 3 * time.Minute, Backoff: egress.Linear}
	}
	return table
}

func TestLateAnswer_AnEarlyAnswerFindsItsEventWhenTheFlowIsShortened(t *testing.T) {
	slowly := After(70*time.Second, Accept)
	for name, c := range map[string]struct {
		first func(*egress.Request) egress.Result
		then  []*channel.Channel
	}{
		"the call fails, and its channel drains on": {Status(500, ""), Shortened("abwz", "wz")},
		"the call fails, and its channel goes":      {Status(500, ""), Lettered("wz")},
		"the call fails, and the edit is undone":    {Status(500, ""), Lettered("abwz")},
		"the call lasts, and its channel drains on": {slowly, Shortened("abwz", "wz")},
		"the call lasts, and the edit is undone":    {slowly, Lettered("abwz")},
	} {
		Bubble(t, name, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			w.World.Step("http://w", c.first)
			w.Step("http://z", Accept)
			w.Apply(retrying(Lettered("abwz"))...)
			w.Publish("c2", NewEvent("1"))
			link := w.Links("http://w")[0]
			w.Step("http://w", Accept)
			w.Answer(link, NewEvent("early"))
			w.Apply(retrying(Shortened("abwz", "wz"))...)
			w.Sleep(5 * time.Second)
			w.Apply(retrying(c.then)...)
			w.Sleep(time.Hour)
			w.WantLetters()
			w.WantAt("http://z", "early[]")
		})
	}
}

// A change to the flow moves a waiting event to another step. The event's answer was accepted while no process led the step. It
// is read before the slow payload store has recorded where the event went, and must still reach the event.
func TestLateAnswer_FindsAWaitThatIsBeingMoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://w", Accept)
		w.Step("http://z", Accept)
		w.Apply(Lettered("abwz")...)
		w.Publish("c2", NewEvent("1"))
		link := w.Links("http://w")[0]
		w.Apply(Pausing(Lettered("abwz"), "u2")...)
		w.Sleep(time.Second)
		w.Answer(link, NewEvent("late"))
		w.Blobs.SetPlan(func(op faultstore.Op, _ string) error {
			time.Sleep(map[faultstore.Op]time.Duration{faultstore.Open: 10 * time.Millisecond, faultstore.Put: time.Second}[op])
			return nil
		})
		w.Apply(Shortened("abwz", "wz")...)
		w.WantAt("http://z", "late[]")
	})
}

// The process dies while it calls the step after the late answer. After the restart, the late-answering step is called again.
func TestLateAnswer_AnEarlyAnswerContinuesFromItsOwnStepAfterAnEditAndACrash(t *testing.T) {
	Bubble(t, "a step in front", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer func() { w.Stop() }()
		edited := retrying(Lettered("xwz"))
		for _, c := range edited {
			c.ShortCircuit = channel.Always
		}
		w.Step("http://w", Status(500, ""))
		w.World.Step("http://z", After(5*time.Minute, Accept))
		w.Apply(retrying(Lettered("wz"))...)
		w.Publish("c0", NewEvent("1"))
		w.Answer(w.Links("http://w")[0], NewEvent("early"))
		w.Step("http://w", Accept)
		w.Apply(edited...)
		for len(w.Called("http://z")) == 0 {
			w.Sleep(time.Second)
		}
		w.Backend.(*membackend.Backend).Kill()
		dead, cancel := context.WithCancel(t.Context())
		cancel()
		_ = w.Dispatcher.Close(dead)
		w.Backend = w.Store.Connect()
		w.Step("http://z", Accept)
		w.Start(func(c *channel.Config) { c.Claims = w.Claims })
		w.Apply(edited...)
		w.Sleep(time.Hour)
		w.WantLetters()
		w.WantAt("http://z", "early[]", "early[]")
		for _, c := range w.Called("http://w") {
			if c.Event.ID != "1" {
				t.Errorf("the late step has got %s", c.Event.ID)
			}
		}
	})
}

func TestLateAnswer_DroppingAWaitNotifiesItsCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := LateWorld(t)
		defer w.Stop()
		answer := w.Ask(NewEvent("1"))
		endWaits(w, join.Dropped)
		if got := answer(); got != "s1 dropped by hand while it waited" {
			t.Errorf("the caller has %q", got)
		}
		w.WantLetters()
	})
}

func TestLateAnswer_ARunThatIsAnsweredDuringAPauseWaitsForTheResume(t *testing.T) {
	Bubble(t, "one of two", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://w", Accept)
		w.Apply(Lettered("wz")...)
		w.Publish("c0", NewEvent("answered"))
		link := w.Links("http://w")[0]
		w.Publish("c0", NewEvent("open"))
		w.Sleep(time.Second)
		w.Apply(Pausing(Lettered("wz"), "u0")...)
		w.Answer(link, NewEvent("late"))
		for id, want := range map[string]channel.Wait{"answered": channel.ForResume, "open": channel.ForAnswer} {
			runs, err := w.Dispatcher.Runs(t.Context(), channel.RunChoice{Fits: func(r *channel.StoredRun) bool { return r.Waits == want }})
			if err != nil || len(runs) != 1 || runs[0].Run.ID != id || runs[0].Until.IsZero() != (want == channel.ForResume) {
				t.Errorf("for %s wait %+v, want %s: %v", want, runs, id, err)
			}
		}
	})
}
