package channel_test

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/filter"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

// broker is the channel of a Broker, ns/b, and those of its Triggers: each wants events of one
// type, calls http://NAME, and answers to the Broker.
func broker(t testing.TB, mode channel.ShortCircuit, triggers ...[2]string) []*channel.Channel {
	t.Helper()
	all := []*channel.Channel{{
		Namespace: "ns", Name: "b", Broker: true, ShortCircuit: mode, URL: "http://b.ns",
		Subscriptions: []*channel.Subscription{{UID: "b", Namespace: "ns", Name: "b"}},
	}}
	for _, tr := range triggers {
		name, eventType := tr[0], tr[1]
		f, err := filter.New(filter.Spec{Attributes: map[string]string{"type": eventType}})
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, &channel.Channel{
			Namespace: "ns", Name: name, ShortCircuit: mode, Trigger: &channel.Trigger{Broker: "ns/b", Filter: f},
			Subscriptions: []*channel.Subscription{{
				UID: name, Namespace: "ns", Name: name,
				Subscriber: &egress.Target{URL: "http://" + name}, Reply: &channel.Destination{Channel: "ns/b"},
				Policy: egress.Policy{Retry: 3, Delay: 2 * time.Second, Backoff: egress.Linear},
			}},
		})
	}
	return all
}

// typed is an event of a type.
func typed(id, eventType string) *event.Event {
	e := ev(id)
	e.Type = eventType
	return e
}

// answering is a step that answers with an event of a type.
func answering(eventType string) func(*egress.Request) egress.Result {
	return func(r *egress.Request) egress.Result {
		e := *r.Event
		e.Type = eventType
		return egress.Result{Status: 200, Reply: &e}
	}
}

func TestAnEventGoesToTheTriggersThatWantIt(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		for _, name := range []string{"one", "two", "three"} {
			w.step("http://"+name, accept)
		}
		w.apply(broker(t, channel.Always, [2]string{"one", "a"}, [2]string{"two", "b"}, [2]string{"three", "b"})...)
		w.publish("b", typed("1", "a"))
		w.publish("b", typed("2", "b"))
		w.publish("b", typed("3", "c"))
		synctest.Wait()
		for name, want := range map[string]string{"one": "1", "two": "2", "three": "2"} {
			if calls := w.called("http://" + name); len(calls) != 1 || calls[0].event.ID != want {
				t.Errorf("Trigger %s was called with %v, want event %s", name, calls, want)
			}
		}
		if w.unwanted != 1 {
			t.Errorf("%d events were unwanted, want 1", w.unwanted)
		}
		if left := w.lag("b", "b") + w.lag("one", "one") + w.lag("two", "two") + w.lag("three", "three"); left != 0 {
			t.Errorf("%d records are left", left)
		}
		v := w.d.Hold()
		defer v.Release()
		if v.ByName("ns", "one") != nil {
			t.Error("the channel of a Trigger takes events from outside")
		}
	})
}

// Triggers that answer one another are a chain: stored once, where it begins, unless every hop is
// to be stored.
func TestACascadeIsStoredOnce(t *testing.T) {
	for mode, want := range map[channel.ShortCircuit]string{
		channel.Always: "stored short-circuited short-circuited",
		channel.Never:  "stored stored stored",
	} {
		bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			w := newWorld(t)
			defer w.stop()
			w.step("http://one", answering("b"))
			w.step("http://two", answering("c"))
			w.step("http://three", answering("nobody wants this"))
			w.apply(broker(t, mode, [2]string{"one", "a"}, [2]string{"two", "b"}, [2]string{"three", "c"})...)
			w.publish("b", typed("1", "a"))
			synctest.Wait()
			if got := w.travels(); got != want {
				t.Errorf("events came to their steps %s, want %s", got, want)
			}
			if calls := w.called("http://three"); len(calls) != 1 || calls[0].event.Type != "c" {
				t.Errorf("the last Trigger got %v", calls)
			}
			if w.unwanted != 1 {
				t.Errorf("%d events were unwanted, want 1", w.unwanted)
			}
		})
	}
}

// Where events wait for a place at a step, they are stored: as in a chain of channels.
func TestACascadeIsStoredBeforeALimitedStep(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		w.step("http://one", answering("b"))
		w.step("http://two", accept)
		table := broker(t, channel.Always, [2]string{"one", "a"}, [2]string{"two", "b"})
		table[2].Subscriptions[0].Subscriber.MaxInFlight = 1
		w.apply(table...)
		w.publish("b", typed("1", "a"))
		synctest.Wait()
		if got, want := w.travels(), "stored stored"; got != want {
			t.Errorf("events came to their steps %s, want %s", got, want)
		}
	})
}

