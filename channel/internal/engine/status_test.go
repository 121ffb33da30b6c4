package engine_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

var errDown = errors.New("the former broker is away")

// halfDown simulates two brokers, one of which is down. The log named by its log field is on the broker that is down.
type halfDown struct {
	backend.SideKeeper
	log string
}

func (b *halfDown) SideLogs(ctx context.Context) ([]string, error) {
	names, err := b.SideKeeper.SideLogs(ctx)
	return names, errors.Join(err, errDown)
}

func (b *halfDown) SideLogsOf(ctx context.Context, logs []string) ([]string, error) {
	names, err := b.SideKeeper.SideLogs(ctx)
	if slices.Contains(logs, b.log) {
		err = errors.Join(err, errDown)
	}
	return names, err
}

func (b *halfDown) Lag(ctx context.Context, log, group string) (backend.Lag, error) {
	if backend.MainLog(log) == b.log {
		return backend.Lag{}, errDown
	}
	return b.SideKeeper.Lag(ctx, log, group)
}

// silentBackend fails every query about its logs.
type silentBackend struct{ backend.SideKeeper }

func (silentBackend) SideLogs(context.Context) ([]string, error) { return nil, errDown }

func (silentBackend) SideLogsOf(context.Context, []string) ([]string, error) { return nil, errDown }

func (silentBackend) Lag(context.Context, string, string) (backend.Lag, error) {
	return backend.Lag{}, errDown
}

func TestStatus_ListsStepsWhileTheBackendIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t, func(c *channel.Config) { c.Backend = silentBackend{c.Backend.(backend.SideKeeper)} })
		defer w.Stop()
		w.Step("http://s0", Status(200, ""))
		w.Apply(Sequence(2, channel.Never, nil)...)
		all, err := w.Dispatcher.Statuses(t.Context(), func(*channel.Channel, *channel.Subscription) bool { return true })
		if err != nil || len(all) != 2 {
			t.Fatalf("told is %+v, %v", all, err)
		}
		for _, s := range all {
			if !errors.Is(s.Unknown, errDown) {
				t.Errorf("%s: its numbers are unknown because of %v", s.Channel.Name, s.Unknown)
			}
		}
	})
}

// While one broker is down, perhaps for ever, the status and dead letters of channels on other brokers are still shown.
func TestStatus_AnUnavailableBrokerHidesOnlyItsOwnLogs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t, func(c *channel.Config) { c.Backend = &halfDown{c.Backend.(backend.SideKeeper), "ns/c1"} })
		defer w.Stop()
		w.Step("http://s0", Status(400, ""))
		w.Apply(Sequence(2, channel.Never, nil)...)
		w.Publish("c0", NewEvent("1"))
		time.Sleep(time.Minute)
		all, err := w.Dispatcher.Statuses(t.Context(), func(*channel.Channel, *channel.Subscription) bool { return true })
		if err != nil || len(all) != 2 {
			t.Fatalf("told is %+v, %v", all, err)
		}
		for _, s := range all {
			if s.Channel.Name == "c0" && (s.Unknown != nil || s.Kept.Records != 1) || s.Channel.Name == "c1" && !errors.Is(s.Unknown, errDown) {
				t.Errorf("%s: %d dead letters, unknown: %v", s.Channel.Name, s.Kept.Records, s.Unknown)
			}
		}
		of := func(name string) channel.LetterChoice {
			return channel.LetterChoice{Of: func(log string, _ *channel.Subscription) bool { return log == name }}
		}
		if letters, err := w.Dispatcher.Letters(t.Context(), of("ns/c0")); err != nil || len(letters) != 1 {
			t.Errorf("dead letters of c0 are %+v, %v", letters, err)
		}
		if _, err := w.Dispatcher.Letters(t.Context(), of("ns/c1")); !errors.Is(err, errDown) {
			t.Errorf("dead letters of c1: %v; want that some cannot be seen", err)
		}
	})
}

