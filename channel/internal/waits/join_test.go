package waits_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
)

func TestJoin_ReportsTheOutcomeOfEachBranch(t *testing.T) {
	JoinTest(t, func(w *World) {
		w.Step("http://f1", Accept)
		w.Step("http://b2", Accept)
		w.Step("http://b3", Status(400, "no"))
		w.Step("http://f4", Status(403, "no"))
		w.Step("http://f5", AnswerAs("f5"))
		w.Step("http://b5", After(time.Second, AnswerAs("b5")))
		table := Joining(7, &join.Spec{Within: time.Hour}, 1, 4, 5)
		table[7].Subscriptions[0].Subscriber = nil // this branch forwards to a channel
		table[7].Subscriptions[0].Reply = &channel.Destination{Target: egress.Target{URL: "http://channel"}}
		w.Step("http://channel", Accept)
		w.Apply(table...)
		w.Publish("p", NewEvent("1"))
		w.WantJoined(time.Minute, "1 b0:1 b1=unwanted b2=empty b3=failed b4=failed b5:f5:1 b6=empty")
		e := w.Called("http://reply")[0].Event
		if e.Type != join.Type || e.Source != "/ns/p" || e.Get(join.CompleteAttribute) != "true" || PartsOf(w.T, e.Data)[3].Reason != "answered 400" {
			w.T.Errorf("joined event %+v with %s", e, e.Data)
		}
		if letters := w.Letters(channel.DeadLetterQuery{Limit: 10}); len(letters) != 2 || len(w.Called("http://channel")) != 1 {
			w.T.Errorf("dead letters %+v, want those of both failures; %d events in the channel", letters, len(w.Called("http://channel")))
		}
		time.Sleep(2 * join.Linger)
		if left := w.Lag("p-0", "b0"); left != 0 {
			w.T.Errorf("%d records are left", left)
		}
	})
}

func TestJoin_TheSameEventPostedTwiceIsJoinedTwice(t *testing.T) {
	JoinTest(t, func(w *World) {
		w.Apply(Joining(2, &join.Spec{Within: time.Hour})...)
		w.Publish("p", NewEvent("1"))
		w.Publish("p", NewEvent("1"))
		w.WantJoined(time.Minute, "1 b0:1 b1:1", "1 b0:1 b1:1")
	})
}

func TestJoin_TheLastPartContinuesWithoutBeingStored(t *testing.T) {
	JoinTest(t, func(w *World) {
		w.Step("http://b1", After(100*time.Millisecond, AnswerAs("b1")))
		table := Joining(2, &join.Spec{Within: time.Hour})
		next := Sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Subscriber.URL = "http://reply" })
		for _, c := range table[1:] {
			c.Subscriptions[0].Reply = &channel.Destination{Channel: "ns/c0"}
		}
		w.Apply(append(table, next...)...)
		w.Publish("p", NewEvent("1"))
		w.WantJoined(2*time.Second, "1 b0:1 b1:1")
		if got := w.Backlog("p-0", "b0").Unsettled.Records; got != 2 || !strings.HasSuffix(w.Travels(), "short-circuited") {
			w.T.Errorf("%d records, want the first part and the mark; travels: %s", got, w.Travels())
		}
	})
}

func TestJoin_WhenTimeIsUpThePartsAreADeadLetterThatCanBeRedriven(t *testing.T) {
	JoinTest(t, func(w *World) {
		table := Joining(2, &join.Spec{Within: time.Minute})
		table[2].Subscriptions[0].Paused = true
		w.Apply(table...)
		w.Publish("p", NewEvent("1"))
		w.WantJoined(59 * time.Second)
		w.WantLetters()
		w.WantJoined(2 * time.Second)
		w.WantLetters("the join waited 1m0s in vain for b1")
		w.RedriveAll()
		w.WantJoined(time.Minute, "1 b0:1 b1=missing")
		if e := w.Called("http://reply")[0].Event; e.Get(join.CompleteAttribute) != "false" || len(w.Called("http://b0")) != 1 {
			w.T.Errorf("attributes %v; the first branch ran %d times", e.Attributes, len(w.Called("http://b0")))
		}
	})
}

