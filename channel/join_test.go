package channel_test

import (
	"encoding/json"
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
)

// joining is a Parallel at the channel p, with branches at http://b0, http://b1 … and its reply at http://reply. The
// filters of the branches named are at http://f0 ….
func joining(branches int, spec *join.Spec, filtered ...int) []*channel.Channel {
	front := &channel.Channel{Namespace: "ns", Name: "p", URL: "http://p", ShortCircuit: channel.Always, Join: spec}
	all := []*channel.Channel{front}
	for i := range branches {
		name := fmt.Sprint("p-", i)
		f := &channel.Subscription{
			UID: fmt.Sprint("f", i), Namespace: "ns", Name: fmt.Sprint("filter-", i), Reply: &channel.Destination{Channel: "ns/" + name},
			Part: channel.Part{Flow: "p", Number: i, Parallel: true, Filter: true},
		}
		if slices.Contains(filtered, i) {
			f.Subscriber = &egress.Target{URL: fmt.Sprint("http://f", i)}
		}
		front.Subscriptions = append(front.Subscriptions, f)
		all = append(all, &channel.Channel{
			Namespace: "ns", Name: name, URL: "http://" + name, ShortCircuit: channel.Always, Join: spec,
			Subscriptions: []*channel.Subscription{{
				UID: fmt.Sprint("b", i), Namespace: "ns", Name: name, Step: fmt.Sprint("b", i),
				Subscriber: &egress.Target{URL: fmt.Sprint("http://b", i)}, Reply: &channel.Destination{Target: egress.Target{URL: "http://reply"}},
				Part: channel.Part{Flow: "p", Number: i, Parallel: true},
			}},
		})
	}
	return all
}

// joiningTrigger is a Broker at the channel broker, with a Trigger that joins paid and packed by order for http://reply.
func joiningTrigger(spec join.Spec) []*channel.Channel {
	spec.Types, spec.By = []string{"paid", "packed"}, "order"
	return []*channel.Channel{
		{Namespace: "ns", Name: "broker", Broker: true, ShortCircuit: channel.Always, Subscriptions: []*channel.Subscription{{UID: "broker", Namespace: "ns", Name: "broker"}}},
		{
			Namespace: "ns", Name: "ship", URL: "http://ship", ShortCircuit: channel.Always, Join: &spec, Trigger: &channel.Trigger{Broker: "ns/broker"},
			Subscriptions: []*channel.Subscription{{UID: "ship", Namespace: "ns", Name: "ship", Subscriber: &egress.Target{URL: "http://reply"}}},
		},
	}
}

func ofOrder(id, typ, order string) *event.Event {
	e := ev(id).With(event.Attribute{Name: "order", Value: order})
	e.Type = typ
	return e
}

// answerAs answers with an event that has nothing in common with the one that came.
func answerAs(name string) func(*egress.Request) egress.Result {
	return reply(func(in *event.Event) *event.Event {
		return &event.Event{SpecVersion: "1.0", ID: name + ":" + in.ID, Source: name, Type: name, DataContentType: "application/json", Data: []byte(`{"n":1}`)}
	})
}

func after(pause time.Duration, f func(*egress.Request) egress.Result) func(*egress.Request) egress.Result {
	return func(r *egress.Request) egress.Result {
		time.Sleep(pause)
		return f(r)
	}
}

type joinedPart struct {
	Name, Outcome, Reason string
	Event                 struct {
		ID     string
		Base64 []byte `json:"data_base64"`
	}
}

func partsOf(t *testing.T, data []byte) []joinedPart {
	t.Helper()
	var whole struct{ Parts []joinedPart }
	if err := json.Unmarshal(data, &whole); err != nil {
		t.Errorf("joined event %q: %v", data, err)
	}
	return whole.Parts
}

// inShort is a joined event in a line: its subject, and the id or else the outcome of each part.
func inShort(t *testing.T, e *event.Event) string {
	t.Helper()
	text := e.Get("subject")
	for _, p := range partsOf(t, e.Data) {
		if p.Outcome == "arrived" {
			text += " " + p.Event.ID
		} else {
			text += " " + p.Name + "=" + p.Outcome
		}
	}
	return text
}

// wantJoined lets some time pass, and checks all that the reply has got so far.
func (w *world) wantJoined(pause time.Duration, want ...string) {
	w.t.Helper()
	time.Sleep(pause)
	var got []string
	for _, c := range w.called("http://reply") {
		got = append(got, inShort(w.t, c.event))
	}
	if !slices.Equal(got, want) {
		w.t.Fatalf("the reply has got %q, want %q", got, want)
	}
}

