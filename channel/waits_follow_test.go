package channel_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// shortened returns the table of a flow that was edited from one list of letters to a shorter one, while its last
// channels drain.
func shortened(from, to string) []*channel.Channel {
	table := lettered(to)
	for _, c := range lettered(from)[len(to):len(from)] {
		c.Draining = true
		table = append(table, c)
	}
	return table
}

func (w *payloadWorld) tryOpen(link string) (*channel.Link, error) {
	return w.d.OpenLink(w.world.t.Context(), strings.TrimPrefix(link, linkBase))
}

func TestALinkOutlastsTheRemovalOfItsPositionInTheFlow(t *testing.T) {
	for _, answered := range []bool{true, false} {
		bubble(t, fmt.Sprint("answered: ", answered), func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			for _, url := range []string{"http://a", "http://b", "http://c"} {
				w.step(url, passOn(0))
			}
			var got [][]byte
			w.step("http://w", accept)
			w.step("http://z", keeping(&got))
			w.apply(lettered("abcwz")...)
			data := randomBytes(1, 10*threshold)
			e := ev("1")
			e.Data, e.Payload = nil, w.payload("ns/c3", data)
			w.publish("c3", e)
			link := w.links("http://w")[0]
			for _, edit := range [][2]string{{"abcwz", "abw"}, {"abw", "wz"}} {
				w.apply(shortened(edit[0], edit[1])...)
				w.sleep(30 * time.Second)
				w.apply(lettered(edit[1])...)
			}
			if !answered {
				w.sleep(8*time.Minute + 10*time.Second)
				w.wantLetters("no answer within 10m0s")
				return
			}
			if l := w.open(link); l.Step != "w" || l.State != channel.LinkOpen {
				t.Fatalf("the link is %q, at %s", l.State, l.Step)
			}
			w.answer(link, w.open(link).Choice("yes"))
			w.sleep(time.Hour)
			if state := w.open(link).State; state != channel.LinkAnswered {
				t.Errorf("after its answer the link is %q", state)
			}
			wantData(t, got, data)
			w.wantLetters()
			w.wantObjects(0, "in the end")
		})
	}
}

func TestALinkNamesItsOwnStepAfterAnEdit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://w", accept)
		w.apply(lettered("wz")...)
		w.publish("c0", ev("1"))
		link := w.links("http://w")[0]
		w.apply(lettered("xwz")...)
		if l := w.open(link); l.Step != "w" {
			t.Errorf("the link is said to be of %s", l.Step)
		}
		w.apply(lettered("z")...)
		if l := w.open(link); l.Step != "w" || l.State != channel.LinkOpen {
			t.Errorf("the link of the removed step is said to be of %s, and %q", l.Step, l.State)
		}
	})
}

func TestAnAnswerCountsThatIsReadAfterItsStepWasRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://w", accept)
		w.step("http://z", accept)
		w.apply(lettered("wz")...)
		w.publish("c0", ev("1"))
		link := w.links("http://w")[0]
		w.apply(pausing(lettered("wz"), "u0")...)
		w.answer(link, ev("first"))
		w.apply(lettered("z")...)
		w.wantAt("http://z", "first[]")
		w.wantLetters()
	})
}