func TestJoin_AnAnswerThatArrivesAfterTheJoinHasFiredIsADeadLetter(t *testing.T) {
	for _, late := range []time.Duration{2 * time.Minute, time.Hour} { // the join still remembers the key after 2 minutes, but not after an hour
		t.Run(late.String(), func(t *testing.T) {
			JoinTest(t, func(w *World) {
				w.Step("http://b1", After(late, AnswerAs("b1")))
				w.Apply(Joining(2, &join.Spec{Within: time.Minute, Continue: true})...)
				w.Publish("p", NewEvent("1"))
				w.WantJoined(61*time.Second, "1 b0:1 b1=missing")
				w.WantJoined(late, "1 b0:1 b1=missing")
				w.WantLetters("the answer of b1 came after its join had ended")
			})
		})
	}
}

func TestJoin_ARedrivenBranchDoesNotMakeASecondJoinedEvent(t *testing.T) {
	JoinTest(t, func(w *World) {
		w.Step("http://b1", Status(400, "no"))
		w.Apply(Joining(2, &join.Spec{Within: time.Hour, Continue: true})...)
		w.Publish("p", NewEvent("1"))
		w.WantJoined(30*time.Minute, "1 b0:1 b1=failed")
		w.Step("http://b1", AnswerAs("b1"))
		w.RedriveAll()
		w.WantJoined(time.Hour, "1 b0:1 b1=failed")
		w.WantLetters("the answer of b1 came after its join had ended")
	})
}

func TestJoin_AJoinedEventIsRetriedWithoutItsBranches(t *testing.T) {
	JoinTest(t, func(w *World) {
		table := Joining(2, &join.Spec{Within: time.Hour})
		table[1].Subscriptions[0].Policy = egress.Policy{Retry: 3, Delay: 20 * time.Second}
		w.Step("http://reply", Status(503, "later"))
		w.Apply(table...)
		w.Publish("p", NewEvent("1"))
		w.WantJoined(5*time.Second, "1 b0:1 b1:1")
		w.Step("http://reply", Accept)
		w.WantJoined(2*time.Hour, "1 b0:1 b1:1", "1 b0:1 b1:1")
		if n := len(w.Called("http://b0")) + len(w.Called("http://b1")); n != 2 {
			w.T.Errorf("the branches were called %d times", n)
		}
		w.WantLetters()
	})
}

func TestJoin_AnEventIsJoinedWithTheBranchesThatItHasEntered(t *testing.T) {
	JoinTest(t, func(w *World) {
		w.Step("http://b1", After(time.Minute, AnswerAs("b1")))
		w.Step("http://b2", AnswerAs("b2"))
		w.Apply(Joining(2, &join.Spec{Within: time.Hour})...)
		w.Publish("p", NewEvent("1"))
		time.Sleep(time.Second)
		w.Apply(Joining(3, &join.Spec{Within: time.Hour})...)
		w.Publish("p", NewEvent("2"))
		w.WantJoined(2*time.Minute, "1 b0:1 b1:1", "2 b0:2 b1:2 b2:2")
	})
}

func TestJoin_APodHandsTheAnswerOfABranchToItsJoin(t *testing.T) {
	JoinTest(t, func(w *World) {
		w.Stop()
		w.Pods = &Pods{World: w, Hold: map[string][]string{"pod": {"f0", "b0", "f1", "b1", "u0"}}}
		w.Start()
		w.Step("http://f0", AnswerAs("f0"))
		w.Step("http://f1", Accept)
		table := Joining(2, &join.Spec{Within: time.Hour}, 0, 1)
		for _, c := range table[1:] {
			c.Subscriptions[0].Reply = &channel.Destination{Channel: "ns/c0"}
		}
		w.Apply(append(table, Sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Subscriber.URL = "http://reply" })...)...)
		w.Publish("p", NewEvent("1"))
		w.WantJoined(time.Minute, "1 b0:f0:1 b1=unwanted")
		if !strings.Contains(w.Travels(), "colocated") {
			w.T.Errorf("travels: %s", w.Travels())
		}
	})
}

func TestJoin_ATriggerJoinsEventsByTheirKey(t *testing.T) {
	JoinTest(t, func(w *World) {
		w.Apply(JoiningTrigger(join.Spec{Within: time.Hour, Continue: true})...)
		for _, e := range []*event.Event{
			OfOrder("1", "packed", "a"), OfOrder("1", "packed", "a"), OfOrder("2", "paid", "b"), OfOrder("3", "packed", "a"),
			OfOrder("4", "paid", "a"), OfOrder("4", "paid", "a"), OfOrder("5", "paid", "a"), OfOrder("6", "paid", ""),
		} {
			w.Publish("broker", e)
			time.Sleep(time.Second)
		}
		w.WantJoined(0, "a 4 1 3")
		w.WantLetters("the event cannot be joined: it has no attribute order")
		w.WantJoined(time.Hour, "a 4 1 3", "b 2 packed=missing", "a 5 packed=missing")
		if e := w.Called("http://reply")[0].Event; e.Get("order") != "a" {
			w.T.Errorf("attributes %v", e.Attributes)
		}
	})
}

