package waits_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
)

func tryOpen(w *PayloadWorld, link string) (*channel.Link, error) {
	return w.Dispatcher.OpenLink(w.World.T.Context(), strings.TrimPrefix(link, LinkBase))
}

func TestWaits_ALinkOutlastsTheRemovalOfItsPositionInTheFlow(t *testing.T) {
	for _, answered := range []bool{true, false} {
		Bubble(t, fmt.Sprint("answered: ", answered), func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			for _, url := range []string{"http://a", "http://b", "http://c"} {
				w.Step(url, PassOn(0))
			}
			var got [][]byte
			w.Step("http://w", Accept)
			w.Step("http://z", Keeping(&got))
			w.Apply(Lettered("abcwz")...)
			data := RandomBytes(1, 10*Threshold)
			e := NewEvent("1")
			e.Data, e.Payload = nil, w.Payload("ns/c3", data)
			w.Publish("c3", e)
			link := w.Links("http://w")[0]
			for _, edit := range [][2]string{{"abcwz", "abw"}, {"abw", "wz"}} {
				w.Apply(Shortened(edit[0], edit[1])...)
				w.Sleep(30 * time.Second)
				w.Apply(Lettered(edit[1])...)
			}
			if !answered {
				w.Sleep(8*time.Minute + 10*time.Second)
				w.WantLetters("no answer within 10m0s")
				return
			}
			if l := w.Open(link); l.Step != "w" || l.State != channel.LinkOpen {
				t.Fatalf("the link is %q, at %s", l.State, l.Step)
			}
			w.Answer(link, w.Open(link).Choice("yes"))
			w.Sleep(time.Hour)
			if state := w.Open(link).State; state != channel.LinkAnswered {
				t.Errorf("after its answer the link is %q", state)
			}
			WantData(t, got, data)
			w.WantLetters()
			w.WantObjects(0, "in the end")
		})
	}
}

func TestWaits_ALinkNamesItsOwnStepAfterAnEdit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://w", Accept)
		w.Apply(Lettered("wz")...)
		w.Publish("c0", NewEvent("1"))
		link := w.Links("http://w")[0]
		w.Apply(Lettered("xwz")...)
		if l := w.Open(link); l.Step != "w" {
			t.Errorf("the link is said to be of %s", l.Step)
		}
		w.Apply(Lettered("z")...)
		if l := w.Open(link); l.Step != "w" || l.State != channel.LinkOpen {
			t.Errorf("the link of the removed step is said to be of %s, and %q", l.Step, l.State)
		}
	})
}

func TestWaits_AnAnswerCountsThatIsReadAfterItsStepWasRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://w", Accept)
		w.Step("http://z", Accept)
		w.Apply(Lettered("wz")...)
		w.Publish("c0", NewEvent("1"))
		link := w.Links("http://w")[0]
		w.Apply(Pausing(Lettered("wz"), "u0")...)
		w.Answer(link, NewEvent("first"))
		w.Apply(Lettered("z")...)
		w.WantAt("http://z", "first[]")
		w.WantLetters()
	})
}

// On a cluster a flow that is applied again has new UIDs, and the controller moves its records to them.
func TestWaits_LinksAndWaitsReturnWithAFlowThatWasDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://w", Accept)
		w.Step("http://z", Accept)
		w.Apply(Lettered("wz")...)
		w.Publish("c0", NewEvent("answered"))
		w.Sleep(time.Second)
		w.Publish("c0", NewEvent("forgotten"))
		link := w.Links("http://w")[0]
		held := Lettered("w")[0]
		held.Name, held.Subscriptions[0].Paused = "held", true
		w.Apply(held)
		move := func(m records.Move) {
			if err := m.Run(t.Context(), w.Backend); err != nil {
				t.Fatal(err)
			}
		}
		move(records.Move{From: records.Group{Log: "ns/c0", Name: "u0"}, To: records.Group{Log: "ns/held", Name: "u0"}})
		if err := w.Backend.DeleteGroup(t.Context(), "ns/c0", "u0"); err != nil {
			t.Fatal(err)
		}
		if _, err := tryOpen(w, link); err == nil || errors.Is(err, channel.ErrLinkGone) {
			t.Errorf("while the flow is away its link gives %v", err)
		}
		again := Lettered("wz")
		again[0].Subscriptions[0].UID = "new"
		w.Apply(again...)
		w.Publish("c0", NewEvent("new")) // so that the journal is open before the parts return
		w.Sleep(10 * time.Second)
		move(records.Move{From: records.Group{Log: "ns/held", Name: "u0"}, To: records.Group{Log: "ns/c0", Name: "new"}, Purpose: channel.HeldPurpose})
		w.Sleep(time.Minute)
		if j := w.Dispatcher.Joins(EveryStep); len(j) != 1 || j[0].Keys != 3 {
			t.Errorf("want three waits, got %+v", j)
		}
		w.Answer(link, NewEvent("late"))
		w.WantAt("http://z", "late[]")
	})
}

