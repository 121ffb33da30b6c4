package engine_test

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
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/filter"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

func TestBroker_AnEventGoesToTheTriggersThatWantIt(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		for _, name := range []string{"one", "two", "three"} {
			w.Step("http://"+name, Accept)
		}
		w.Apply(Broker(t, channel.Always, [2]string{"one", "a"}, [2]string{"two", "b"}, [2]string{"three", "b"})...)
		w.Publish("b", Typed("1", "a"))
		w.Publish("b", Typed("2", "b"))
		w.Publish("b", Typed("3", "c"))
		synctest.Wait()
		for name, want := range map[string]string{"one": "1", "two": "2", "three": "2"} {
			if calls := w.Called("http://" + name); len(calls) != 1 || calls[0].Event.ID != want {
				t.Errorf("Trigger %s was called with %v, want event %s", name, calls, want)
			}
		}
		if w.UnwantedEvents != 1 {
			t.Errorf("%d events were unwanted, want 1", w.UnwantedEvents)
		}
		if left := w.Lag("b", "b") + w.Lag("one", "one") + w.Lag("two", "two") + w.Lag("three", "three"); left != 0 {
			t.Errorf("%d records are left", left)
		}
		v := w.Dispatcher.Hold()
		defer v.Release()
		if v.ByName("ns", "one") != nil {
			t.Error("the channel of a Trigger takes events from outside")
		}
	})
}

// When each Trigger's answer matches the next Trigger, only the first event is stored. With the short circuit off, all are.
func TestBroker_ACascadeIsStoredOnce(t *testing.T) {
	for mode, want := range map[channel.ShortCircuit]string{
		channel.Always: "stored short-circuited short-circuited",
		channel.Never:  "stored stored stored",
	} {
		Bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			w := NewWorld(t)
			defer w.Stop()
			w.Step("http://one", Answering("b"))
			w.Step("http://two", Answering("c"))
			w.Step("http://three", Answering("nobody wants this"))
			w.Apply(Broker(t, mode, [2]string{"one", "a"}, [2]string{"two", "b"}, [2]string{"three", "c"})...)
			w.Publish("b", Typed("1", "a"))
			synctest.Wait()
			if got := w.Travels(); got != want {
				t.Errorf("events came to their steps %s, want %s", got, want)
			}
			if calls := w.Called("http://three"); len(calls) != 1 || calls[0].Event.Type != "c" {
				t.Errorf("the last Trigger got %v", calls)
			}
			if w.UnwantedEvents != 1 {
				t.Errorf("%d events were unwanted, want 1", w.UnwantedEvents)
			}
		})
	}
}

// If a Trigger's step limits its concurrent calls, events for it are stored first, because they may have to wait.
func TestBroker_ACascadeIsStoredBeforeALimitedStep(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://one", Answering("b"))
		w.Step("http://two", Accept)
		table := Broker(t, channel.Always, [2]string{"one", "a"}, [2]string{"two", "b"})
		table[2].Subscriptions[0].Subscriber.MaxInFlight = 1
		w.Apply(table...)
		w.Publish("b", Typed("1", "a"))
		synctest.Wait()
		if got, want := w.Travels(), "stored stored"; got != want {
			t.Errorf("events came to their steps %s, want %s", got, want)
		}
	})
}

// The failing Trigger gets its retries, and the other Triggers still receive the event only once.
func TestBroker_RetriesOnlyTheTriggerThatFails(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://well", Accept)
		w.Step("http://ill", Status(503, "away"))
		w.Apply(Broker(t, channel.Always, [2]string{"well", "a"}, [2]string{"ill", "a"})...)
		w.Publish("b", Typed("1", "a"))
		time.Sleep(time.Hour)
		synctest.Wait()
		if n := len(w.Called("http://well")); n != 1 {
			t.Errorf("the Trigger that works was called %d times", n)
		}
		if n := len(w.Called("http://ill")); n != 4 {
			t.Errorf("the Trigger that fails was called %d times, want 4", n)
		}
		if l := w.Letters(channel.DeadLetterQuery{}); len(l) != 1 || l[0].Subscription != "ns/ill" || l[0].Attempts != 4 {
			t.Errorf("dead letters: %+v", l)
		}
		if left := w.Lag("b", "b") + w.Lag("ill", "ill"); left != 0 {
			t.Errorf("%d records are left", left)
		}
	})
}