// One Trigger's trouble is its own: the others get the event once, and it gets its retries.
func TestOneOfSeveralTriggersFails(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		w.step("http://well", accept)
		w.step("http://ill", status(503, "away"))
		w.apply(broker(t, channel.Always, [2]string{"well", "a"}, [2]string{"ill", "a"})...)
		w.publish("b", typed("1", "a"))
		time.Sleep(time.Hour)
		synctest.Wait()
		if n := len(w.called("http://well")); n != 1 {
			t.Errorf("the Trigger that works was called %d times", n)
		}
		if n := len(w.called("http://ill")); n != 4 {
			t.Errorf("the Trigger that fails was called %d times, want 4", n)
		}
		if l := w.letters(channel.DeadLetterQuery{}); len(l) != 1 || l[0].Subscription != "ns/ill" || l[0].Attempts != 4 {
			t.Errorf("dead letters: %+v", l)
		}
		if left := w.lag("b", "b") + w.lag("ill", "ill"); left != 0 {
			t.Errorf("%d records are left", left)
		}
	})
}

// What a Trigger refuses at once is counted as a dead letter of that Trigger, with its cause.
func TestADeadLetterOfATriggerIsExplained(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		w.step("http://well", accept)
		w.step("http://ill", status(400, "no"))
		w.apply(broker(t, channel.Always, [2]string{"well", "a"}, [2]string{"ill", "a"})...)
		w.publish("b", typed("1", "a"))
		time.Sleep(time.Hour)
		synctest.Wait()
		w.mu.Lock()
		defer w.mu.Unlock()
		if want := []string{"ns/ill: answered-4xx"}; !slices.Equal(w.failed, want) {
			t.Errorf("events that failed for good: %q, want %q", w.failed, want)
		}
	})
}

func TestTriggersInACircleEnd(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Always, channel.Never} {
		bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			var told []string
			log := new(testlog.Buffer)
			w := newWorld(t, func(c *channel.Config) {
				c.Logger, c.Observer = log.Logger(), circleObserver{c.Observer, &told}
			})
			defer w.stop()
			w.step("http://one", answering("b"))
			w.step("http://two", answering("a"))
			w.step("http://before", answering("a"))
			all := broker(t, mode, [2]string{"one", "a"}, [2]string{"two", "b"}, [2]string{"before", "c"})
			w.apply(all...)
			w.publish("b", typed("1", "a"))
			time.Sleep(30 * time.Second)
			one, before := all[1].Subscriptions[0], all[3].Subscriptions[0]
			if got := w.d.CircleOf(one) + "; " + w.d.CircleOf(before); got != "ns/one, ns/two; " {
				t.Errorf("the circles of a Trigger in it and of another are %q", got)
			}
			if got := fmt.Sprint(w.d.Circles()); got != "map[ns/b:[ns/one ns/two]]" {
				t.Errorf("the circles are %s", got)
			}
			time.Sleep(2 * time.Minute)
			if got, all := w.d.CircleOf(one), w.d.Circles(); got != "" || len(all) > 0 {
				t.Errorf("a circle that has ended is still named: %q, %v", got, all)
			}
			w.publish("b", typed("2", "c")) // no news
			time.Sleep(time.Minute)
			synctest.Wait()
			if want := []string{"ns/b[ns/one ns/two]"}; !slices.Equal(told, want) || strings.Count(log.String(), `triggers="ns/one, ns/two"`) != 1 {
				t.Errorf("told of circles %q, want %q; the log is\n%s", told, want, log)
			}
			if n := len(w.called("http://one")) + len(w.called("http://two")); n != 509 { // 255 for each event, one of them by "before"
				t.Errorf("%d steps ran, want 509", n)
			}
			l := w.letters(channel.DeadLetterQuery{})
			if len(l) != 2 || !strings.Contains(l[0].Reason, "in a circle: ns/one, ns/two") {
				t.Errorf("dead letters: %+v", l)
			}
		})
	}
	// What another Broker sends on says how far it has come.
	w := newWorld(t)
	defer w.stop()
	w.apply(broker(t, channel.Always)...)
	v := w.d.Hold()
	defer v.Release()
	e := ev("1").With(event.Attribute{Name: "knativebrokerttl", Value: "0"})
	if err := w.d.Publish(t.Context(), v.ByName("ns", "b"), e); err == nil || !strings.Contains(err.Error(), "knativebrokerttl is 0") {
		t.Errorf("error %v, want one about knativebrokerttl", err)
	}
}