func TestWaits_WaitingPartsFollowEditsOfTheirTriggersTypes(t *testing.T) {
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
			JoinTest(t, func(w *World) {
				edit := func(types string) {
					table := JoiningTrigger(join.Spec{Within: time.Hour})
					table[1].Join.Types = strings.Fields(types)
					w.Apply(table...)
					time.Sleep(2 * time.Second)
				}
				post := func(types string) {
					for typ := range strings.FieldsSeq(types) {
						w.Publish("broker", OfOrder(typ, typ, "7"))
						time.Sleep(time.Second)
					}
				}
				edit("a b c")
				post("a b")
				for _, types := range c.edits {
					edit(types)
				}
				post(c.then)
				w.WantJoined(0, c.want)
				w.WantJoined(2*time.Hour, c.want)
				w.WantLetters(c.letters...)
			})
		})
	}
}

func TestWaits_AMissingBranchKeepsItsNameAfterAnEdit(t *testing.T) {
	for _, order := range []string{"b1 b0", "b2 b0 b1"} {
		t.Run(order, func(t *testing.T) {
			JoinTest(t, func(w *World) {
				spec := &join.Spec{Within: time.Minute}
				w.Step("http://b1", After(5*time.Minute, Accept))
				w.Apply(Joining(2, spec)...)
				w.Publish("p", NewEvent("1"))
				time.Sleep(time.Second)
				edited := Joining(len(strings.Fields(order)), spec)
				for i, name := range strings.Fields(order) {
					s := edited[1+i].Subscriptions[0]
					s.Step, s.Subscriber.URL = name, "http://"+name
				}
				w.Apply(edited...)
				time.Sleep(10 * time.Minute)
				w.WantLetters("the join waited 1m0s in vain for b1")
			})
		})
	}
}

func TestWaits_AnEventThatOnlyLooksJoinedIsNotTakenForOne(t *testing.T) {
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

func TestWaits_ThePayloadsOfPartsAreDeletedOnceTheyHaveGoneOn(t *testing.T) {
	large := func(w *PayloadWorld, owner string, e *event.Event) *event.Event {
		e.Data, e.Payload = nil, w.Payload(owner, RandomBytes(e.ID[0], 10*Threshold))
		return e
	}
	Bubble(t, "a Trigger", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://reply", Keeping(new([][]byte)))
		w.Apply(JoiningTrigger(join.Spec{Within: time.Hour})...)
		w.Publish("broker", large(w, "ns/broker", OfOrder("1", "paid", "7")))
		w.Sleep(10 * time.Minute)
		w.WantObjects(1, "while the part waits")
		w.Publish("broker", large(w, "ns/broker", OfOrder("2", "packed", "7")))
		w.Sleep(Discarded)
		w.WantObjects(0, "after the join")
	})
	for name, c := range map[string]struct {
		next func(*egress.Request) egress.Result
		left int
	}{"a late answer": {Accept, 0}, "a late answer whose next step fails": {Status(400, "no"), 1}} {
		Bubble(t, name, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			w.Step("http://w", Accept)
			w.Step("http://z", c.next)
			w.Apply(Lettered("wz")...)
			w.Publish("c0", large(w, "ns/c0", NewEvent("1")))
			link := w.Links("http://w")[0]
			w.Answer(link, large(w, "ns/c0", NewEvent("2")))
			w.Answer(link, large(w, "ns/c0", NewEvent("3")))
			w.Sleep(2 * Discarded)
			w.WantObjects(c.left, "after the answer")
		})
	}
}