func (w *world) wantLetters(want ...string) {
	w.t.Helper()
	var got []string
	for _, l := range w.letters(channel.DeadLetterQuery{Limit: 100}) {
		got = append(got, l.Reason)
	}
	if !slices.Equal(got, want) {
		w.t.Fatalf("dead letters %q, want %q", got, want)
	}
}

func (w *world) redriveAll() {
	w.t.Helper()
	if err := w.d.Redrive(w.t.Context(), channel.LetterChoice{}, 0, func(channel.LetterProgress) {}); err != nil {
		w.t.Fatal(err)
	}
}

func everyStep(*channel.Channel, *channel.Subscription) bool { return true }

// joinTest runs a test with steps b0 and b1 that answer, and a reply that accepts.
func joinTest(t *testing.T, test func(w *world)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		w.step("http://b0", answerAs("b0"))
		w.step("http://b1", answerAs("b1"))
		w.step("http://reply", accept)
		test(w)
	})
}

func TestAJoinNamesWhatHasBecomeOfEachBranch(t *testing.T) {
	joinTest(t, func(w *world) {
		w.step("http://f1", accept)
		w.step("http://b2", accept)
		w.step("http://b3", status(400, "no"))
		w.step("http://f4", status(403, "no"))
		w.step("http://f5", answerAs("f5"))
		w.step("http://b5", after(time.Second, answerAs("b5")))
		table := joining(7, &join.Spec{Within: time.Hour}, 1, 4, 5)
		table[7].Subscriptions[0].Subscriber = nil // its subscriber is a channel
		table[7].Subscriptions[0].Reply = &channel.Destination{Target: egress.Target{URL: "http://channel"}}
		w.step("http://channel", accept)
		w.apply(table...)
		w.publish("p", ev("1"))
		w.wantJoined(time.Minute, "1 b0:1 b1=unwanted b2=empty b3=failed b4=failed b5:f5:1 b6=empty")
		e := w.called("http://reply")[0].event
		if e.Type != join.Type || e.Source != "/ns/p" || e.Get(join.CompleteAttribute) != "true" || partsOf(w.t, e.Data)[3].Reason != "answered 400" {
			w.t.Errorf("joined event %+v with %s", e, e.Data)
		}
		if letters := w.letters(channel.DeadLetterQuery{Limit: 10}); len(letters) != 2 || len(w.called("http://channel")) != 1 {
			w.t.Errorf("dead letters %+v, want those of both failures; %d events in the channel", letters, len(w.called("http://channel")))
		}
		time.Sleep(2 * join.Linger)
		if left := w.lag("p-0", "b0"); left != 0 {
			w.t.Errorf("%d records are left", left)
		}
	})
}

func TestTheSameEventPostedTwiceIsJoinedTwice(t *testing.T) {
	joinTest(t, func(w *world) {
		w.apply(joining(2, &join.Spec{Within: time.Hour})...)
		w.publish("p", ev("1"))
		w.publish("p", ev("1"))
		w.wantJoined(time.Minute, "1 b0:1 b1:1", "1 b0:1 b1:1")
	})
}

func TestTheLastPartGoesOnWithoutBeingStored(t *testing.T) {
	joinTest(t, func(w *world) {
		w.step("http://b1", after(100*time.Millisecond, answerAs("b1")))
		table := joining(2, &join.Spec{Within: time.Hour})
		next := sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Subscriber.URL = "http://reply" })
		for _, c := range table[1:] {
			c.Subscriptions[0].Reply = &channel.Destination{Channel: "ns/c0"}
		}
		w.apply(append(table, next...)...)
		w.publish("p", ev("1"))
		w.wantJoined(2*time.Second, "1 b0:1 b1:1")
		if got := w.backlog("p-0", "b0").Unsettled.Records; got != 2 || !strings.HasSuffix(w.travels(), "short-circuited") {
			w.t.Errorf("%d records, want the first part and the mark; travels: %s", got, w.travels())
		}
	})
}