// A Broker that may refuse an answer is sent it, and has to know how far that has come.
func TestAnAnswerToABrokersAddressSaysHowFarItHasCome(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		w.step("http://one", answering("b"))
		w.step("http://b.ns", accept)
		all := broker(t, channel.Always, [2]string{"one", "a"})
		all[1].Subscriptions[0].Reply = &channel.Destination{Target: egress.Target{URL: "http://b.ns"}}
		w.apply(all...)
		for id, ttl := range map[string]string{"1": "9", "2": "2"} {
			w.publish("b", typed(id, "a").With(event.Attribute{Name: "knativebrokerttl", Value: ttl}))
		}
		time.Sleep(time.Hour) // its dead letter is kept once there is a log for it
		synctest.Wait()
		if calls := w.called("http://b.ns"); len(calls) != 1 || calls[0].event.ID != "1" || calls[0].event.Get("knativebrokerttl") != "8" {
			t.Errorf("the Broker was sent %+v", calls)
		}
		if l := w.letters(channel.DeadLetterQuery{}); len(l) != 1 || !strings.Contains(l[0].Reason, "in a circle") {
			t.Errorf("dead letters: %+v", l)
		}
	})
}

// A Trigger whose step hangs does not keep the others from their events.
func TestASlowTriggerHoldsUpNoOther(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		w.step("http://quick", accept)
		w.step("http://slow", func(*egress.Request) egress.Result {
			time.Sleep(time.Minute)
			return egress.Result{Status: 202}
		})
		w.apply(broker(t, channel.Always, [2]string{"quick", "a"}, [2]string{"slow", "a"})...)
		const events = 2000
		for i := range events {
			w.publish("b", typed(fmt.Sprint(i), "a"))
			time.Sleep(time.Millisecond)
		}
		time.Sleep(time.Second)
		if n := len(w.called("http://quick")); n != events {
			t.Errorf("the quick Trigger got %d events meanwhile, want %d", n, events)
		}
		time.Sleep(time.Hour)
		if n := len(w.called("http://slow")); n != events {
			t.Errorf("the slow Trigger got %d events in the end, want %d", n, events)
		}
	})
}

// What was accepted for a Trigger reaches it although its filter has changed since, and does not
// wait for one that is gone.
func TestEventsGoToTheTriggersThatTheyWereAcceptedFor(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		w.step("http://kept", accept)
		w.step("http://changed", accept)
		w.apply(broker(t, channel.Always, [2]string{"kept", "a"}, [2]string{"changed", "b"})...)
		r := event.ToRecord(typed("1", "a"), backend.Header{Name: "sidestep-triggers", Value: "ns/kept,ns/changed,ns/gone"})
		if err := w.backend.Publish(t.Context(), "ns/b", &r); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		for _, name := range []string{"kept", "changed"} {
			if n := len(w.called("http://" + name)); n != 1 {
				t.Errorf("Trigger %s was called %d times, want once", name, n)
			}
		}
		if left := w.lag("b", "b"); left != 0 {
			t.Errorf("%d records are left", left)
		}
	})
}

// A Trigger that cannot be used just now is in the table as one that is paused and wants nothing new.
func TestWhatWasAcceptedForATriggerWaitsUntilItCanBeUsed(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		w.step("http://one", accept)
		w.step("http://two", accept)
		good := broker(t, channel.Always, [2]string{"one", "a"}, [2]string{"two", "a"})
		broken := broker(t, channel.Always, [2]string{"one", "a"}, [2]string{"two", "a"})
		broken[2].Trigger, broken[2].Subscriptions = new(channel.Trigger), []*channel.Subscription{{UID: "two", Namespace: "ns", Paused: true}}
		w.apply(broken...)
		r := event.ToRecord(typed("1", "a"), backend.Header{Name: "sidestep-triggers", Value: "ns/one,ns/two"})
		if err := w.backend.Publish(t.Context(), "ns/b", &r); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if n, left := len(w.called("http://one")), w.lag("b", "b"); n != 1 || left != 0 {
			t.Errorf("the other Trigger was called %d times, and %d records of the Broker are left", n, left)
		}
		w.apply(good...)
		synctest.Wait()
		if n := len(w.called("http://two")); n != 1 {
			t.Errorf("the Trigger was called %d times once it could be used, want once", n)
		}
	})
}