// A permanent failure is reported to the Observer with the failing Trigger's name and the cause.
func TestBroker_ReportsTheTriggerAndCauseOfADeadLetter(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://well", Accept)
		w.Step("http://ill", Status(400, "no"))
		w.Apply(Broker(t, channel.Always, [2]string{"well", "a"}, [2]string{"ill", "a"})...)
		w.Publish("b", Typed("1", "a"))
		time.Sleep(time.Hour)
		synctest.Wait()
		w.Mu.Lock()
		defer w.Mu.Unlock()
		if want := []string{"ns/ill: answered-4xx"}; !slices.Equal(w.Failed, want) {
			t.Errorf("events that failed for good: %q, want %q", w.Failed, want)
		}
	})
}

func TestBroker_StopsAndReportsACycleOfTriggers(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Always, channel.Never} {
		Bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			var told []string
			log := new(testlog.Buffer)
			w := NewWorld(t, func(c *channel.Config) {
				c.Logger, c.Observer = log.Logger(), circleObserver{c.Observer, &told}
			})
			defer w.Stop()
			w.Step("http://one", Answering("b"))
			w.Step("http://two", Answering("a"))
			w.Step("http://before", Answering("a"))
			all := Broker(t, mode, [2]string{"one", "a"}, [2]string{"two", "b"}, [2]string{"before", "c"})
			w.Apply(all...)
			w.Publish("b", Typed("1", "a"))
			time.Sleep(30 * time.Second)
			one, before := all[1].Subscriptions[0], all[3].Subscriptions[0]
			if got := w.Dispatcher.CircleOf(one) + "; " + w.Dispatcher.CircleOf(before); got != "ns/one, ns/two; " {
				t.Errorf("the circles of a Trigger in it and of another are %q", got)
			}
			if got := fmt.Sprint(w.Dispatcher.Circles()); got != "map[ns/b:[ns/one ns/two]]" {
				t.Errorf("the circles are %s", got)
			}
			time.Sleep(2 * time.Minute)
			if got, all := w.Dispatcher.CircleOf(one), w.Dispatcher.Circles(); got != "" || len(all) > 0 {
				t.Errorf("a circle that has ended is still named: %q, %v", got, all)
			}
			w.Publish("b", Typed("2", "c")) // the same cycle must not be reported twice
			time.Sleep(time.Minute)
			synctest.Wait()
			if want := []string{"ns/b[ns/one ns/two]"}; !slices.Equal(told, want) || strings.Count(log.String(), `triggers="ns/one, ns/two"`) != 1 {
				t.Errorf("told of circles %q, want %q; the log is\n%s", told, want, log)
			}
			if n := len(w.Called("http://one")) + len(w.Called("http://two")); n != 509 { // 255 calls for each event, minus the one call of "before"
				t.Errorf("%d steps ran, want 509", n)
			}
			l := w.Letters(channel.DeadLetterQuery{})
			if len(l) != 2 || !strings.Contains(l[0].Reason, "in a circle: ns/one, ns/two") {
				t.Errorf("dead letters: %+v", l)
			}
		})
	}
	// Another Broker that forwards an event sets knativebrokerttl. That limit on further replies must apply here too.
	w := NewWorld(t)
	defer w.Stop()
	w.Apply(Broker(t, channel.Always)...)
	v := w.Dispatcher.Hold()
	defer v.Release()
	e := NewEvent("1").With(event.Attribute{Name: "knativebrokerttl", Value: "0"})
	if err := w.Dispatcher.Publish(t.Context(), v.ByName("ns", "b"), e); err == nil || !strings.Contains(err.Error(), "knativebrokerttl is 0") {
		t.Errorf("error %v, want one about knativebrokerttl", err)
	}
}

