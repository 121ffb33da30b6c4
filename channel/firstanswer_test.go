package channel_test

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
)

// promising is a step that says 202 with the values of Sidestep-Answer-Within, -Choices and -Text.
func promising(fields ...string) func(*egress.Request) egress.Result {
	return func(*egress.Request) egress.Result { return egress.Result{Status: 202, Fields: fields} }
}

// beside starts a second process on the same logs and payload store.
func (w *payloadWorld) beside(table []*channel.Channel) *channel.Dispatcher {
	return w.besideOn(w.world.store.Connect(), table)
}

func (w *payloadWorld) besideOn(b backend.Backend, table []*channel.Channel) *channel.Dispatcher {
	t := w.world.t
	d, err := channel.New(channel.Config{Backend: b, Sender: w.world, Key: w.d.Key, Claims: w.claims})
	if err == nil {
		_, err = d.Apply(&channel.Table{Channels: table})
	}
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func TestOfAnswersAtTheSameTimeOnlyTheOneThatGoesOnIsToldSo(t *testing.T) {
	for _, when := range []string{"in the wait", "before the 202", "while nobody leads"} {
		bubble(t, when, func(t *testing.T) {
			const events, clicks = 10, 6
			w, table := lateWorld(t)
			defer w.stop()
			if when == "before the 202" {
				w.world.step("http://s1", after(2*time.Minute, accept))
			}
			for i := range events {
				w.publish("c0", ev(fmt.Sprint(i)))
			}
			links, now := w.links("http://s1"), table
			if when == "while nobody leads" {
				now = pausing(table, "u1")
				w.apply(now...)
			}
			both := []*channel.Dispatcher{w.d, w.beside(now)}
			defer func() { _ = both[1].Close(t.Context()) }()
			var counted sync.Map
			var all sync.WaitGroup
			for i := range events * clicks {
				l, e := w.open(links[i/clicks]), ev(fmt.Sprint(i/clicks, ".", i%clicks))
				e.Data, e.Payload = nil, w.payload("ns/c1", randomBytes(byte(i), 2*threshold))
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
			w.step("http://s2", keeping(new([][]byte)))
			w.apply(table...)
			w.sleep(5 * time.Minute)
			went := w.called("http://s2")
			for _, c := range went {
				if _, told := counted.LoadAndDelete(c.event.ID); !told {
					t.Errorf("answer %s has gone on, and was told that another was first", c.event.ID)
				}
			}
			for id := range counted.Range {
				t.Errorf("answer %s was told that it counts, and has not gone on", id)
			}
			if len(went) != events {
				t.Errorf("%d of %d events have gone on", len(went), events)
			}
			w.wantLetters()
			w.wantObjects(0, "in the end")
		})
	}
}

func TestAnAnswerAtTheEndOfItsWaitIsToldTheTruth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := lateWorld(t)
		defer w.stop()
		w.step("http://s1", promising("90s"))
		const events = 21
		for i := range events {
			w.publish("c0", ev(fmt.Sprint(i)))
		}
		errs := make([]error, events)
		var all sync.WaitGroup
		for i, link := range w.links("http://s1") {
			l := w.open(link)
			all.Go(func() {
				time.Sleep(30*time.Second + time.Duration(i-events/2)*50*time.Millisecond)
				errs[i] = w.d.TryAnswer(t.Context(), l, ev(fmt.Sprint("late ", i)))
			})
		}
		all.Wait()
		w.sleep(time.Minute)
		counted := 0
		for _, err := range errs {
			if err == nil {
				counted++
			}
		}
		if went, dead := len(w.called("http://s2")), len(w.allLetters()); went != counted || dead != events-counted || went == 0 || dead == 0 {
			t.Errorf("%d answers were told that they count; %d have gone on, and %d events are dead letters", counted, went, dead)
		}
	})
}

func TestALinkPromisesNothingWithoutThePayloadStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := lateWorld(t)
		defer w.stop()
		w.publish("c0", ev("1"))
		w.sleep(time.Minute)
		w.publish("c0", ev("2"))
		links := w.links("http://s1")
		w.vault.Down(claimcheck.ErrUnavailable)
		for _, link := range links {
			if _, err := w.tryOpen(link); !errors.Is(err, channel.ErrLinkUnknown) {
				t.Errorf("while the store is away: %v", err)
			}
		}
		w.vault.SetPlan(func(op faultstore.Op, _ string) error {
			if op == faultstore.Put {
				return claimcheck.ErrFull
			}
			return nil
		})
		first := w.d.TryAnswer(t.Context(), w.open(links[0]), ev("first"))
		w.sleep(5 * time.Minute)
		if second := w.d.TryAnswer(t.Context(), w.open(links[0]), ev("second")); second == nil {
			t.Errorf("while the store is full, the first answer gets %v, and the second one %v", first, second)
		}
		w.vault.SetPlan(nil)
		w.sleep(time.Minute)
		if err := w.d.TryAnswer(t.Context(), w.open(links[1]), ev("other")); err != nil {
			t.Error(err)
		}
		w.wantAt("http://s2", "first[]", "other[]")
	})
}