// Its events that are under way when it is paused do not stay with the Broker, whose window they would fill.
func TestATriggerThatIsPausedStopsNoOthers(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newWorld(t, func(c *channel.Config) { c.Window = 8 })
		defer w.stop()
		var mended atomic.Bool
		w.step("http://one", func(q *egress.Request) egress.Result {
			if mended.Load() {
				return accept(q)
			}
			time.Sleep(time.Second)
			return status(503, "")(q)
		})
		w.step("http://two", accept)
		table := broker(t, channel.Always, [2]string{"one", "a"}, [2]string{"two", "a"})
		w.apply(table...)
		for i := range 8 {
			w.publish("b", typed(fmt.Sprint(i), "a"))
		}
		time.Sleep(time.Second / 2)
		w.apply(pausing(table, "one")...)
		for i := range 100 {
			w.publish("b", typed(fmt.Sprint("more", i), "a"))
		}
		time.Sleep(time.Minute)
		if n, left := len(w.called("http://two")), w.lag("b", "b"); n != 108 || left != 0 {
			t.Errorf("the other Trigger got %d events, want 108; %d records of the Broker are left", n, left)
		}
		mended.Store(true)
		w.apply(table...)
		time.Sleep(time.Minute)
		if left := w.lag("one", "one"); left != 0 {
			t.Errorf("%d events of the Trigger are left", left)
		}
	})
}

// Triggers that ask for it get the events of a key in order, whatever the others do.
func TestATriggerMayHaveItsEventsInOrder(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		w.step("http://ordered", func(r *egress.Request) egress.Result {
			if r.Event.ID == "0" && len(w.called("http://ordered")) < 3 {
				return status(503, "not yet")(r)
			}
			return egress.Result{Status: 202}
		})
		w.step("http://other", accept)
		table := broker(t, channel.Always, [2]string{"ordered", "a"}, [2]string{"other", "a"})
		table[1].Ordered = true
		w.apply(table...)
		var want []string
		for i := range 20 {
			want = append(want, fmt.Sprint(i))
			w.publish("b", typed(fmt.Sprint(i), "a").With(event.Attribute{Name: "partitionkey", Value: "k"}))
		}
		time.Sleep(time.Hour)
		var got []string
		for _, c := range w.called("http://ordered") {
			if len(got) == 0 || got[len(got)-1] != c.event.ID {
				got = append(got, c.event.ID)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("events came in the order %v", got)
		}
		if n := len(w.called("http://other")); n != 20 {
			t.Errorf("the other Trigger got %d events", n)
		}
	})
}

// When the process stops while one Trigger waits, the others do not get the event again.
func TestStoppingRepeatsNoTrigger(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newWorld(t)
		w.step("http://well", accept)
		w.step("http://ill", status(503, "away"))
		table := broker(t, channel.Always, [2]string{"well", "a"}, [2]string{"ill", "a"})
		table[2].Subscriptions[0].Policy.Delay = 500 * time.Millisecond // waits in memory
		w.apply(table...)
		w.publish("b", typed("1", "a"))
		synctest.Wait()
		w.stop()
		w.start()
		w.step("http://ill", accept)
		w.apply(table...)
		time.Sleep(time.Hour)
		synctest.Wait()
		defer w.stop()
		if n := len(w.called("http://well")); n != 1 {
			t.Errorf("the Trigger that works was called %d times", n)
		}
		if n := len(w.called("http://ill")); n != 2 {
			t.Errorf("the one that had failed was called %d times, want 2", n)
		}
	})
}

// All Triggers get a large payload, also one that is done long after the others.
func TestTriggersShareAPayload(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		var early, late [][]byte
		w.step("http://early", keeping(&early))
		began := time.Now()
		w.step("http://late", func(r *egress.Request) egress.Result {
			if time.Since(began) < 3*discarded {
				return egress.Result{Status: 503, Err: egress.ErrStatus}
			}
			return keeping(&late)(r)
		})
		table := broker(t, channel.Always, [2]string{"early", "a"}, [2]string{"late", "a"})
		table[2].Subscriptions[0].Policy.Retry = 100
		w.apply(table...)
		data := randomBytes(1, 10*threshold)
		e := w.large("1", data)
		e.Type = "a"
		w.publish("b", e)
		w.sleep(time.Hour)
		wantData(t, early, data)
		wantData(t, late, data)
	})
}

// circleObserver notes the circles that it is told of.
type circleObserver struct {
	channel.Observer
	told *[]string
}

func (o circleObserver) Circled(broker string, triggers []string) {
	*o.told = append(*o.told, fmt.Sprint(broker, triggers))
}
