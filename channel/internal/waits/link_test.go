package waits_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/filter"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
)

func TestLink_IsOverIfItsStepAnswersAtOnceOrFails(t *testing.T) {
	for name, step := range map[string]func(*egress.Request) egress.Result{
		"an event":  FreshReply("now"),
		"no event":  Reply(func(*event.Event) *event.Event { return nil }),
		"a failure": Status(400, "no"),
	} {
		Bubble(t, name, func(t *testing.T) {
			w, _ := LateWorld(t)
			defer w.Stop()
			w.Step("http://s1", step)
			w.Publish("c0", NewEvent("1"))
			if state := w.Open(w.Links("http://s1")[0]).State; state != channel.LinkOver {
				t.Errorf("the link is %q", state)
			}
		})
	}
}

func endWaits(w *PayloadWorld, why join.Reason) {
	w.Sleep(time.Minute)
	for _, j := range w.Dispatcher.Joins(EveryStep) {
		if _, err := j.End(w.World.T.Context(), channel.WaitChoice{}, why); err != nil {
			w.World.T.Fatal(err)
		}
	}
}

func TestLink_ASenderCannotHaveItsOwnChoiceCarriedPastAnApproval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := LateWorld(t, func(c []*channel.Channel) { Carrying(channel.ChoiceAttribute, c) })
		defer w.Stop()
		w.Publish("c0", NewEvent("1").With(event.Attribute{Name: channel.ChoiceAttribute, Value: "approved"}))
		endWaits(w, join.Released)
		w.WantAt("http://s2", "1[]")
	})
}

// When an approval step answers at once, a choice preset by the sender must be dropped, but an earlier approval's choice must stay.
func TestLink_AStepThatAnswersAtOnceCarriesNoChoiceOfTheSender(t *testing.T) {
	for name, want := range map[string]string{"the first approval": "at once[]", "the second approval": "at once[{answer refused}]"} {
		Bubble(t, name, func(t *testing.T) {
			second := name == "the second approval"
			w, _ := LateWorld(t, func(c []*channel.Channel) {
				if Carrying(channel.ChoiceAttribute, c); second {
					c[0].Subscriptions[0].AnswersWithin = time.Hour
				}
			})
			defer w.Stop()
			if w.Step("http://s1", FreshReply("at once")); second {
				w.Step("http://s0", Accept)
			}
			w.Publish("c0", NewEvent("1").With(event.Attribute{Name: channel.ChoiceAttribute, Value: "approved"}))
			if second {
				link := w.Links("http://s0")[0]
				w.Answer(link, w.Open(link).Choice("refused"))
			}
			w.WantAt("http://s2", want)
		})
	}
}

func TestLink_AClickAtATriggerDoesNotAskForTheSameApprovalAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		c := Broker(t, channel.Always, [2]string{"approve", "placed"}, [2]string{"ship", ""})
		c[1].Subscriptions[0].AnswersWithin = time.Hour
		c[2].Trigger.Filter, _ = filter.New(filter.Spec{Attributes: map[string]string{channel.ChoiceAttribute: "approved"}})
		w.Step("http://approve", Accept)
		w.Step("http://ship", Reply(func(*event.Event) *event.Event { return Typed("another order", "placed") }))
		w.Apply(c...)
		w.Publish("b", Typed("1", "placed"))
		link := w.Links("http://approve")[0]
		w.Answer(link, w.Open(link).Choice("approved"))
		w.WantAt("http://ship", "1[{answer approved}]")
		if calls := w.Called("http://approve"); len(calls) != 2 || calls[1].Event.ID != "another order" {
			t.Errorf("the step was asked %d times, want once for each order", len(calls))
		}
	})
}

// A process stores a step's answer, and dies before it acks the input. The next process repeats the step after the backend's
// deduplication window has passed, so the event is stored a second time, at a different step.
func TestLink_AnEventThatIsStoredTwiceHasOneLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t, func(c *channel.Config) {
			c.Backend = faultbackend.New(c.Backend, func(c faultbackend.Call) faultbackend.Fault {
				if c.Op == faultbackend.Ack && c.Log == "ns/c0" {
					return faultbackend.Fault{Do: faultbackend.Drop}
				}
				return faultbackend.Fault{}
			})
		})
		defer func() { w.Stop() }()
		w.Step("http://a", After(2*time.Second, FreshReply("a")))
		w.Step("http://b", FreshReply("b"))
		w.Step("http://w", Accept)
		w.Step("http://z", Accept)
		table := Lettered("abwz")
		table[1].ShortCircuit = channel.Always
		w.Apply(table...)
		w.Publish("c0", NewEvent("1"))
		w.Sleep(time.Minute)
		w.Backend.(interface{ Kill() }).Kill()
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		_ = w.Dispatcher.Close(gone) // the unacked record will be redelivered
		w.Sleep(3 * time.Minute)
		w.Step("http://a", FreshReply("a again"))
		w.Backend = w.World.Store.Connect()
		w.Start(func(c *channel.Config) { c.Claims = w.Claims })
		w.Apply(table...)
		links := w.Links("http://w")
		if len(links) != 2 || links[0] != links[1] {
			t.Fatalf("want two calls with one link, got %q", links)
		}
		w.Answer(links[0], NewEvent("late"))
		w.Sleep(time.Hour)
		w.WantAt("http://z", "late[]")
		w.WantLetters()
	})
}