func TestNamedChoicesHoldForAnAnswerThatComesBeforeThe202(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := lateWorld(t)
		defer w.stop()
		w.world.step("http://s1", func(r *egress.Request) egress.Result {
			link := r.Event.Get(channel.LinkAttribute)
			if answer := w.open(link).Choice(r.Event.ID); r.Event.ID == "event" {
				w.answer(link, ev("forged"))
			} else {
				w.answer(link, answer)
			}
			return promising("", "yes, no")(r)
		})
		for _, id := range []string{"event", "maybe", "no"} {
			w.publish("c0", ev(id))
			w.sleep(time.Minute)
		}
		w.wantAt("http://s2", "no[{answer no}]")
		const refused = "unusable reply: it is none of the choices yes,no"
		w.wantLetters(refused, refused)
	})
}

func TestTermsThatCannotBeReadAreSaid(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		w := newPayloadWorld(t, func(c *channel.Config) { c.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
		w.step("http://w", promising("soon"))
		w.apply(lettered("w")...)
		w.publish("c0", ev("1"))
		w.publish("c0", ev("2"))
		w.sleep(time.Minute)
		w.step("http://w", promising("", "yes; no"))
		w.publish("c0", ev("3"))
		if link := w.links("http://w")[2]; w.open(link).State != channel.LinkOver {
			t.Error("a link whose choices cannot be read is open")
		}
		if l := w.allLetters(); len(l) != 1 || !strings.Contains(l[0].Reason, "Sidestep-Answer-Choices: want commas") {
			t.Errorf("the dead letters are %+v", l)
		}
		w.stop()
		if n := strings.Count(log.String(), "Sidestep-Answer-Within cannot be read"); n != 1 {
			t.Errorf("the log says it %d times:\n%s", n, &log)
		}
	})
}

func TestAReportedFailureIsADeadLetterAndItsRedriveANewRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := lateWorld(t)
		defer w.stop()
		answer := w.ask(ev("1"))
		if err := w.d.ReportFailure(t.Context(), w.open(w.links("http://s1")[0]), "out of paper"); err != nil {
			t.Fatal(err)
		}
		if got := answer(); got != "s1 it has reported failure: out of paper" {
			t.Errorf("the caller has %q", got)
		}
		w.redriveAll()
		links, calls := w.links("http://s1"), w.called("http://s1")
		if links[0] == links[1] || flow.RunOf(calls[0].event).Key() == flow.RunOf(calls[1].event).Key() {
			t.Error("the redrive has the same link or key")
		}
		w.answer(links[1], ev("late"))
		w.wantAt("http://s2", "late[]")
	})
}

func TestAWaitThatWasGivenTimeLastsThroughARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := lateWorld(t)
		defer func() { w.stop() }()
		w.publish("c0", ev("1"))
		w.publish("c0", ev("2"))
		links := w.links("http://s1")
		w.sleep(19 * time.Minute)
		want := time.Now().Add(30 * time.Minute) // the step's limit
		for _, link := range links {
			if until, err := w.d.GiveTime(t.Context(), w.open(link), time.Hour); err != nil || !until.Equal(want) {
				t.Fatalf("got %v, %v; want %v", until, err, want)
			}
		}
		w.sleep(15 * time.Minute)
		w.restartWith(formerKey, c)
		if waits, err := w.d.Joins(everyStep)[0].Waits(t.Context(), channel.WaitChoice{}); err != nil || len(waits) != 2 || !waits[0].First.Deadline.Equal(want) {
			t.Errorf("the waits are %+v: %v", waits, err)
		}
		w.answer(links[0], ev("late"))
		w.wantAt("http://s2", "late[]")
		w.wantLetters()
		w.sleep(13 * time.Minute)
		w.wantLetters("no answer within 50m0s")
	})
}

func TestWaitingPartsAreCountedWithoutALeader(t *testing.T) {
	joinTest(t, func(w *world) {
		w.apply(joiningTrigger(join.Spec{Within: time.Hour})...)
		for i, typ := range []string{"paid", "paid", "paid", "packed"} {
			w.publish("broker", ofOrder(fmt.Sprint(i), typ, fmt.Sprint(i%3)))
			time.Sleep(time.Second)
		}
		w.apply()
		if n, err := channel.WaitingParts(w.t.Context(), w.backend, channel.Group{Log: "ns/ship", UID: "ship"}); n != 2 || err != nil {
			w.t.Errorf("%d parts wait: %v", n, err)
		}
	})
}

func TestADeadLetterSaysThatItsJoinHasHeardOfIt(t *testing.T) {
	joinTest(t, func(w *world) {
		w.step("http://b1", status(400, "no"))
		w.step("http://reply", status(400, "no"))
		w.apply(joining(2, &join.Spec{Within: time.Hour})...)
		w.publish("p", ev("1"))
		time.Sleep(time.Minute)
		if l := w.allLetters(); len(l) != 2 || l[0].InJoin || !l[1].InJoin {
			w.t.Errorf("want the joined event, and the branch's event in its join; got %+v", l)
		}
	})
}