// Each retry stores the event again, but its age must still count from the time when it was first due.
func TestStatus_RetriesDoNotResetTheAgeOfTheOldestEvent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer func() { w.Stop() }()
		w.Step("http://s0", Status(503, ""))
		table := Sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
			s.Policy = egress.Policy{Retry: 1000, Delay: 20 * time.Second, Backoff: egress.Linear}
		})
		w.Apply(table...)
		due := time.Now()
		w.Publish("c0", NewEvent("first"))
		age := func() time.Duration {
			t.Helper()
			oldest := w.Status("seq-0").Unsettled.Oldest
			return oldest.Sub(due).Round(time.Second)
		}
		for i := range 20 {
			time.Sleep(30 * time.Second)
			w.Publish("c0", NewEvent(strconv.Itoa(i)))
			synctest.Wait()
			if late := age(); late != 0 {
				t.Fatalf("after %v the oldest event is due %v later than it is", time.Since(due), late)
			}
		}
		// The age must survive a restart. The new process reads it from the records, so wait until each has been retried.
		w.Stop()
		w.Start()
		w.Apply(table...)
		time.Sleep(10 * time.Minute)
		synctest.Wait()
		if late := age(); late != 0 {
			t.Errorf("after a restart the oldest event is due %v later than it is", late)
		}
		w.Step("http://s0", Accept)
		time.Sleep(time.Hour)
		synctest.Wait()
		if s := w.Status("seq-0"); s.Unsettled.Records != 0 || !s.Unsettled.Oldest.IsZero() {
			t.Errorf("once all are delivered it is %+v", s)
		}
	})
}

// A hanging call must show in the status while it is in flight, although the Observer hears of it only when it ends.
func TestStatus_ShowsCallsInFlightAtTheirStep(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		answer := make(chan struct{})
		w.Step("http://s0", PassOn(0))
		w.Step("http://s1", func(r *egress.Request) egress.Result {
			r.Called.Store(time.Now().UnixNano())
			<-answer
			return egress.Result{Status: 202}
		})
		w.Apply(Sequence(2, channel.Always, nil)...)
		w.Publish("c0", NewEvent("a"))
		w.Publish("c0", NewEvent("b"))
		synctest.Wait()
		began := time.Now()
		time.Sleep(12 * time.Second)
		// The events count for the step that is processing them, although their records are in the first step's log.
		first, second := w.Status("seq-0"), w.Status("seq-1")
		if first.Here() != 0 || !first.Unsettled.Oldest.IsZero() {
			t.Errorf("the first step has %d events, since %v", first.Here(), first.Unsettled.Oldest)
		}
		if second.Here() != 2 || second.Attempts != 2 || !second.Since.Equal(began) || !second.Unsettled.Oldest.Equal(began) ||
			!second.Until.Equal(began.Add(channel.DefaultAttemptTimeout)) {
			t.Errorf("the second step has %d events: %+v", second.Here(), second)
		}
		var at []string
		w.Dispatcher.UnderWay(func(u *channel.UnderWay) {
			at = append(at, u.Event.ID+" at "+u.Subscription.Name)
			if !u.Start.Equal(began) || !u.Called.Equal(began) || u.Timeout != channel.DefaultAttemptTimeout || u.Record != "u0" {
				t.Errorf("under way is %+v, since %v", u, began)
			}
		})
		if slices.Sort(at); !slices.Equal(at, []string{"a at seq-1", "b at seq-1"}) {
			t.Errorf("under way are %q", at)
		}
		close(answer)
		synctest.Wait()
		w.Dispatcher.UnderWay(func(u *channel.UnderWay) { t.Errorf("%s is still under way", u.Event.ID) })
	})
}

// routes is a RouteObserver that records the reported routes.
type routes struct {
	*World
	mu    sync.Mutex
	found []string
}