func TestWhenTimeIsUpThePartsAreADeadLetterThatCanBeRedriven(t *testing.T) {
	joinTest(t, func(w *world) {
		table := joining(2, &join.Spec{Within: time.Minute})
		table[2].Subscriptions[0].Paused = true
		w.apply(table...)
		w.publish("p", ev("1"))
		w.wantJoined(59 * time.Second)
		w.wantLetters()
		w.wantJoined(2 * time.Second)
		w.wantLetters("the join waited 1m0s in vain for b1")
		w.redriveAll()
		w.wantJoined(time.Minute, "1 b0:1 b1=missing")
		if e := w.called("http://reply")[0].event; e.Get(join.CompleteAttribute) != "false" || len(w.called("http://b0")) != 1 {
			w.t.Errorf("attributes %v; the first branch ran %d times", e.Attributes, len(w.called("http://b0")))
		}
	})
}

func TestAnAnswerThatComesAfterTheJoinHasGoneOnIsADeadLetter(t *testing.T) {
	for _, late := range []time.Duration{2 * time.Minute, time.Hour} { // the join remembers its key, or does not
		t.Run(late.String(), func(t *testing.T) {
			joinTest(t, func(w *world) {
				w.step("http://b1", after(late, answerAs("b1")))
				w.apply(joining(2, &join.Spec{Within: time.Minute, Continue: true})...)
				w.publish("p", ev("1"))
				w.wantJoined(61*time.Second, "1 b0:1 b1=missing")
				w.wantJoined(late, "1 b0:1 b1=missing")
				w.wantLetters("the answer of b1 came after its join had ended")
			})
		})
	}
}

func TestARedrivenBranchDoesNotMakeASecondJoinedEvent(t *testing.T) {
	joinTest(t, func(w *world) {
		w.step("http://b1", status(400, "no"))
		w.apply(joining(2, &join.Spec{Within: time.Hour, Continue: true})...)
		w.publish("p", ev("1"))
		w.wantJoined(30*time.Minute, "1 b0:1 b1=failed")
		w.step("http://b1", answerAs("b1"))
		w.redriveAll()
		w.wantJoined(time.Hour, "1 b0:1 b1=failed")
		w.wantLetters("the answer of b1 came after its join had ended")
	})
}

func TestAJoinedEventIsRetriedWithoutItsBranches(t *testing.T) {
	joinTest(t, func(w *world) {
		table := joining(2, &join.Spec{Within: time.Hour})
		table[1].Subscriptions[0].Policy = egress.Policy{Retry: 3, Delay: 20 * time.Second}
		w.step("http://reply", status(503, "later"))
		w.apply(table...)
		w.publish("p", ev("1"))
		w.wantJoined(5*time.Second, "1 b0:1 b1:1")
		w.step("http://reply", accept)
		w.wantJoined(2*time.Hour, "1 b0:1 b1:1", "1 b0:1 b1:1")
		if n := len(w.called("http://b0")) + len(w.called("http://b1")); n != 2 {
			w.t.Errorf("the branches were called %d times", n)
		}
		w.wantLetters()
	})
}

func TestAnEventIsJoinedWithTheBranchesThatItHasEntered(t *testing.T) {
	joinTest(t, func(w *world) {
		w.step("http://b1", after(time.Minute, answerAs("b1")))
		w.step("http://b2", answerAs("b2"))
		w.apply(joining(2, &join.Spec{Within: time.Hour})...)
		w.publish("p", ev("1"))
		time.Sleep(time.Second)
		w.apply(joining(3, &join.Spec{Within: time.Hour})...)
		w.publish("p", ev("2"))
		w.wantJoined(2*time.Minute, "1 b0:1 b1:1", "2 b0:2 b1:2 b2:2")
	})
}

func TestAPodHandsTheAnswerOfABranchToItsJoin(t *testing.T) {
	joinTest(t, func(w *world) {
		w.stop()
		w.pods = &pods{w: w, hold: map[string][]string{"pod": {"f0", "b0", "f1", "b1", "u0"}}}
		w.start()
		w.step("http://f0", answerAs("f0"))
		w.step("http://f1", accept)
		table := joining(2, &join.Spec{Within: time.Hour}, 0, 1)
		for _, c := range table[1:] {
			c.Subscriptions[0].Reply = &channel.Destination{Channel: "ns/c0"}
		}
		w.apply(append(table, sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Subscriber.URL = "http://reply" })...)...)
		w.publish("p", ev("1"))
		w.wantJoined(time.Minute, "1 b0:f0:1 b1=unwanted")
		if !strings.Contains(w.travels(), "colocated") {
			w.t.Errorf("travels: %s", w.travels())
		}
	})
}