// A reply that is posted to a Broker's URL must carry the remaining knativebrokerttl, so that reply loops still end.
func TestBroker_AReplyToItsURLCarriesTheRemainingTTL(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://one", Answering("b"))
		w.Step("http://b.ns", Accept)
		all := Broker(t, channel.Always, [2]string{"one", "a"})
		all[1].Subscriptions[0].Reply = &channel.Destination{Target: egress.Target{URL: "http://b.ns"}}
		w.Apply(all...)
		for id, ttl := range map[string]string{"1": "9", "2": "2"} {
			w.Publish("b", Typed(id, "a").With(event.Attribute{Name: "knativebrokerttl", Value: ttl}))
		}
		time.Sleep(time.Hour) // allow time to create the side log for dead letters and to store one there
		synctest.Wait()
		if calls := w.Called("http://b.ns"); len(calls) != 1 || calls[0].Event.ID != "1" || calls[0].Event.Get("knativebrokerttl") != "8" {
			t.Errorf("the Broker was sent %+v", calls)
		}
		if l := w.Letters(channel.DeadLetterQuery{}); len(l) != 1 || !strings.Contains(l[0].Reason, "in a circle") {
			t.Errorf("dead letters: %+v", l)
		}
	})
}

func TestBroker_ASlowTriggerBlocksNoOther(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://quick", Accept)
		w.Step("http://slow", func(*egress.Request) egress.Result {
			time.Sleep(time.Minute)
			return egress.Result{Status: 202}
		})
		w.Apply(Broker(t, channel.Always, [2]string{"quick", "a"}, [2]string{"slow", "a"})...)
		const events = 2000
		for i := range events {
			w.Publish("b", Typed(fmt.Sprint(i), "a"))
			time.Sleep(time.Millisecond)
		}
		time.Sleep(time.Second)
		if n := len(w.Called("http://quick")); n != events {
			t.Errorf("the quick Trigger got %d events meanwhile, want %d", n, events)
		}
		time.Sleep(time.Hour)
		if n := len(w.Called("http://slow")); n != events {
			t.Errorf("the slow Trigger got %d events in the end, want %d", n, events)
		}
	})
}

// An event reaches the Triggers that matched when it was accepted, even if a filter has changed since. Deleted Triggers are skipped.
func TestBroker_EventsGoToTheTriggersThatTheyWereAcceptedFor(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://kept", Accept)
		w.Step("http://changed", Accept)
		w.Apply(Broker(t, channel.Always, [2]string{"kept", "a"}, [2]string{"changed", "b"})...)
		r := event.ToRecord(Typed("1", "a"), backend.Header{Name: "sidestep-triggers", Value: "ns/kept,ns/changed,ns/gone"})
		if err := w.Backend.Publish(t.Context(), "ns/b", &r); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		for _, name := range []string{"kept", "changed"} {
			if n := len(w.Called("http://" + name)); n != 1 {
				t.Errorf("Trigger %s was called %d times, want once", name, n)
			}
		}
		if left := w.Lag("b", "b"); left != 0 {
			t.Errorf("%d records are left", left)
		}
	})
}

// A Trigger that is temporarily unusable is paused. It matches no new events, but keeps the events already accepted for it.
func TestBroker_AcceptedEventsWaitForAnUnusableTrigger(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://one", Accept)
		w.Step("http://two", Accept)
		good := Broker(t, channel.Always, [2]string{"one", "a"}, [2]string{"two", "a"})
		broken := Broker(t, channel.Always, [2]string{"one", "a"}, [2]string{"two", "a"})
		broken[2].Trigger, broken[2].Subscriptions = new(channel.Trigger), []*channel.Subscription{{UID: "two", Namespace: "ns", Paused: true}}
		w.Apply(broken...)
		r := event.ToRecord(Typed("1", "a"), backend.Header{Name: "sidestep-triggers", Value: "ns/one,ns/two"})
		if err := w.Backend.Publish(t.Context(), "ns/b", &r); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if n, left := len(w.Called("http://one")), w.Lag("b", "b"); n != 1 || left != 0 {
			t.Errorf("the other Trigger was called %d times, and %d records of the Broker are left", n, left)
		}
		w.Apply(good...)
		synctest.Wait()
		if n := len(w.Called("http://two")); n != 1 {
			t.Errorf("the Trigger was called %d times once it could be used, want once", n)
		}
	})
}

