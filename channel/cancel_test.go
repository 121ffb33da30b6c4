package channel_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
)

// wantRuns checks the stored runs of a choice, each as "id step reason missing".
func (w *payloadWorld) wantRuns(c channel.RunChoice, want ...string) {
	w.world.t.Helper()
	w.sleep(time.Second)
	all, err := w.d.Runs(w.world.t.Context(), c)
	var got []string
	for _, r := range all {
		got = append(got, strings.TrimSpace(fmt.Sprint(r.Run.ID, " ", r.For.StepName(), " ", r.Waits, " ", strings.Join(r.Missing, ","))))
	}
	if err != nil || !slices.Equal(got, want) {
		w.world.t.Fatalf("the runs are %q, %v; want %q", got, err, want)
	}
}

func (w *payloadWorld) cancelRun(id string) channel.Cancellation {
	w.world.t.Helper()
	c, err := w.d.Cancel(w.world.t.Context(), channel.RunChoice{Namespace: "ns", ID: id})
	if err != nil {
		w.world.t.Fatal(err)
	}
	return c
}

// startAnew stops the dispatcher, and starts another one with a table.
func (w *payloadWorld) startAnew(table []*channel.Channel) {
	w.stop()
	time.Sleep(time.Second)
	w.start(func(c *channel.Config) { c.Claims = w.claims })
	w.apply(table...)
}

func (w *payloadWorld) wantCalls(url string, n int) {
	w.world.t.Helper()
	if got := len(w.called(url)); got != n {
		w.world.t.Errorf("%s was called %d times, want %d", url, got, n)
	}
}

func TestARunIsFoundAndCancelledByItsSendersIDWhereverItWaits(t *testing.T) {
	for reason, edit := range map[string]func(*payloadWorld, *channel.Subscription){
		"retry": func(w *payloadWorld, s *channel.Subscription) {
			s.Policy = egress.Policy{Retry: 3, Delay: 20 * time.Minute}
			w.step("http://s1", status(500, ""))
		},
		"delay": func(w *payloadWorld, _ *channel.Subscription) {
			w.step("http://s0", anew("renamed", event.Attribute{Name: "deliverat", Value: time.Now().Add(20 * time.Minute).Format(time.RFC3339)}))
		},
		"pause":  func(_ *payloadWorld, s *channel.Subscription) { s.Paused = true },
		"answer": func(_ *payloadWorld, s *channel.Subscription) { s.AnswersWithin = 20 * time.Minute },
	} {
		bubble(t, reason, func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			table := func() []*channel.Channel { return asSequence("flow", sequence(3, channel.Always, nil)) }
			w.step("http://s0", anew("renamed"))
			w.step("http://s1", accept)
			first := table()
			edit(w, first[1].Subscriptions[0])
			w.apply(first...)
			answer := w.ask(ev("order-1"))
			w.sleep(time.Minute)
			w.publish("c0", ev("order-2"))
			w.sleep(time.Minute)
			w.startAnew(first)
			w.wantRuns(channel.RunChoice{ID: "order-1"}, "order-1 s1 "+reason)
			w.wantRuns(channel.RunChoice{ID: "renamed"}, "order-1 s1 "+reason, "order-2 s1 "+reason)
			w.wantRuns(channel.RunChoice{ID: "order-1", Source: "another"})

			mark := w.cancelRun("order-1")
			w.wantRuns(channel.RunChoice{}, "order-2 s1 "+reason)
			if got := answer(); got != "s1 cancelled" {
				t.Errorf("the caller has %q", got)
			}
			w.step("http://s1", anew("approved"))
			w.step("http://s2", accept)
			if reason == "answer" {
				links := w.links("http://s1")
				if state := w.open(links[0]).State; state != channel.LinkCancelled {
					t.Errorf("the link is %q", state)
				}
				w.answer(links[1], ev("approved"))
			}
			resumed := table()
			resumed[1].Subscriptions[0].Policy = first[1].Subscriptions[0].Policy
			w.startAnew(resumed)
			w.sleep(time.Hour)
			w.wantCalls("http://s2", 1)
			w.wantLetters()
			if again := w.cancelRun("order-1"); !again.Time.Equal(mark.Time) || w.lag("c1", "u1") != 0 {
				t.Errorf("cancelled at %v and at %v, with %d records left", mark.Time, again.Time, w.lag("c1", "u1"))
			}
		})
	}
}