func TestLink_DiffersForEachPathOfAnEventToItsStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://w", Accept)
		w.Step("http://fails", Status(400, "no"))
		front := &channel.Channel{Namespace: "ns", Name: "front"}
		for _, uid := range strings.Fields("passes-1 passes-2 calls-1 calls-2 fails-1 fails-2") {
			s := &channel.Subscription{UID: uid, Namespace: "ns", Name: uid}
			switch to := (&channel.Destination{Channel: "ns/c0"}); uid[0] {
			case 'p':
				s.Reply = to
			case 'c':
				s.Calls = to.Channel
			default:
				s.Subscriber, s.DeadLetter = &egress.Target{URL: "http://fails"}, to
			}
			front.Subscriptions = append(front.Subscriptions, s)
		}
		w.Apply(append(Lettered("w"), front)...)
		w.Publish("front", NewEvent("1"))
		w.Publish("front", NewEvent("1"))
		links := map[string]bool{}
		for _, link := range w.Links("http://w") {
			links[link] = true
		}
		if len(links) != 12 {
			t.Errorf("two posts on six ways each have %d links", len(links))
		}
	})
}

func TestLink_TwoTriggersThatAskForApprovalDoNotAskEachOtherForEver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		c := Broker(t, channel.Always, [2]string{"one", "placed"}, [2]string{"two", "placed"})
		c[1].Subscriptions[0].AnswersWithin, c[2].Subscriptions[0].AnswersWithin = time.Hour, time.Hour
		clicks := func(r *egress.Request) egress.Result {
			link := r.Event.Get(channel.LinkAttribute)
			w.Answer(link, w.Open(link).Choice("approved"))
			return Accept(r)
		}
		w.World.Step("http://one", clicks)
		w.World.Step("http://two", clicks)
		w.Apply(c...)
		w.Publish("b", Typed("1", "placed"))
		w.Sleep(10 * time.Minute)
		if one, two := len(w.Called("http://one")), len(w.Called("http://two")); one != 2 || two != 2 {
			t.Errorf("they were asked %d and %d times, want each for the order, and for the other's choice", one, two)
		}
	})
}

func TestLink_OfALostRunIsOverWhileNewLinksWork(t *testing.T) {
	for _, entry := range []string{"c0", "order"} {
		Bubble(t, entry, func(t *testing.T) {
			w, table := LateWorld(t)
			defer w.Stop()
			table = append(table, WorkflowChannel(t, "ns", "order", "a: "+Asks("s1", "metadata: {sidestep.dev/answers-within: 1h}")+", b: "+CallOf("s2"), "s1", "s2"))
			w.Apply(table...)
			w.Publish(entry, InputOf("old", "1"))
			old := w.Links("http://s1")[0]
			wantLost := func() {
				t.Helper()
				if _, err := w.Dispatcher.OpenLink(t.Context(), strings.TrimPrefix(old, LinkBase)); !errors.Is(err, channel.ErrLinkOver) {
					t.Fatalf("the link of the lost run says %v", err)
				}
			}
			w.Stop()
			w.Store = membackend.NewStore(membackend.Options{})
			w.Backend = w.Store.Connect()
			w.Start(func(c *channel.Config) { c.Claims = w.Claims })
			w.Apply(table...)
			wantLost()
			w.Publish(entry, InputOf("new", "1"))
			recent := w.Links("http://s1")[1]
			wantLost()
			w.Answer(recent, w.Open(recent).Choice(""))
			w.Sleep(time.Minute)
			wantLost()
			w.WantCalls("http://s2", 1)
		})
	}
}

func TestLink_IsNotOverWhenAnotherProcessHasMovedItsRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, table := LateWorld(t)
		defer w.Stop()
		w.Apply(table...)
		w.Publish("c0", InputOf("1", "1"))
		link := w.Links("http://s1")[0]
		w.Stop()
		w.Store = membackend.NewStore(membackend.Options{})
		w.Backend = w.Store.Connect()
		swap := swapbackend.New(swapbackend.Config{
			Home: func(string) string { return "a" }, Left: func(context.Context, string, string) (bool, error) { return true, nil },
		})
		if err := swap.Add("a", w.Backend); err != nil {
			t.Fatal(err)
		}
		w.Start(func(c *channel.Config) { c.Claims, c.Backend = w.Claims, swap })
		w.Apply(table...)
		if _, err := w.Dispatcher.OpenLink(t.Context(), strings.TrimPrefix(link, LinkBase)); !errors.Is(err, flow.ErrLogMoved) {
			t.Errorf("the link says %v", err)
		}
	})
}