func TestWaits_ALinkNeverOpensAgain(t *testing.T) {
	for name, step := range map[string]func(*egress.Request) egress.Result{"answered": Accept, "timed out": Accept, "not used": FreshReply("now")} {
		Bubble(t, name, func(t *testing.T) {
			w, c := LateWorld(t, func(c []*channel.Channel) { c[1].Subscriptions[0].AnswersWithin = 2 * time.Minute })
			w.Step("http://s1", step)
			w.Publish("c0", NewEvent("1"))
			link := w.Links("http://s1")[0]
			if name == "answered" {
				w.Answer(link, NewEvent("late"))
			}
			w.Sleep(2 * time.Minute)
			afterDays(w, 3, c)
			defer w.Stop()
			if state := w.Open(link).State; state != channel.LinkOver {
				t.Errorf("the link is %q", state)
			}
		})
	}
}

// afterDays stops the process, lets days pass, sweeps the payload store, and restarts. Days of a process's ticks would be slow.
func afterDays(w *PayloadWorld, days time.Duration, table []*channel.Channel) {
	w.Stop()
	w.Sleep(days * 24 * time.Hour)
	w.Sweep(table...)
	w.Start(func(c *channel.Config) { c.Claims = w.Claims })
	w.Apply(table...)
	w.Sleep(time.Second)
}

func TestWaits_ALocationIsTrueForAsLongAsItsRunLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := LateWorld(t, func(c []*channel.Channel) { c[1].Subscriptions[0].AnswersWithin = 7 * 24 * time.Hour })
		defer func() { w.Stop() }()
		call := w.Dispatcher.Calls().Expect(callers.Of("ns", "1"))
		answer := w.Ask(NewEvent("1"))
		call.Accepted(t.Context())
		call.Close()
		link := w.Links("http://s1")[0]
		afterDays(w, 3, c)
		if got := answer(); got != callers.ErrPending.Error() {
			t.Errorf("after three days the caller has %q", got)
		}
		w.Answer(link, NewEvent("late"))
		if got := answer(); got != "end" {
			t.Errorf("after the answer the caller has %q", got)
		}
		afterDays(w, 2, c)
		if got := answer(); got != callers.ErrUnknown.Error() {
			t.Errorf("after the answer has expired the caller has %q", got)
		}
		for o := range w.Blobs.List(t.Context(), "") {
			if !strings.Contains(o.Name, "/joined-") { // the new process stores its own note of finished joins
				t.Errorf("%s is left", o.Name)
			}
		}
	})
}

func TestWaits_AnAnswerToAWaitOfAnotherKeyGoesOnOnceTheKeyIsBack(t *testing.T) {
	Bubble(t, "a step", func(t *testing.T) {
		w, c := LateWorld(t)
		defer func() { w.Stop() }()
		answer := w.Ask(NewEvent("1"))
		link := w.Links("http://s1")[0]
		restartWith(w, otherKey, c)
		w.Answer(link, NewEvent("late"))
		w.Sleep(time.Minute)
		wantLettersThatNameTheKey(w, 1)
		restartWith(w, formerKey, c)
		w.RedriveAll()
		w.WantAt("http://s2", "late[]")
		if got := answer(); got != "end" {
			t.Errorf("the caller has %q", got)
		}
	})
	Bubble(t, "a branch", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer func() { w.Stop() }()
		c := Joining(2, &join.Spec{Within: time.Hour})
		c[2].Subscriptions[0].AnswersWithin = time.Hour
		w.Step("http://b0", AnswerAs("b0"))
		w.Step("http://b1", Accept)
		w.Step("http://reply", Accept)
		w.Apply(c...)
		w.Publish("p", NewEvent("1"))
		link := w.Links("http://b1")[0]
		restartWith(w, otherKey, c)
		w.Answer(link, NewEvent("late"))
		restartWith(w, formerKey, c)
		w.RedriveAll()
		w.WantJoined(time.Minute, "1 b0:1 late")
	})
}

func TestWaits_WaitsAreNotCountedAsNoneBeforeTheirJournalIsRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := LateWorld(t)
		defer func() { w.Stop() }()
		w.Publish("c0", NewEvent("1"))
		w.Sleep(time.Minute)
		w.Stop()
		w.Start(func(c *channel.Config) { c.Claims = w.Claims })
		w.Sleep(time.Millisecond)
		w.Apply(c...)
		j := w.Dispatcher.Joins(EveryStep)[0]
		if !j.Unknown {
			t.Errorf("right after the start: %+v", j)
		}
		if j.Refresh(t.Context()); j.Unknown || j.Keys != 1 {
			t.Errorf("when asked: %+v", j)
		}
	})
}