func TestTheAnswerOfACallUnderWayGoesNowhereOnceItsRunIsCancelled(t *testing.T) {
	for _, slow := range []string{"s0", "s3", "s2"} { // in the outer flow, in the inner one, and the last step
		bubble(t, slow, func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			table := nested(w, channel.Always)
			w.world.step("http://"+slow, after(10*time.Second, anew("late")))
			w.apply(table...)
			answer := w.ask(ev("order-1"))
			w.sleep(time.Second)
			w.cancelRun("order-1")
			w.mu.Lock()
			before := len(w.calls)
			w.mu.Unlock()
			if got := answer(); !strings.HasSuffix(got, " cancelled") || len(w.calls) != before {
				t.Errorf("the caller has %q, and %d more steps were called", got, len(w.calls)-before)
			}
			w.wantRuns(channel.RunChoice{})
		})
	}
}

func TestCancellingEndsAllBranchesAndTheirJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://b0", answerAs("b0"))
		w.step("http://b1", answerAs("b1"))
		w.step("http://b2", status(500, ""))
		table := joining(3, &join.Spec{Within: 30 * time.Minute, Continue: true})
		table[3].Subscriptions[0].Policy = egress.Policy{Retry: 3, Delay: 10 * time.Minute}
		w.apply(table...)
		w.publish("p", ev("order-1"))
		w.sleep(time.Minute)
		w.wantRuns(channel.RunChoice{ID: "order-1"}, "order-1 b0 join b2", "order-1 b2 retry")
		if got := w.status("p-0").Unjoined; got != 1 {
			t.Errorf("%d runs count as waiting in the join", got)
		}
		w.cancelRun("order-1")
		if got := w.d.Joins(everyStep)[0].Keys; got != 0 {
			t.Errorf("%d keys still wait", got)
		}
		w.wantJoined(time.Hour)
		w.wantCalls("http://b2", 1)
		w.wantLetters()
	})
}

func TestThePartsOfOtherRunsWaitOnAtATrigger(t *testing.T) {
	for name, led := range map[string]bool{"at its leader": true, "while nobody leads": false} {
		bubble(t, name, func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			w.step("http://reply", accept)
			table := func(paused bool) []*channel.Channel {
				c := joiningTrigger(join.Spec{Within: 30 * time.Minute})
				c[1].Subscriptions[0].Paused = paused
				return c
			}
			w.apply(table(false)...)
			w.publish("broker", ofOrder("paid-1", "paid", "7"))
			w.wantRuns(channel.RunChoice{}, "paid-1 reply join packed")
			w.apply(table(!led)...)
			w.sleep(time.Minute)
			w.cancelRun("paid-1")
			w.apply(table(false)...)
			w.sleep(time.Minute)
			w.publish("broker", ofOrder("packed-1", "packed", "7"))
			w.wantJoined(time.Minute)
			w.wantRuns(channel.RunChoice{}, "packed-1 reply join paid")
			w.publish("broker", ofOrder("paid-2", "paid", "7"))
			w.wantJoined(time.Hour, "7 paid-2 packed-1")
			w.wantLetters()
		})
	}
}

func TestWaitsThatWereCancelledWithoutALeaderEndWhenOneComes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://b0", answerAs("b0"))
		w.step("http://b1", accept)
		table := func(paused bool) []*channel.Channel {
			all := joining(2, &join.Spec{Within: time.Hour})
			all[2].Subscriptions[0].AnswersWithin = time.Hour
			for _, c := range all {
				for _, s := range c.Subscriptions {
					s.Paused = paused
				}
			}
			return all
		}
		w.apply(table(false)...)
		w.publish("p", ev("order-1"))
		w.publish("p", ev("order-2"))
		w.sleep(time.Minute)
		w.apply(table(true)...)
		w.sleep(time.Minute)
		w.cancelRun("order-1")
		w.apply(table(false)...)
		w.sleep(10 * time.Second)
		var keys []int
		for _, j := range w.d.Joins(everyStep) {
			keys = append(keys, j.Keys)
		}
		if !slices.Equal(keys, []int{1, 1}) {
			t.Errorf("%v keys wait, want those of order-2: one in the join, one for a late answer", keys)
		}
	})
}