// When a Trigger is paused, its events in flight must leave the Broker's log, or they would fill the Broker's window.
func TestBroker_ATriggerThatIsPausedStopsNoOthers(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewWorld(t, func(c *channel.Config) { c.Window = 8 })
		defer w.Stop()
		var mended atomic.Bool
		w.Step("http://one", func(q *egress.Request) egress.Result {
			if mended.Load() {
				return Accept(q)
			}
			time.Sleep(time.Second)
			return Status(503, "")(q)
		})
		w.Step("http://two", Accept)
		table := Broker(t, channel.Always, [2]string{"one", "a"}, [2]string{"two", "a"})
		w.Apply(table...)
		for i := range 8 {
			w.Publish("b", Typed(fmt.Sprint(i), "a"))
		}
		time.Sleep(time.Second / 2)
		w.Apply(Pausing(table, "one")...)
		for i := range 100 {
			w.Publish("b", Typed(fmt.Sprint("more", i), "a"))
		}
		time.Sleep(time.Minute)
		if n, left := len(w.Called("http://two")), w.Lag("b", "b"); n != 108 || left != 0 {
			t.Errorf("the other Trigger got %d events, want 108; %d records of the Broker are left", n, left)
		}
		mended.Store(true)
		w.Apply(table...)
		time.Sleep(time.Minute)
		if left := w.Lag("one", "one"); left != 0 {
			t.Errorf("%d events of the Trigger are left", left)
		}
	})
}

// An ordered Trigger receives the events of a key in order, even if the other Triggers are unordered.
func TestBroker_ATriggerMayHaveItsEventsInOrder(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://ordered", func(r *egress.Request) egress.Result {
			if r.Event.ID == "0" && len(w.Called("http://ordered")) < 3 {
				return Status(503, "not yet")(r)
			}
			return egress.Result{Status: 202}
		})
		w.Step("http://other", Accept)
		table := Broker(t, channel.Always, [2]string{"ordered", "a"}, [2]string{"other", "a"})
		table[1].Ordered = true
		w.Apply(table...)
		var want []string
		for i := range 20 {
			want = append(want, fmt.Sprint(i))
			w.Publish("b", Typed(fmt.Sprint(i), "a").With(event.Attribute{Name: "partitionkey", Value: "k"}))
		}
		time.Sleep(time.Hour)
		var got []string
		for _, c := range w.Called("http://ordered") {
			if len(got) == 0 || got[len(got)-1] != c.Event.ID {
				got = append(got, c.Event.ID)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("events came in the order %v", got)
		}
		if n := len(w.Called("http://other")); n != 20 {
			t.Errorf("the other Trigger got %d events", n)
		}
	})
}

// If the process stops while one Trigger waits for a retry, the other Triggers do not receive the event again.
func TestBroker_StoppingRepeatsNoTrigger(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewWorld(t)
		w.Step("http://well", Accept)
		w.Step("http://ill", Status(503, "away"))
		table := Broker(t, channel.Always, [2]string{"well", "a"}, [2]string{"ill", "a"})
		table[2].Subscriptions[0].Policy.Delay = 500 * time.Millisecond // a delay this short makes the event wait for its retry in memory
		w.Apply(table...)
		w.Publish("b", Typed("1", "a"))
		synctest.Wait()
		w.Stop()
		w.Start()
		w.Step("http://ill", Accept)
		w.Apply(table...)
		time.Sleep(time.Hour)
		synctest.Wait()
		defer w.Stop()
		if n := len(w.Called("http://well")); n != 1 {
			t.Errorf("the Trigger that works was called %d times", n)
		}
		if n := len(w.Called("http://ill")); n != 2 {
			t.Errorf("the one that had failed was called %d times, want 2", n)
		}
	})
}

