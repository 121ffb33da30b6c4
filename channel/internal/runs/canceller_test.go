package runs_test

import (
	"context"
	"encoding/json"
	"errors"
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
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
)

func TestCanceller_ARunIsFoundAndCancelledByItsSendersIDWhereverItWaits(t *testing.T) {
	for reason, edit := range map[string]func(*PayloadWorld, *channel.Subscription){
		"retry": func(w *PayloadWorld, s *channel.Subscription) {
			s.Policy = egress.Policy{Retry: 3, Delay: 20 * time.Minute}
			w.Step("http://s1", Status(500, ""))
		},
		"delay": func(w *PayloadWorld, _ *channel.Subscription) {
			w.Step("http://s0", FreshReply("renamed", event.Attribute{Name: "deliverat", Value: time.Now().Add(20 * time.Minute).Format(time.RFC3339)}))
		},
		"pause":  func(_ *PayloadWorld, s *channel.Subscription) { s.Paused = true },
		"answer": func(_ *PayloadWorld, s *channel.Subscription) { s.AnswersWithin = 20 * time.Minute },
	} {
		Bubble(t, reason, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			table := func() []*channel.Channel { return AsSequence("flow", Sequence(3, channel.Always, nil)) }
			w.Step("http://s0", FreshReply("renamed"))
			w.Step("http://s1", Accept)
			first := table()
			edit(w, first[1].Subscriptions[0])
			w.Apply(first...)
			answer := w.Ask(NewEvent("order-1"))
			w.Sleep(time.Minute)
			w.Publish("c0", NewEvent("order-2"))
			w.Sleep(time.Minute)
			w.Restart(first)
			w.WantRuns(channel.RunChoice{ID: "order-1"}, "order-1 s1 "+reason)
			w.WantRuns(channel.RunChoice{ID: "renamed"}, "order-1 s1 "+reason, "order-2 s1 "+reason)
			w.WantRuns(channel.RunChoice{ID: "order-1", Source: "another"})

			mark := w.CancelRun("order-1")
			w.WantRuns(channel.RunChoice{}, "order-2 s1 "+reason)
			if got := answer(); got != "s1 cancelled" {
				t.Errorf("the caller has %q", got)
			}
			w.Step("http://s1", FreshReply("approved"))
			w.Step("http://s2", Accept)
			if reason == "answer" {
				links := w.Links("http://s1")
				if state := w.Open(links[0]).State; state != channel.LinkCancelled {
					t.Errorf("the link is %q", state)
				}
				w.Answer(links[1], NewEvent("approved"))
			}
			resumed := table()
			resumed[1].Subscriptions[0].Policy = first[1].Subscriptions[0].Policy
			w.Restart(resumed)
			w.Sleep(time.Hour)
			w.WantCalls("http://s2", 1)
			w.WantLetters()
			if again := w.CancelRun("order-1"); !again.Time.Equal(mark.Time) || w.Lag("c1", "u1") != 0 {
				t.Errorf("cancelled at %v and at %v, with %d records left", mark.Time, again.Time, w.Lag("c1", "u1"))
			}
		})
	}
}

func TestCanceller_DiscardsTheAnswerOfACallInFlight(t *testing.T) {
	for _, slow := range []string{"s0", "s3", "s2"} { // the slow step: one in the outer flow, one in the inner flow, and the last step
		Bubble(t, slow, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			table := Nested(w, channel.Always)
			w.World.Step("http://"+slow, After(10*time.Second, FreshReply("late")))
			w.Apply(table...)
			answer := w.Ask(NewEvent("order-1"))
			w.Sleep(time.Second)
			w.CancelRun("order-1")
			w.Mu.Lock()
			before := len(w.Calls)
			w.Mu.Unlock()
			if got := answer(); !strings.HasSuffix(got, " cancelled") || len(w.Calls) != before {
				t.Errorf("the caller has %q, and %d more steps were called", got, len(w.Calls)-before)
			}
			w.WantRuns(channel.RunChoice{})
		})
	}
}

func TestCanceller_CancellingEndsAllBranchesAndTheirJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://b0", AnswerAs("b0"))
		w.Step("http://b1", AnswerAs("b1"))
		w.Step("http://b2", Status(500, ""))
		table := Joining(3, &join.Spec{Within: 30 * time.Minute, Continue: true})
		table[3].Subscriptions[0].Policy = egress.Policy{Retry: 3, Delay: 10 * time.Minute}
		w.Apply(table...)
		w.Publish("p", NewEvent("order-1"))
		w.Sleep(time.Minute)
		w.WantRuns(channel.RunChoice{ID: "order-1"}, "order-1 b0 join b2", "order-1 b2 retry")
		if got := w.Status("p-0").Unjoined; got != 1 {
			t.Errorf("%d runs count as waiting in the join", got)
		}
		if c := w.CancelRun("order-1"); c.Step != "b2" {
			t.Errorf("it was cancelled at %s, which has answered: want b2", c.Step)
		}
		if got := w.Dispatcher.Joins(EveryStep)[0].Keys; got != 0 {
			t.Errorf("%d keys still wait", got)
		}
		w.WantJoined(time.Hour)
		w.WantCalls("http://b2", 1)
		w.WantLetters()
	})
}