// A process that dies between the mark and the notes leaves the same behind.
func TestTheLinkAndTheCallerHearOfACancellationThatWasCutShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, table := lateWorld(t)
		defer w.stop()
		answer := w.ask(ev("order-1"))
		w.sleep(time.Minute)
		w.vault.SetPlan(func(op faultstore.Op, name string) error {
			if op == faultstore.Put && !strings.Contains(name, "notice") {
				return claimcheck.ErrUnavailable
			}
			return nil
		})
		if _, err := w.d.Cancel(t.Context(), channel.RunChoice{ID: "order-1"}); err == nil || len(w.d.Cancellations()) != 1 {
			t.Fatalf("got %v, want a cancellation that nobody was told of", err)
		}
		w.stop()
		w.vault.SetPlan(nil)
		w.start(func(c *channel.Config) { c.Claims = w.claims })
		w.apply(table...)
		if got := answer(); got != "s1 cancelled" {
			t.Errorf("the caller has %q", got)
		}
		if state := w.open(w.links("http://s1")[0]).State; state != channel.LinkCancelled {
			t.Errorf("the link is %q", state)
		}
		if keys := w.d.Joins(everyStep)[0].Keys; keys != 0 {
			t.Errorf("%d keys still wait", keys)
		}
	})
}

func pausedStep(paused bool) []*channel.Channel {
	return sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Paused = paused })
}

func TestAnIDOfSeveralRunsCancelsNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://s0", accept)
		w.apply(pausedStep(true)...)
		w.publish("c0", ev("1"))
		w.publish("c0", ev("1"))
		var several *channel.SeveralRunsError
		if _, err := w.d.Cancel(t.Context(), channel.RunChoice{ID: "1"}); !errors.As(err, &several) || len(several.Runs) != 2 {
			t.Fatalf("got %v, want both runs", err)
		}
		for _, c := range []channel.RunChoice{{ID: "2"}, {Namespace: "other", Entry: several.Runs[0].Run.Entry}} {
			if _, err := w.d.Cancel(t.Context(), c); !errors.Is(err, channel.ErrNoRun) {
				t.Errorf("%+v: got %v, want no run", c, err)
			}
		}
		if _, err := w.d.Cancel(t.Context(), channel.RunChoice{Entry: several.Runs[0].Run.Entry}); err != nil {
			t.Fatal(err)
		}
		w.apply(pausedStep(false)...)
		w.wantAt("http://s0", "1[]")
	})
}

func TestRunsAreListedInPages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := lateWorld(t)
		defer w.stop()
		var want, got []string
		for i := range 7 {
			if want = append(want, fmt.Sprint(i)); i == 4 {
				w.step("http://s1", status(400, "no"))
			}
			w.publish("c0", ev(want[i]))
			w.sleep(time.Second)
		}
		for c := (channel.RunChoice{Limit: 2}); ; {
			page, err := w.d.Runs(t.Context(), c)
			if err != nil || len(got) > len(want) {
				t.Fatal(got, err)
			}
			if len(page) == 0 {
				break
			}
			for _, r := range page {
				got, c.After = append(got, r.Run.ID), r.Cursor
			}
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			t.Errorf("the pages have %q, want %q", got, want)
		}
		if _, err := w.d.Runs(t.Context(), channel.RunChoice{After: "x"}); !errors.Is(err, channel.ErrRunCursor) {
			t.Errorf("with a wrong cursor: %v", err)
		}
	})
}

func TestADeadLetterOfACancelledRunIsNotRedriven(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://s0", anew("renamed"))
		w.step("http://s1", status(400, "no"))
		w.apply(sequence(2, channel.Always, nil)...)
		w.publish("c0", ev("order-1"))
		w.wantRuns(channel.RunChoice{}, "order-1 s1 dead-letter")
		w.cancelRun("order-1")
		if p := w.redrive(channel.LetterChoice{}, 0); p.Failed != 1 || w.allLetters()[0].RunID != "order-1" {
			t.Errorf("the redrive says %+v of %+v", p, w.allLetters())
		}
	})
}