// Every Trigger can read a large payload, even a Trigger that succeeds long after the others.
func TestBroker_TriggersShareAPayload(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		var early, late [][]byte
		w.Step("http://early", Keeping(&early))
		began := time.Now()
		w.Step("http://late", func(r *egress.Request) egress.Result {
			if time.Since(began) < 3*Discarded {
				return egress.Result{Status: 503, Err: egress.ErrStatus}
			}
			return Keeping(&late)(r)
		})
		table := Broker(t, channel.Always, [2]string{"early", "a"}, [2]string{"late", "a"})
		table[2].Subscriptions[0].Policy.Retry = 100
		w.Apply(table...)
		data := RandomBytes(1, 10*Threshold)
		e := w.Large("1", data)
		e.Type = "a"
		w.Publish("b", e)
		w.Sleep(time.Hour)
		WantData(t, early, data)
		WantData(t, late, data)
	})
}

// circleObserver records the Trigger cycles that the engine reports.
type circleObserver struct {
	channel.Observer
	told *[]string
}

func (o circleObserver) Circled(broker string, triggers []string) {
	*o.told = append(*o.told, fmt.Sprint(broker, triggers))
}

// withPods restarts w with pods. The given map lists the UIDs of each pod's steps, by pod name.
func withPods(w *World, hold map[string][]string) *Pods {
	p := &Pods{World: w, Hold: hold}
	w.Pods = p
	w.Dispatcher.Close(w.T.Context())
	w.Start()
	return p
}

// Triggers whose steps share a pod run one after another in that pod, whatever their order in the table. The dispatcher takes
// over where the pod cannot evaluate a filter or run a step.
func TestBroker_ACascadeRunsWithinAPod(t *testing.T) {
	for name, tt := range map[string]struct {
		mode          channel.ShortCircuit
		edit          func(table []*channel.Channel)
		runs, travels string
	}{
		"all of it": {channel.Colocated, nil, "[p:3]", "stored colocated colocated"},
		"never":     {channel.Never, nil, "[]", "stored stored stored"},
		"one that must not run twice": {channel.Colocated, func(table []*channel.Channel) {
			table[1].Subscriptions[0].Unrepeatable = true
		}, "[p:2]", "stored colocated stored"},
		"one that is limited": {channel.Colocated, func(table []*channel.Channel) {
			table[1].Subscriptions[0].Subscriber.MaxInFlight = 1
		}, "[p:2]", "stored colocated stored"},
		"one with a shadow": {channel.Colocated, func(table []*channel.Channel) {
			table[1].Subscriptions[0].Shadow = &channel.Shadow{Target: egress.Target{URL: "http://shadow"}, Share: 1}
		}, "[p:2]", "stored colocated stored"},
		"one with an order": {channel.Colocated, func(table []*channel.Channel) { table[1].Ordered = true }, "[p:2 p:3]", "stored colocated stored"},
		"one that an expression chooses": {channel.Always, func(table []*channel.Channel) {
			table[1].Trigger.Filter, _ = filter.New(filter.Spec{CESQL: "type = 'c'"})
		}, "[]", "stored short-circuited short-circuited"}, // no pod is used, as a CESQL filter might overlap with the other filters
	} {
		Bubble(t, name, func(t *testing.T) {
			w := NewWorld(t)
			p := withPods(w, map[string][]string{"p": {"one", "two", "three"}})
			defer w.Stop()
			w.Step("http://one", Answering("b"))
			w.Step("http://two", Answering("c"))
			w.Step("http://three", Accept)
			table := Broker(t, tt.mode, [2]string{"three", "c"}, [2]string{"one", "a"}, [2]string{"two", "b"})
			if tt.edit != nil {
				tt.edit(table)
			}
			w.Apply(table...)
			w.Publish("b", Typed("1", "a"))
			synctest.Wait()
			if got := w.Travels(); got != tt.travels {
				t.Errorf("events came to their steps %s, want %s", got, tt.travels)
			}
			if got := fmt.Sprint(p.Runs); got != tt.runs && tt.runs != "" {
				t.Errorf("runs %s, want %s", got, tt.runs)
			}
			if calls := w.Called("http://three"); len(calls) != 1 || calls[0].Event.Type != "c" {
				t.Errorf("the last Trigger got %v", calls)
			}
		})
	}
}