func TestJoin_WaitsAreListedAndEndedByHand(t *testing.T) {
	JoinTest(t, func(w *World) {
		w.Apply(JoiningTrigger(join.Spec{Within: time.Hour})...)
		began := time.Now()
		for _, order := range []string{"a", "b", "c"} {
			w.Publish("broker", OfOrder("paid-"+order, "paid", order))
			time.Sleep(time.Second)
		}
		ctx, j := w.T.Context(), w.Dispatcher.Joins(EveryStep)[0]
		if !j.Leads || j.Keys != 3 || j.Next.Sub(began).Round(time.Minute) != time.Hour {
			w.T.Fatalf("status %+v", j)
		}
		if first, err := j.Waits(ctx, channel.WaitChoice{Limit: 2}); err != nil || len(first) != 2 || first[0].First.Subject+first[1].First.Subject != "ab" {
			w.T.Fatalf("the first two waits: %+v, %v", first, err)
		}
		waits, err := j.Waits(ctx, channel.WaitChoice{ID: "paid-b"})
		if err != nil || len(waits) != 1 || waits[0].First.Subject != "b" || !slices.Equal(waits[0].Names(join.Missing), []string{"packed"}) {
			w.T.Fatalf("waits %+v, %v", waits, err)
		}
		for id, why := range map[string]join.Reason{"a": join.Released, "b": join.Dropped} {
			if n, err := j.End(ctx, channel.WaitChoice{ID: id}, why); n != 1 || err != nil {
				w.T.Fatalf("%v: %d, %v", why, n, err)
			}
		}
		w.WantJoined(2*time.Hour, "a paid-a packed=missing")
		w.WantLetters("the join waited 1h0m0s in vain for packed")
	})
}

func TestJoin_ARollbackIsRefusedWhileAJoinWaits(t *testing.T) {
	JoinTest(t, func(w *World) {
		w.Apply(JoiningTrigger(join.Spec{Within: time.Hour})...)
		w.Publish("broker", OfOrder("1", "paid", "7"))
		w.WantJoined(time.Minute)
		other, err := channel.New(channel.Config{Backend: w.Store.Connect(), Sender: w, Key: w.Dispatcher.Key})
		if err != nil {
			w.T.Fatal(err)
		}
		defer func() { _ = other.Close(w.T.Context()) }()
		if _, _, err := other.RollBack(w.T.Context(), channel.Rollback{}); err == nil || !strings.Contains(err.Error(), "sidestep joins release") {
			w.T.Errorf("the rollback ended with %v, want advice how to end the wait", err)
		}
		w.Publish("broker", OfOrder("2", "packed", "7"))
		time.Sleep(2 * time.Minute)
		if n := len(w.Called("http://reply")); n != 1 {
			w.T.Errorf("%d joined events after the refusal, want 1", n)
		}
		if _, _, err := other.RollBack(w.T.Context(), channel.Rollback{}); err != nil {
			w.T.Errorf("two minutes after the last wait: %v", err)
		}
	})
}