func TestOldRecordsWaitAtTheStartUntilTheCancellationsAreKnown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://s0", accept)
		w.apply(pausedStep(true)...)
		w.publish("c0", ev("cancelled"))
		w.publish("c0", ev("old"))
		w.cancelRun("cancelled")
		w.vault.Down(claimcheck.ErrUnavailable)
		w.startAnew(pausedStep(false))
		w.publish("c0", ev("new"))
		w.sleep(30 * time.Second)
		w.wantCalls("http://s0", 1)
		w.vault.SetPlan(nil)
		w.wantAt("http://s0", "new[]", "old[]")
	})
}

func TestAnOldCancellationStaysWhileItsRunHasARecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.apply(pausedStep(true)...)
		w.publish("c0", ev("1"))
		mark := w.cancelRun("1")
		mark.Time = mark.Time.Add(-channel.KeepCancellations)
		old, err := json.Marshal(mark)
		stored := func() map[string][]byte {
			all, _ := w.room.Notices(t.Context(), func(string) bool { return false })
			return all
		}
		for name := range stored() {
			err = errors.Join(err, w.room.PutNotice(t.Context(), name, old))
		}
		if err != nil {
			t.Fatal(err)
		}
		w.startAnew(pausedStep(true))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go w.d.WatchCancellations(ctx)
		for want, paused := range []bool{true, false} {
			w.apply(pausedStep(paused)...)
			w.sleep(3*time.Hour + time.Minute)
			if known := len(w.d.Cancellations()); known != 1-want || len(stored()) != known {
				t.Errorf("paused %v: %d cancellations are known, and %d stored", paused, known, len(stored()))
			}
		}
		w.wantCalls("http://s0", 0)
	})
}

func TestACancelledEventHoldsUpItsKeyNoLonger(t *testing.T) {
	for name, cancel := range map[string]func(*payloadWorld, []*channel.Channel){
		"here": func(w *payloadWorld, _ []*channel.Channel) { w.cancelRun("stuck") },
		"after a start": func(w *payloadWorld, table []*channel.Channel) {
			w.startAnew(table)
			w.sleep(time.Minute)
			w.cancelRun("stuck")
		},
		"at another dispatcher": func(w *payloadWorld, table []*channel.Channel) {
			other := w.beside(table)
			defer other.Close(w.world.t.Context())
			c, err := other.Cancel(w.world.t.Context(), channel.RunChoice{Namespace: "ns", ID: "stuck"})
			if err = errors.Join(err, w.d.LearnCancellation(w.world.t.Context(), "ns", c.Entry)); err != nil {
				w.world.t.Fatal(err)
			}
		},
	} {
		for _, reason := range []string{"retry", "delay"} {
			bubble(t, name+", "+reason, func(t *testing.T) {
				w := newPayloadWorld(t)
				defer w.stop()
				table := sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Policy = egress.Policy{Retry: 3, Delay: 4 * time.Hour} })
				table[0].Ordered = true
				var done []string
				w.world.step("http://s0", func(r *egress.Request) egress.Result {
					if strings.HasSuffix(r.Event.ID, "stuck") {
						return status(500, "")(r)
					}
					w.mu.Lock()
					defer w.mu.Unlock()
					done = append(done, r.Event.ID)
					return accept(r)
				})
				w.apply(table...)
				stuck := keyed("stuck", "a")
				if reason == "delay" {
					stuck = stuck.With(event.Attribute{Name: "deliverat", Value: time.Now().Add(4 * time.Hour).Format(time.RFC3339)})
				}
				for _, e := range []*event.Event{stuck, keyed("also stuck", "b"), keyed("a1", "a"), keyed("b1", "b"), keyed("a2", "a")} {
					w.publish("c0", e)
				}
				w.sleep(time.Minute)
				calls := len(w.called("http://s0"))
				cancel(w, table)
				w.sleep(time.Minute)
				w.wantCalls("http://s0", calls+2)
				w.mu.Lock()
				got := slices.Clone(done)
				w.mu.Unlock()
				if left := w.lag("c0", "u0"); !slices.Equal(got, []string{"a1", "a2"}) || left != 2 {
					t.Errorf("%q are delivered and %d wait, want those of the key a, and the two of b", got, left)
				}
			})
		}
	}
}