// Two Triggers that answer each other endlessly are stopped after 255 replies, whether or not they run in a pod.
func TestBroker_StopsACycleWithinAPod(t *testing.T) {
	var calls []int
	for _, hold := range [][]string{nil, {"one", "two"}} {
		Bubble(t, fmt.Sprint(hold), func(t *testing.T) {
			w := NewWorld(t)
			withPods(w, map[string][]string{"p": hold})
			defer w.Stop()
			w.Step("http://one", Answering("b"))
			w.Step("http://two", Answering("a"))
			w.Step("http://dls", Accept)
			table := Broker(t, channel.Always, [2]string{"one", "a"}, [2]string{"two", "b"})
			for _, c := range table[1:] {
				c.Subscriptions[0].DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://dls"}}
			}
			w.Apply(table...)
			w.Publish("b", Typed("1", "a"))
			time.Sleep(time.Minute)
			if n := len(w.Called("http://dls")); n != 1 {
				t.Errorf("%d dead letters, want 1", n)
			}
			calls = append(calls, len(w.Called("http://one")), len(w.Called("http://two")))
		})
	}
	// Allow 2 more calls in a pod: the last two steps run again there, to recover the event for the dead letter.
	if n := calls[0] + calls[1]; n != 255 || calls[2]+calls[3] < n || calls[2]+calls[3] > n+2 {
		t.Errorf("calls %v, want 255 together, and up to 2 more in a pod", calls)
	}
}

// With the short circuit off, on, and within a pod, the same Triggers get the same events.
func TestBroker_TriggersGetTheSameHoweverEventsTravel(t *testing.T) {
	var want []string
	for _, tt := range []struct {
		name string
		mode channel.ShortCircuit
		hold map[string][]string
	}{
		{"off", channel.Never, nil},
		{"on", channel.Always, nil},
		{"within a pod", channel.Colocated, map[string][]string{"p": {"t0", "t1", "t2", "t3", "t4"}}},
		{"within two pods", channel.Always, map[string][]string{"p": {"t0", "t1"}, "q": {"t2", "t3", "t4"}}},
	} {
		Bubble(t, tt.name, func(t *testing.T) {
			w := NewWorld(t)
			p := withPods(w, tt.hold)
			defer w.Stop()
			var triggers [][2]string
			for i := range 5 {
				name := fmt.Sprint("t", i)
				triggers = append(triggers, [2]string{name, fmt.Sprint("type", i)})
				w.Step("http://"+name, func(r *egress.Request) egress.Result {
					// The answer's type depends on the event's id, so that some events go to the next Trigger and others skip one.
					return Answering(fmt.Sprint("type", i+1+len(r.Event.ID)%2))(r)
				})
			}
			table := Broker(t, tt.mode, append(triggers, [2]string{"t5", "type3"})...) // t5 matches the same type as t3
			w.Step("http://t5", Accept)
			w.Apply(table...)
			for i := range 20 {
				w.Publish("b", Typed(fmt.Sprint(1<<i), fmt.Sprint("type", i%3)))
			}
			time.Sleep(time.Minute)
			var got []string
			for i := range 6 {
				for _, c := range w.Called(fmt.Sprint("http://t", i)) {
					got = append(got, fmt.Sprint(i, " ", c.Event.ID, " ", c.Event.Type))
				}
			}
			slices.Sort(got)
			if want == nil {
				want = got
			}
			if !slices.Equal(got, want) {
				t.Errorf("got  %v\nwant %v", got, want)
			}
			if tt.hold != nil && len(p.Runs) == 0 {
				t.Error("nothing ran in a pod")
			}
		})
	}
}