func TestLink_ARunThatWorksOutsideItsMailboxIsNotLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://late", Accept)
		w.Step("http://end", FreshReply("end"))
		w.World.Step("http://slow", func(r *egress.Request) egress.Result { time.Sleep(20 * time.Second); return Accept(r) })
		w.Apply(WorkflowChannel(t, "ns", "order", "f: {fork: {branches: [a: "+AsksLate+", b: "+CallOf("slow")+"]}}, e: "+CallOf("end"), "late", "slow", "end"))
		w.Publish("order", InputOf("1", "1"))
		w.Sleep(10 * time.Second)
		link := w.Called("http://late")[0].Event.Get(channel.LinkAttribute)
		w.Answer(link, w.Open(link).Choice(""))
		w.Sleep(time.Minute)
		w.WantCalls("http://end", 1)
	})
}

// A crash interrupts the call that hands out the link. The run then takes another way, without repeating that call.
func TestLink_OfAnInterruptedCallIsOverOnceItsRunHasMovedOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer func() { w.Stop() }()
		w.Step("http://late", After(time.Minute, Accept))
		w.Step("http://end", FreshReply("end"))
		order := WorkflowChannel(t, "ns", "order", "f: {fork: {compete: true, branches: [a: "+AsksLate+", b: {wait: PT2S}]}}, e: "+CallOf("end"), "late", "end")
		w.Apply(order)
		w.Publish("order", InputOf("1", "1"))
		w.Sleep(time.Second)
		w.CrashAndStart(order)
		links := w.Links("http://late")
		w.WantCalls("http://end", 1)
		if err := w.Open(links[0]).Err(); len(links) != 1 || !errors.Is(err, channel.ErrLinkOver) {
			t.Errorf("after %d calls the link says %v", len(links), err)
		}
	})
}

func TestLink_IsRedactedFromItsStepsError(t *testing.T) {
	const beforeToken = "cannot mail " + LinkBase + channel.LateAnswerPath
	for name, c := range map[string]struct {
		quote func(token string) string
		want  string
	}{
		"complete": {func(token string) string { return beforeToken + token }, beforeToken + "xxxxx"},
		"cut off":  {func(token string) string { return "no " + token[:len(token)-2] }, "no xxxxx"},
		"wrapped":  {func(token string) string { return token[:40] + "=" + token[40:] + " bounced" }, "xxxxx=xxxxx bounced"},
	} {
		Bubble(t, name, func(t *testing.T) {
			w, _ := LateWorld(t)
			defer w.Stop()
			w.Step("http://s1", func(r *egress.Request) egress.Result {
				_, token, _ := strings.Cut(r.Event.Get(channel.LinkAttribute), channel.LateAnswerPath)
				return Status(400, c.quote(token))(r)
			})
			w.Publish("c0", NewEvent("1"))
			w.Sleep(time.Minute)
			if l := w.AllLetters(); len(l) != 1 || l[0].Answer != c.want {
				t.Errorf("the dead letters are %+v", l)
			}
		})
	}
}

func TestLink_AStepThatFailsAfterItsLinkWasAnsweredIsRedrivenWithANewLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := LateWorld(t)
		defer w.Stop()
		w.World.Step("http://s1", func(r *egress.Request) egress.Result {
			w.Answer(r.Event.Get(channel.LinkAttribute), NewEvent("early"))
			return Status(400, "no")(r)
		})
		w.Publish("c0", NewEvent("1"))
		w.Sleep(62 * time.Minute) // until the early answer has expired
		w.Step("http://s1", Accept)
		w.RedriveAll()
		link := w.Links("http://s1")[1]
		if state := w.Open(link).State; state != channel.LinkOpen {
			t.Fatalf("the link of the redrive is %q", state)
		}
		w.Answer(link, NewEvent("late"))
		w.WantAt("http://s2", "late[]")
	})
}

// A JobSink starts one Job for each source and id. A retry must not start a new Job, but a redrive must.
func TestLink_ARedriveReachesAJobSinkWithANewID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := LateWorld(t, func(c []*channel.Channel) { c[1].Subscriptions[0].Subscriber.IDPerLink = true })
		defer w.Stop()
		answer := Status(500, "not yet")
		w.Step("http://s1", func(r *egress.Request) egress.Result {
			res := answer(r)
			answer = Accept
			return res
		})
		w.Publish("c0", NewEvent("1"))
		w.Sleep(time.Hour)
		w.WantLetters("no answer within 30m0s")
		w.Redrive(channel.LetterChoice{}, 0)
		links, calls := w.Links("http://s1"), w.Called("http://s1")
		if len(calls) != 3 {
			t.Fatalf("the step was called %d times, want 3", len(calls))
		}
		first, retry, redrive := calls[0].Event.ID, calls[1].Event.ID, calls[2].Event.ID
		id, _, _ := strings.Cut(first, ".")
		if retry != first || redrive == first || !strings.HasPrefix(redrive, id+".") {
			t.Errorf("the ids are %s, %s and %s", first, retry, redrive)
		}
		w.Answer(links[2], w.Open(links[2]).Choice(""))
		w.WantAt("http://s2", id+"[]")
	})
}

func TestLink_OutlastsTheRemovalOfItsPositionInTheFlow(t *testing.T) {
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

func TestLink_NamesItsOwnStepAfterAnEdit(t *testing.T) {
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

func TestLink_StaysClosedAfterASweepAndARestart(t *testing.T) {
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