// On a cluster a flow that is applied again has new UIDs, and the controller moves its records to them.
func TestLinksAndWaitsReturnWithAFlowThatWasDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://w", accept)
		w.step("http://z", accept)
		w.apply(lettered("wz")...)
		w.publish("c0", ev("answered"))
		w.sleep(time.Second)
		w.publish("c0", ev("forgotten"))
		link := w.links("http://w")[0]
		held := lettered("w")[0]
		held.Name, held.Subscriptions[0].Paused = "held", true
		w.apply(held)
		move := func(m records.Move) {
			if err := m.Run(t.Context(), w.backend); err != nil {
				t.Fatal(err)
			}
		}
		move(records.Move{From: records.Group{Log: "ns/c0", Name: "u0"}, To: records.Group{Log: "ns/held", Name: "u0"}})
		if err := w.backend.DeleteGroup(t.Context(), "ns/c0", "u0"); err != nil {
			t.Fatal(err)
		}
		if _, err := w.tryOpen(link); err == nil || errors.Is(err, channel.ErrLinkGone) {
			t.Errorf("while the flow is away its link gives %v", err)
		}
		again := lettered("wz")
		again[0].Subscriptions[0].UID = "new"
		w.apply(again...)
		w.publish("c0", ev("new")) // so that the journal is open before the parts return
		w.sleep(10 * time.Second)
		move(records.Move{From: records.Group{Log: "ns/held", Name: "u0"}, To: records.Group{Log: "ns/c0", Name: "new"}, Purpose: channel.HeldPurpose})
		w.sleep(time.Minute)
		if j := w.d.Joins(everyStep); len(j) != 1 || j[0].Keys != 3 {
			t.Errorf("want three waits, got %+v", j)
		}
		w.answer(link, ev("late"))
		w.wantAt("http://z", "late[]")
	})
}

func TestWaitingPartsFollowEditsOfTheirTriggersTypes(t *testing.T) {
	for name, c := range map[string]struct {
		edits   []string
		then    string
		want    string
		letters []string
	}{
		"reordered":       {[]string{"c b a"}, "c", "7 c b a", nil},
		"one added":       {[]string{"a d b c"}, "c d", "7 a d b c", nil},
		"missing removed": {[]string{"a b"}, "", "7 a b", nil},
		"arrived removed": {[]string{"a c"}, "c", "7 a c", []string{"the Trigger was edited, and no longer joins b"}},
		"undone":          {[]string{"c b a", "a b c", "c b a"}, "c", "7 c b a", nil},
	} {
		t.Run(name, func(t *testing.T) {
			joinTest(t, func(w *world) {
				edit := func(types string) {
					table := joiningTrigger(join.Spec{Within: time.Hour})
					table[1].Join.Types = strings.Fields(types)
					w.apply(table...)
					time.Sleep(2 * time.Second)
				}
				post := func(types string) {
					for typ := range strings.FieldsSeq(types) {
						w.publish("broker", ofOrder(typ, typ, "7"))
						time.Sleep(time.Second)
					}
				}
				edit("a b c")
				post("a b")
				for _, types := range c.edits {
					edit(types)
				}
				post(c.then)
				w.wantJoined(0, c.want)
				w.wantJoined(2*time.Hour, c.want)
				w.wantLetters(c.letters...)
			})
		})
	}
}

func TestAMissingBranchKeepsItsNameAfterAnEdit(t *testing.T) {
	for _, order := range []string{"b1 b0", "b2 b0 b1"} {
		t.Run(order, func(t *testing.T) {
			joinTest(t, func(w *world) {
				spec := &join.Spec{Within: time.Minute}
				w.step("http://b1", after(5*time.Minute, accept))
				w.apply(joining(2, spec)...)
				w.publish("p", ev("1"))
				time.Sleep(time.Second)
				edited := joining(len(strings.Fields(order)), spec)
				for i, name := range strings.Fields(order) {
					s := edited[1+i].Subscriptions[0]
					s.Step, s.Subscriber.URL = name, "http://"+name
				}
				w.apply(edited...)
				time.Sleep(10 * time.Minute)
				w.wantLetters("the join waited 1m0s in vain for b1")
			})
		})
	}
}