func TestBroker_LosesNoEventInFlightWhenItIsRemovedAndRestored(t *testing.T) {
	Bubble(t, "with its Triggers", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://one", Accept)
		w.Step("http://two", Accept)
		apply := func() {
			all := Broker(t, channel.Always, [2]string{"one", "a"}, [2]string{"two", "a"})
			all[0].Deduplicate = time.Hour // the duplicate check uses the slow store, so the Broker is removed in mid-delivery
			w.Apply(all...)
		}
		apply()
		w.Blobs.SetPlan(func(faultstore.Op, string) error { time.Sleep(time.Second); return nil })
		time.AfterFunc(time.Millisecond, func() {
			if _, err := w.Dispatcher.Apply(new(channel.Table)); err != nil {
				t.Error(err)
			}
		})
		w.Publish("b", Typed("1", "a"))
		w.Sleep(time.Minute)
		w.Blobs.SetPlan(nil)
		apply()
		w.Sleep(time.Minute)
		if one, two := len(w.Called("http://one")), len(w.Called("http://two")); one != 1 || two != 1 {
			t.Errorf("the Triggers have got %d and %d events", one, two)
		}
	})
}

func TestBroker_MovedRecordsReachTheirTriggersFromASideLog(t *testing.T) {
	JoinTest(t, func(w *World) {
		table := JoiningTrigger(join.Spec{Within: time.Hour})
		table[1].Join = nil
		other := *table[1]
		other.Name, other.Subscriptions = "bill", []*channel.Subscription{{UID: "bill", Namespace: "ns", Name: "bill", Subscriber: table[1].Subscriptions[0].Subscriber}}
		// Add a second Trigger, because an event that matches only one Trigger is not stored in the Broker's log.
		table = append(table, &other)
		w.Apply(Pausing(table, "broker")...)
		w.Publish("broker", OfOrder("1", "paid", "7"))
		table[0].Subscriptions[0].UID = "new"
		move := records.Move{From: records.Group{Log: "ns/broker", Name: "broker"}, To: records.Group{Log: "ns/broker", Name: "new"}, Purpose: channel.HeldPurpose}
		if lag := w.Lag("broker", "broker"); lag != 1 {
			w.T.Fatalf("the Broker has %d records", lag)
		}
		w.Apply(table...)
		if err := move.Run(w.T.Context(), w.Backend); err != nil {
			w.T.Fatal(err)
		}
		time.Sleep(time.Minute)
		if n := len(w.Called("http://reply")); n != 2 {
			w.T.Errorf("two Triggers have made %d calls", n)
		}
	})
}

func TestEngine_MakesADeadLetterOfARecordThatIsNoEvent(t *testing.T) {
	for log, want := range map[string]int{"ns/one": 1, "ns/b": 2} {
		Bubble(t, log, func(t *testing.T) {
			w := NewWorld(t)
			defer w.Stop()
			w.Step("http://sink", Accept)
			table := func() []*channel.Channel {
				return Broker(t, channel.Always, [2]string{"one", "a"}, [2]string{"two", "b"})
			}
			w.Apply(table()...)
			Check(w.Backend.Publish(t.Context(), log, &backend.Record{Header: []backend.Header{{Name: "ce-id", Value: "7"}}, Data: []byte("junk")}))
			time.Sleep(time.Minute)
			if l := w.AllLetters(); len(l) != want {
				t.Fatalf("dead letters: %+v", l)
			}
			withSink := table()
			withSink[1].Subscriptions[0].DeadLetter = ToURL("sink")
			w.Apply(withSink...)
			w.RedriveAll()
			time.Sleep(time.Minute)
			got := w.Called("http://sink")
			if len(w.Called("http://one")) > 0 || len(got) != 1 || string(got[0].Event.Data) != "junk" || got[0].Event.Get("recordheaders") != "ce-id=7" {
				t.Errorf("after a redrive the sink got %+v, and the step %+v", got, w.Called("http://one"))
			}
		})
	}
}