func TestCanceller_RemovesOnlyItsOwnRunsPartFromATriggersJoin(t *testing.T) {
	for name, led := range map[string]bool{"at its leader": true, "while nobody leads": false} {
		Bubble(t, name, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			w.Step("http://reply", Accept)
			table := func(paused bool) []*channel.Channel {
				c := JoiningTrigger(join.Spec{Within: 30 * time.Minute})
				c[1].Subscriptions[0].Paused = paused
				return c
			}
			w.Apply(table(false)...)
			w.Publish("broker", OfOrder("paid-1", "paid", "7"))
			w.WantRuns(channel.RunChoice{}, "paid-1 reply join packed")
			w.Apply(table(!led)...)
			w.Sleep(time.Minute)
			w.CancelRun("paid-1")
			w.Apply(table(false)...)
			w.Sleep(time.Minute)
			w.Publish("broker", OfOrder("packed-1", "packed", "7"))
			w.WantJoined(time.Minute)
			w.WantRuns(channel.RunChoice{}, "packed-1 reply join paid")
			w.Publish("broker", OfOrder("paid-2", "paid", "7"))
			w.WantJoined(time.Hour, "7 paid-2 packed-1")
			w.WantLetters()
		})
	}
}

func TestCanceller_TheNextLeaderEndsCancelledWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://b0", AnswerAs("b0"))
		w.Step("http://b1", Accept)
		table := func(paused bool) []*channel.Channel {
			all := Joining(2, &join.Spec{Within: time.Hour})
			all[2].Subscriptions[0].AnswersWithin = time.Hour
			for _, c := range all {
				for _, s := range c.Subscriptions {
					s.Paused = paused
				}
			}
			return all
		}
		w.Apply(table(false)...)
		w.Publish("p", NewEvent("order-1"))
		w.Publish("p", NewEvent("order-2"))
		w.Sleep(time.Minute)
		w.Apply(table(true)...)
		w.Sleep(time.Minute)
		w.CancelRun("order-1")
		w.Apply(table(false)...)
		w.Sleep(10 * time.Second)
		var keys []int
		for _, j := range w.Dispatcher.Joins(EveryStep) {
			keys = append(keys, j.Keys)
		}
		if !slices.Equal(keys, []int{1, 1}) {
			t.Errorf("%v keys wait, want those of order-2: one in the join, one for a late answer", keys)
		}
	})
}

// The cancellation is stored, but notifying the callback link and the caller fails, as if the process had crashed in between.
func TestCanceller_AnInterruptedCancellationStillReachesLinkAndCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, table := LateWorld(t)
		defer w.Stop()
		answer := w.Ask(NewEvent("order-1"))
		w.Sleep(time.Minute)
		w.Blobs.SetPlan(func(op faultstore.Op, name string) error {
			if op == faultstore.Put && !strings.Contains(name, "notice") {
				return claimcheck.ErrUnavailable
			}
			return nil
		})
		if _, err := w.Dispatcher.Cancel(t.Context(), channel.RunChoice{ID: "order-1"}); err == nil || len(w.Dispatcher.Cancellations()) != 1 {
			t.Fatalf("got %v, want a cancellation that nobody was told of", err)
		}
		w.Stop()
		w.Blobs.SetPlan(nil)
		w.Start(func(c *channel.Config) { c.Claims = w.Claims })
		w.Apply(table...)
		if got := answer(); got != "s1 cancelled" {
			t.Errorf("the caller has %q", got)
		}
		if state := w.Open(w.Links("http://s1")[0]).State; state != channel.LinkCancelled {
			t.Errorf("the link is %q", state)
		}
		if keys := w.Dispatcher.Joins(EveryStep)[0].Keys; keys != 0 {
			t.Errorf("%d keys still wait", keys)
		}
	})
}

func TestCanceller_RefusesAnAmbiguousID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://s0", Accept)
		w.Apply(PausedStep(true)...)
		w.Publish("c0", NewEvent("1"))
		w.Publish("c0", NewEvent("1"))
		var several *channel.SeveralRunsError
		if _, err := w.Dispatcher.Cancel(t.Context(), channel.RunChoice{ID: "1"}); !errors.As(err, &several) || len(several.Runs) != 2 {
			t.Fatalf("got %v, want both runs", err)
		}
		for _, c := range []channel.RunChoice{{ID: "2"}, {Namespace: "other", Entry: several.Runs[0].Run.Entry}} {
			if _, err := w.Dispatcher.Cancel(t.Context(), c); !errors.Is(err, channel.ErrNoRun) {
				t.Errorf("%+v: got %v, want no run", c, err)
			}
		}
		if _, err := w.Dispatcher.Cancel(t.Context(), channel.RunChoice{Entry: several.Runs[0].Run.Entry}); err != nil {
			t.Fatal(err)
		}
		w.Apply(PausedStep(false)...)
		w.WantAt("http://s0", "1[]")
	})
}