func TestJoin_APartThatArrivesAgainIsRecognisedForTenMinutesAcrossRestarts(t *testing.T) {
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

func TestJoin_WaitingPartsAreCountedWithoutALeader(t *testing.T) {
	JoinTest(t, func(w *World) {
		w.Apply(JoiningTrigger(join.Spec{Within: time.Hour})...)
		for i, typ := range []string{"paid", "paid", "paid", "packed"} {
			w.Publish("broker", OfOrder(fmt.Sprint(i), typ, fmt.Sprint(i%3)))
			time.Sleep(time.Second)
		}
		w.Apply()
		if n, err := channel.WaitingParts(w.T.Context(), w.Backend, channel.Group{Log: "ns/ship", UID: "ship"}); n != 2 || err != nil {
			w.T.Errorf("%d parts wait: %v", n, err)
		}
	})
}

func TestJoin_ABranchsDeadLetterIsMarkedInJoin(t *testing.T) {
	JoinTest(t, func(w *World) {
		w.Step("http://b1", Status(400, "no"))
		w.Step("http://reply", Status(400, "no"))
		w.Apply(Joining(2, &join.Spec{Within: time.Hour})...)
		w.Publish("p", NewEvent("1"))
		time.Sleep(time.Minute)
		if l := w.AllLetters(); len(l) != 2 || l[0].InJoin || !l[1].InJoin {
			w.T.Errorf("want the joined event, and the branch's event in its join; got %+v", l)
		}
	})
}

func TestJoin_ACarriedSubjectSurvivesAJoin(t *testing.T) {
	JoinTest(t, func(w *World) {
		w.Apply(Carrying("subject", Joining(2, &join.Spec{Within: time.Hour}))...)
		w.Publish("p", NewEvent("1").With(event.Attribute{Name: "subject", Value: "order-7"}))
		w.Publish("p", NewEvent("2"))
		time.Sleep(time.Minute)
		var got []string
		for _, c := range w.Called("http://reply") {
			got = append(got, c.Event.Get("subject"))
		}
		if slices.Sort(got); !slices.Equal(got, []string{"2", "order-7"}) {
			w.T.Errorf("the subjects are %q", got)
		}
	})
}

func TestJoin_TheCallerGetsTheAnswerOfARedriveAfterATimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://b0", AnswerAs("b0"))
		w.Step("http://reply", Accept)
		c := Joining(2, &join.Spec{Within: 10 * time.Second})
		c[0].Name = "c0"
		w.Apply(Pausing(c, "b1")...)
		answer := w.Ask(NewEvent("1"))
		if got := answer(); !strings.Contains(got, "in vain") {
			t.Errorf("the caller has %q", got)
		}
		w.RedriveAll()
		if got, replies := answer(), w.Called("http://reply"); len(replies) != 1 || got != replies[0].Event.ID {
			t.Errorf("the caller has %q, and the reply %+v", got, replies)
		}
	})
}

func TestJoin_DistinguishesItsOwnJoinedEventsFromLookalikes(t *testing.T) {
	forged := func(source string) *event.Event {
		e := OfOrder("forged", join.Type, "7").With(event.Attribute{Name: join.CompleteAttribute, Value: "true"})
		e.Source, e.Data = source, []byte(`{"parts":[]}`)
		return e
	}
	t.Run("at a branch", func(t *testing.T) {
		JoinTest(t, func(w *World) {
			w.Apply(Joining(2, &join.Spec{Within: time.Hour})...)
			w.Publish("p-0", forged("/ns/p"))
			w.WantJoined(time.Minute)
		})
	})
	t.Run("at a Trigger", func(t *testing.T) {
		JoinTest(t, func(w *World) {
			table := JoiningTrigger(join.Spec{Within: time.Hour})
			table[1].Join.Types[1] = join.Type
			table[1].Subscriptions[0].Policy = egress.Policy{Retry: 1, Delay: time.Minute}
			w.Step("http://reply", Status(503, "later"))
			w.Apply(table...)
			w.Publish("broker", forged("/ns/ship"))
			w.WantJoined(time.Minute)
			w.Publish("broker", OfOrder("1", "paid", "7"))
			w.WantJoined(10*time.Minute, "7 1 forged", "7 1 forged") // the real joined event is still recognised when it is retried
			w.RedriveAll()
			w.WantJoined(time.Second, "7 1 forged", "7 1 forged", "7 1 forged")
		})
	})
}

func TestJoin_ARedriveUnitesLateBranchesWithTheirJoin(t *testing.T) {
	for _, size := range []int{1, 2 * Threshold} {
		Bubble(t, fmt.Sprint(size), func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			for i, name := range []string{"b0", "b1", "b2"} {
				w.World.Step("http://"+name, After(time.Duration(i)*2*time.Minute, Reply(func(*event.Event) *event.Event {
					return InputOf(name, `"`+strings.Repeat("x", size)+`"`)
				})))
			}
			var got [][]byte
			w.Step("http://reply", Keeping(&got))
			w.Apply(Joining(3, &join.Spec{Within: time.Minute})...)
			w.Publish("p", NewEvent("1"))
			w.Sleep(time.Hour)
			w.RedriveAll()
			w.Sleep(time.Minute)
			if len(got) != 1 || strings.Count(string(got[0]), `"arrived"`) != 3 || w.Called("http://reply")[0].Event.Get(join.CompleteAttribute) != "true" {
				t.Errorf("the reply has got %.300s, want one complete event", got)
			}
			w.WantLetters()
		})
	}
}