func TestAnEventThatOnlyLooksJoinedIsNotTakenForOne(t *testing.T) {
	forged := func(source string) *event.Event {
		e := ofOrder("forged", join.Type, "7").With(event.Attribute{Name: join.CompleteAttribute, Value: "true"})
		e.Source, e.Data = source, []byte(`{"parts":[]}`)
		return e
	}
	t.Run("at a branch", func(t *testing.T) {
		joinTest(t, func(w *world) {
			w.apply(joining(2, &join.Spec{Within: time.Hour})...)
			w.publish("p-0", forged("/ns/p"))
			w.wantJoined(time.Minute)
		})
	})
	t.Run("at a Trigger", func(t *testing.T) {
		joinTest(t, func(w *world) {
			table := joiningTrigger(join.Spec{Within: time.Hour})
			table[1].Join.Types[1] = join.Type
			table[1].Subscriptions[0].Policy = egress.Policy{Retry: 1, Delay: time.Minute}
			w.step("http://reply", status(503, "later"))
			w.apply(table...)
			w.publish("broker", forged("/ns/ship"))
			w.wantJoined(time.Minute)
			w.publish("broker", ofOrder("1", "paid", "7"))
			w.wantJoined(10*time.Minute, "7 1 forged", "7 1 forged") // the true one is known after its wait in a side log
			w.redriveAll()
			w.wantJoined(time.Second, "7 1 forged", "7 1 forged", "7 1 forged")
		})
	})
}

func TestThePayloadsOfPartsAreDeletedOnceTheyHaveGoneOn(t *testing.T) {
	large := func(w *payloadWorld, owner string, e *event.Event) *event.Event {
		e.Data, e.Payload = nil, w.payload(owner, randomBytes(e.ID[0], 10*threshold))
		return e
	}
	bubble(t, "a Trigger", func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://reply", keeping(new([][]byte)))
		w.apply(joiningTrigger(join.Spec{Within: time.Hour})...)
		w.publish("broker", large(w, "ns/broker", ofOrder("1", "paid", "7")))
		w.sleep(10 * time.Minute)
		w.wantObjects(1, "while the part waits")
		w.publish("broker", large(w, "ns/broker", ofOrder("2", "packed", "7")))
		w.sleep(discarded)
		w.wantObjects(0, "after the join")
	})
	for name, c := range map[string]struct {
		next func(*egress.Request) egress.Result
		left int
	}{"a late answer": {accept, 0}, "a late answer whose next step fails": {status(400, "no"), 1}} {
		bubble(t, name, func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			w.step("http://w", accept)
			w.step("http://z", c.next)
			w.apply(lettered("wz")...)
			w.publish("c0", large(w, "ns/c0", ev("1")))
			link := w.links("http://w")[0]
			w.answer(link, large(w, "ns/c0", ev("2")))
			w.answer(link, large(w, "ns/c0", ev("3")))
			w.sleep(2 * discarded)
			w.wantObjects(c.left, "after the answer")
		})
	}
}

func TestALinkNeverOpensAgain(t *testing.T) {
	for name, step := range map[string]func(*egress.Request) egress.Result{"answered": accept, "timed out": accept, "not used": anew("now")} {
		bubble(t, name, func(t *testing.T) {
			w, c := lateWorld(t, func(c []*channel.Channel) { c[1].Subscriptions[0].AnswersWithin = 2 * time.Minute })
			w.step("http://s1", step)
			w.publish("c0", ev("1"))
			link := w.links("http://s1")[0]
			if name == "answered" {
				w.answer(link, ev("late"))
			}
			w.sleep(2 * time.Minute)
			w.afterDays(3, c)
			defer w.stop()
			if state := w.open(link).State; state != channel.LinkOver {
				t.Errorf("the link is %q", state)
			}
		})
	}
}

// afterDays lets days pass without a process, whose ticks would take long, and sweeps the payload store.
func (w *payloadWorld) afterDays(days time.Duration, table []*channel.Channel) {
	w.stop()
	w.sleep(days * 24 * time.Hour)
	w.sweep(table...)
	w.start(func(c *channel.Config) { c.Claims = w.claims })
	w.apply(table...)
	w.sleep(time.Second)
}