func TestCanceller_ADeadLetterOfACancelledRunIsNotRedriven(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://s0", FreshReply("renamed"))
		w.Step("http://s1", Status(400, "no"))
		w.Apply(Sequence(2, channel.Always, nil)...)
		w.Publish("c0", NewEvent("order-1"))
		w.WantRuns(channel.RunChoice{}, "order-1 s1 dead-letter")
		w.CancelRun("order-1")
		if p := w.Redrive(channel.LetterChoice{}, 0); p.Failed != 1 || w.AllLetters()[0].RunID != "order-1" {
			t.Errorf("the redrive says %+v of %+v", p, w.AllLetters())
		}
	})
}

func TestCanceller_OldRecordsWaitAtTheStartUntilTheCancellationsAreKnown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://s0", Accept)
		w.Apply(PausedStep(true)...)
		w.Publish("c0", NewEvent("cancelled"))
		w.Publish("c0", NewEvent("old"))
		w.CancelRun("cancelled")
		w.Blobs.Down(claimcheck.ErrUnavailable)
		w.Restart(PausedStep(false))
		w.Publish("c0", NewEvent("new"))
		w.Sleep(30 * time.Second)
		w.WantCalls("http://s0", 1)
		w.Blobs.SetPlan(nil)
		w.WantAt("http://s0", "new[]", "old[]")
	})
}

func TestCanceller_AnOldCancellationStaysWhileItsRunHasARecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Apply(PausedStep(true)...)
		w.Publish("c0", NewEvent("1"))
		mark := w.CancelRun("1")
		mark.Time = mark.Time.Add(-channel.KeepCancellations)
		old, err := json.Marshal(mark)
		stored := func() map[string][]byte {
			all, _ := w.Checkroom.Notices(t.Context(), func(string) bool { return false })
			return all
		}
		for name := range stored() {
			err = errors.Join(err, w.Checkroom.PutNotice(t.Context(), name, old))
		}
		if err != nil {
			t.Fatal(err)
		}
		w.Restart(PausedStep(true))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go w.Dispatcher.WatchCancellations(ctx)
		for want, paused := range []bool{true, false} {
			w.Apply(PausedStep(paused)...)
			w.Sleep(3*time.Hour + time.Minute)
			if known := len(w.Dispatcher.Cancellations()); known != 1-want || len(stored()) != known {
				t.Errorf("paused %v: %d cancellations are known, and %d stored", paused, known, len(stored()))
			}
		}
		w.WantCalls("http://s0", 0)
	})
}

func TestCanceller_UnblocksTheKeyOfACancelledEvent(t *testing.T) {
	for name, cancel := range map[string]func(*PayloadWorld, []*channel.Channel){
		"here": func(w *PayloadWorld, _ []*channel.Channel) { w.CancelRun("stuck") },
		"after a start": func(w *PayloadWorld, table []*channel.Channel) {
			w.Restart(table)
			w.Sleep(time.Minute)
			w.CancelRun("stuck")
		},
		"at another dispatcher": func(w *PayloadWorld, table []*channel.Channel) {
			other := w.Beside(table)
			defer other.Close(w.World.T.Context())
			c, err := other.Cancel(w.World.T.Context(), channel.RunChoice{Namespace: "ns", ID: "stuck"})
			if err = errors.Join(err, w.Dispatcher.LearnCancellation(w.World.T.Context(), "ns", c.Entry)); err != nil {
				w.World.T.Fatal(err)
			}
		},
	} {
		for _, reason := range []string{"retry", "delay"} {
			Bubble(t, name+", "+reason, func(t *testing.T) {
				w := NewPayloadWorld(t)
				defer w.Stop()
				table := Sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Policy = egress.Policy{Retry: 3, Delay: 4 * time.Hour} })
				table[0].Ordered = true
				var done []string
				w.World.Step("http://s0", func(r *egress.Request) egress.Result {
					if strings.HasSuffix(r.Event.ID, "stuck") {
						return Status(500, "")(r)
					}
					w.Mu.Lock()
					defer w.Mu.Unlock()
					done = append(done, r.Event.ID)
					return Accept(r)
				})
				w.Apply(table...)
				stuck := Keyed("stuck", "a")
				if reason == "delay" {
					stuck = stuck.With(event.Attribute{Name: "deliverat", Value: time.Now().Add(4 * time.Hour).Format(time.RFC3339)})
				}
				for _, e := range []*event.Event{stuck, Keyed("also stuck", "b"), Keyed("a1", "a"), Keyed("b1", "b"), Keyed("a2", "a")} {
					w.Publish("c0", e)
				}
				w.Sleep(time.Minute)
				calls := len(w.Called("http://s0"))
				cancel(w, table)
				w.Sleep(time.Minute)
				w.WantCalls("http://s0", calls+2)
				w.Mu.Lock()
				got := slices.Clone(done)
				w.Mu.Unlock()
				if left := w.Lag("c0", "u0"); !slices.Equal(got, []string{"a1", "a2"}) || left != 2 {
					t.Errorf("%q are delivered and %d wait, want those of the key a, and the two of b", got, left)
				}
			})
		}
	}
}