func TestATriggerJoinsEventsByTheirKey(t *testing.T) {
	joinTest(t, func(w *world) {
		w.apply(joiningTrigger(join.Spec{Within: time.Hour, Continue: true})...)
		for _, e := range []*event.Event{
			ofOrder("1", "packed", "a"), ofOrder("1", "packed", "a"), ofOrder("2", "paid", "b"), ofOrder("3", "packed", "a"),
			ofOrder("4", "paid", "a"), ofOrder("4", "paid", "a"), ofOrder("5", "paid", "a"), ofOrder("6", "paid", ""),
		} {
			w.publish("broker", e)
			time.Sleep(time.Second)
		}
		w.wantJoined(0, "a 4 1 3")
		w.wantLetters("the event cannot be joined: it has no attribute order")
		w.wantJoined(time.Hour, "a 4 1 3", "b 2 packed=missing", "a 5 packed=missing")
		if e := w.called("http://reply")[0].event; e.Get("order") != "a" {
			w.t.Errorf("attributes %v", e.Attributes)
		}
	})
}

func TestATriggerThatJoinsJoinedEventsDoesNotJoinItsOwn(t *testing.T) {
	joinTest(t, func(w *world) {
		table := joiningTrigger(join.Spec{Within: time.Hour})
		table[1].Join.Types[1] = join.Type
		w.apply(table...)
		w.publish("broker", ofOrder("1", "paid", "a"))
		w.publish("broker", ofOrder("2", join.Type, "a"))
		w.wantJoined(time.Minute, "a 1 2")
	})
}

func TestWaitsAreListedAndEndedByHand(t *testing.T) {
	joinTest(t, func(w *world) {
		w.apply(joiningTrigger(join.Spec{Within: time.Hour})...)
		began := time.Now()
		for _, order := range []string{"a", "b", "c"} {
			w.publish("broker", ofOrder("paid-"+order, "paid", order))
			time.Sleep(time.Second)
		}
		ctx, j := w.t.Context(), w.d.Joins(everyStep)[0]
		if !j.Leads || j.Keys != 3 || j.Next.Sub(began).Round(time.Minute) != time.Hour {
			w.t.Fatalf("status %+v", j)
		}
		if first, err := j.Waits(ctx, channel.WaitChoice{Limit: 2}); err != nil || len(first) != 2 || first[0].First.Subject+first[1].First.Subject != "ab" {
			w.t.Fatalf("the first two waits: %+v, %v", first, err)
		}
		waits, err := j.Waits(ctx, channel.WaitChoice{ID: "paid-b"})
		if err != nil || len(waits) != 1 || waits[0].First.Subject != "b" || !slices.Equal(waits[0].Names(join.Missing), []string{"packed"}) {
			w.t.Fatalf("waits %+v, %v", waits, err)
		}
		for id, why := range map[string]join.Reason{"a": join.Released, "b": join.Dropped} {
			if n, err := j.End(ctx, channel.WaitChoice{ID: id}, why); n != 1 || err != nil {
				w.t.Fatalf("%v: %d, %v", why, n, err)
			}
		}
		w.wantJoined(2*time.Hour, "a paid-a packed=missing")
		w.wantLetters("the join waited 1h0m0s in vain for packed")
	})
}

func TestARollbackIsRefusedWhileAJoinWaits(t *testing.T) {
	joinTest(t, func(w *world) {
		w.apply(joiningTrigger(join.Spec{Within: time.Hour})...)
		w.publish("broker", ofOrder("1", "paid", "7"))
		w.wantJoined(time.Minute)
		other, err := channel.New(channel.Config{Backend: w.store.Connect(), Sender: w, Key: w.d.Key})
		if err != nil {
			w.t.Fatal(err)
		}
		defer func() { _ = other.Close(w.t.Context()) }()
		if _, _, err := other.RollBack(w.t.Context(), channel.Rollback{}); err == nil || !strings.Contains(err.Error(), "sidestep joins release") {
			w.t.Errorf("the rollback ended with %v, want advice how to end the wait", err)
		}
		w.publish("broker", ofOrder("2", "packed", "7"))
		time.Sleep(2 * time.Minute)
		if n := len(w.called("http://reply")); n != 1 {
			w.t.Errorf("%d joined events after the refusal, want 1", n)
		}
		if _, _, err := other.RollBack(w.t.Context(), channel.Rollback{}); err != nil {
			w.t.Errorf("two minutes after the last wait: %v", err)
		}
	})
}