func TestALocationIsTrueForAsLongAsItsRunLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := lateWorld(t, func(c []*channel.Channel) { c[1].Subscriptions[0].AnswersWithin = 7 * 24 * time.Hour })
		defer func() { w.stop() }()
		call := w.d.Calls().Expect(callers.Of("ns", "1"))
		answer := w.ask(ev("1"))
		call.Accepted(t.Context())
		call.Close()
		link := w.links("http://s1")[0]
		w.afterDays(3, c)
		if got := answer(); got != callers.ErrPending.Error() {
			t.Errorf("after three days the caller has %q", got)
		}
		w.answer(link, ev("late"))
		if got := answer(); got != "end" {
			t.Errorf("after the answer the caller has %q", got)
		}
		w.afterDays(2, c)
		if got := answer(); got != callers.ErrUnknown.Error() {
			t.Errorf("after the answer has expired the caller has %q", got)
		}
		for o := range w.vault.List(t.Context(), "") {
			if !strings.Contains(o.Name, "/joined-") { // the memo of the new process
				t.Errorf("%s is left", o.Name)
			}
		}
	})
}

func TestAnAnswerToAWaitOfAnotherKeyGoesOnOnceTheKeyIsBack(t *testing.T) {
	bubble(t, "a step", func(t *testing.T) {
		w, c := lateWorld(t)
		defer func() { w.stop() }()
		answer := w.ask(ev("1"))
		link := w.links("http://s1")[0]
		w.restartWith(otherKey, c)
		w.answer(link, ev("late"))
		w.sleep(time.Minute)
		w.wantLettersThatNameTheKey(1)
		w.restartWith(formerKey, c)
		w.redriveAll()
		w.wantAt("http://s2", "late[]")
		if got := answer(); got != "end" {
			t.Errorf("the caller has %q", got)
		}
	})
	bubble(t, "a branch", func(t *testing.T) {
		w := newPayloadWorld(t)
		defer func() { w.stop() }()
		c := joining(2, &join.Spec{Within: time.Hour})
		c[2].Subscriptions[0].AnswersWithin = time.Hour
		w.step("http://b0", answerAs("b0"))
		w.step("http://b1", accept)
		w.step("http://reply", accept)
		w.apply(c...)
		w.publish("p", ev("1"))
		link := w.links("http://b1")[0]
		w.restartWith(otherKey, c)
		w.answer(link, ev("late"))
		w.restartWith(formerKey, c)
		w.redriveAll()
		w.wantJoined(time.Minute, "1 b0:1 late")
	})
}

func TestWaitsAreNotCountedAsNoneBeforeTheirJournalIsRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := lateWorld(t)
		defer func() { w.stop() }()
		w.publish("c0", ev("1"))
		w.sleep(time.Minute)
		w.stop()
		w.start(func(c *channel.Config) { c.Claims = w.claims })
		w.sleep(time.Millisecond)
		w.apply(c...)
		j := w.d.Joins(everyStep)[0]
		if !j.Unknown {
			t.Errorf("right after the start: %+v", j)
		}
		if j.Refresh(t.Context()); j.Unknown || j.Keys != 1 {
			t.Errorf("when asked: %+v", j)
		}
	})
}

func TestWaitsAreListedAfterAChangeOfTheBackend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := swapbackend.New(swapbackend.Config{Home: func(string) string { return "a" }})
		defer all.Close(t.Context())
		table := joiningTrigger(join.Spec{Within: time.Hour})
		m := &movingDispatchers{T: t, swaps: []*swapbackend.Backend{all}, table: table}
		m.must(errors.Join(all.Add("a", membackend.New(membackend.Options{})), all.Add("b", membackend.New(membackend.Options{}))))
		w := newWorld(t, func(c *channel.Config) { c.Backend = all })
		defer w.stop()
		w.backend = all
		w.apply(table...)
		w.publish("broker", ofOrder("1", "paid", "7"))
		time.Sleep(5 * time.Minute)
		m.move("b")
		j := w.d.Joins(everyStep)[0]
		j.Refresh(t.Context())
		if waits, err := j.Waits(t.Context(), channel.WaitChoice{Limit: 10}); len(waits) != 1 || err != nil {
			t.Errorf("%d waits in %+v: %v", len(waits), j, err)
		}
	})
}