func (r *routes) Routed(route *channel.Route) {
	r.mu.Lock()
	defer r.mu.Unlock()
	from := "outside"
	if route.From != nil {
		from = route.From.Name
	}
	r.found = append(r.found, route.Event.Type+" from "+from+" for "+route.For)
}

func TestRouteObserver_ReceivesTheTriggersOfEachEvent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var told *routes
		w := NewWorld(t, func(c *channel.Config) {
			told = &routes{World: c.Observer.(*World)}
			c.Observer = told
		})
		defer w.Stop()
		w.Step("http://x", Answering("none"))
		w.Step("http://y", Accept)
		w.Step("http://z", Accept)
		w.Apply(Broker(t, channel.Always, [2]string{"x", "one"}, [2]string{"y", "two"}, [2]string{"z", "two"})...)
		for _, eventType := range []string{"one", "two", "other"} {
			w.Publish("b", Typed(eventType, eventType))
			synctest.Wait()
		}
		// Compare in sorted order, because a step may answer before the route of its input is reported.
		want := []string{"none from x for ", "one from outside for ns/x", "other from outside for ", "two from outside for ns/y,ns/z"}
		if told.mu.Lock(); !slices.Equal(slices.Sorted(slices.Values(told.found)), want) {
			t.Errorf("told was %q, want %q", told.found, want)
		}
		told.mu.Unlock()
		if w.UnwantedEvents != 2 {
			t.Errorf("%d events are unwanted", w.UnwantedEvents)
		}
	})
}

// Each step's status names the step that could follow it in a pod, even if no pod runs both.
func TestStatus_NamesTheStepThatCouldFollowInAPod(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		mode channel.ShortCircuit
		edit func(i int, s *channel.Subscription)
		want string
	}{
		{"all", channel.Colocated, nil, "ns/seq-1 ns/seq-2 - "},
		{"never", channel.Never, nil, "- - - "},
		{"one that must not run twice", channel.Always, func(i int, s *channel.Subscription) { s.Unrepeatable = i == 1 }, "- - - "},
		{"one that is limited", channel.Always, func(i int, s *channel.Subscription) {
			if i == 0 {
				s.Subscriber.MaxInFlight = 1
			}
		}, "- ns/seq-2 - "},
		{"one with a shadow", channel.Always, func(i int, s *channel.Subscription) {
			if i == 2 {
				s.Shadow = &channel.Shadow{Target: egress.Target{URL: "http://shadow"}, Share: 1}
			}
		}, "ns/seq-1 - - "},
	} {
		w := NewWorld(t)
		w.Apply(Sequence(3, tt.mode, tt.edit)...)
		next := make(map[string]string)
		all, err := w.Dispatcher.Statuses(t.Context(), func(*channel.Channel, *channel.Subscription) bool { return true })
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range all {
			next[s.Subscription.UID] = "- "
			if s.Next != nil {
				next[s.Subscription.UID] = s.Next.FullName() + " "
			}
		}
		if got := next["u0"] + next["u1"] + next["u2"]; got != tt.want {
			t.Errorf("%s: after the steps come %s, want %s", tt.name, got, tt.want)
		}
		w.Stop()
	}
}

func TestStatus_ShowsACallInFlightAtItsStepAfterAnEdit(t *testing.T) {
	for _, edited := range []string{"xabc", "acb", "bc"} {
		Bubble(t, edited, func(t *testing.T) {
			w := NewEditWorld(t, 500)
			defer w.Stop()
			w.Step("http://b", After(10*time.Second, Accept))
			w.Edit("abc")
			w.Publish("c0", NewEvent("1"))
			time.Sleep(time.Second)
			w.Edit(edited)
			all, err := w.Dispatcher.Statuses(t.Context(), EveryStep)
			if err != nil {
				t.Fatal(err)
			}
			for _, s := range all {
				if url := s.Subscription.Subscriber.URL; (s.Here() > 0) != (url == "http://b") {
					t.Errorf("%s has %d events", url, s.Here())
				}
			}
		})
	}
}
