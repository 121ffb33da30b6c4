package engine_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func TestChain_AnEventGoesThroughEveryStepInOrder(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always, channel.Colocated} {
		Bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			w := NewWorld(t)
			defer w.Stop()
			for i := range 4 {
				w.Step(fmt.Sprintf("http://s%d", i), PassOn(i))
			}
			w.Apply(Sequence(4, mode, nil)...)
			w.Publish("c0", NewEvent("1"))
			synctest.Wait()
			last := w.Called("http://s3")
			if len(last) != 1 || last[0].Event.Type != "t>0>1>2" || string(last[0].Event.Data) != "data of 1" {
				t.Fatalf("last step saw %+v", last)
			}
			settled := len(w.Endings())
			if want := map[bool]int{true: 1, false: 4}[mode == channel.Always]; settled != want {
				t.Errorf("%d records settled, want %d: how many hops were stored is the mode's promise", settled, want)
			}
			for i := range 4 {
				if n := w.Lag(fmt.Sprintf("c%d", i), fmt.Sprintf("u%d", i)); n != 0 {
					t.Errorf("channel %d: %d records left", i, n)
				}
			}
		})
	}
}

func TestChain_AFanOutIsStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", PassOn(0))
		w.Step("http://s1", Accept)
		w.Step("http://other", Accept)
		seq := Sequence(2, channel.Always, nil)
		seq[1].Subscriptions = append(seq[1].Subscriptions, &channel.Subscription{
			UID: "other", Namespace: "ns", Name: "other", Subscriber: &egress.Target{URL: "http://other"},
		})
		w.Apply(seq...)
		w.Publish("c0", NewEvent("1"))
		synctest.Wait()
		if a, b := len(w.Called("http://s1")), len(w.Called("http://other")); a != 1 || b != 1 {
			t.Errorf("the two subscriptions were called %d and %d times, want once each", a, b)
		}
	})
}

func TestChain_ALongChainIsCheckpointed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		for i := range 4 {
			next := PassOn(i)
			w.Step(fmt.Sprintf("http://s%d", i), func(r *egress.Request) egress.Result {
				time.Sleep(600 * time.Millisecond)
				return next(r)
			})
		}
		w.Apply(Sequence(4, channel.Always, nil)...)
		w.Publish("c0", NewEvent("1"))
		time.Sleep(10 * time.Second)
		// Expect two records: steps 0 and 1 take 1.2 s, more than CheckpointAfter, so the event is stored again before step 2.
		if got := fmt.Sprint(w.Endings()); got != "[completed replied]" {
			t.Errorf("records ended %s", got)
		}
	})
}

// Time spent transferring a large event does not count towards CheckpointAfter, because storing it would take just as long.
func TestChain_TransferTimeCausesNoCheckpoint(t *testing.T) {
	for _, together := range []int{0, 2} {
		Bubble(t, fmt.Sprint(together, " steps in a pod"), func(t *testing.T) {
			w := NewWorld(t)
			if together > 0 {
				inOnePod(w, together)
			}
			defer w.Stop()
			for i := range 4 {
				next := PassOn(i)
				w.Step(fmt.Sprintf("http://s%d", i), func(r *egress.Request) egress.Result {
					time.Sleep(time.Minute + 200*time.Millisecond)
					res := next(r)
					res.Moved = time.Minute
					return res
				})
			}
			w.Apply(Sequence(4, channel.Always, nil)...)
			w.Publish("c0", NewEvent("1"))
			time.Sleep(10 * time.Minute)
			if got := fmt.Sprint(w.Endings()); got != "[completed]" {
				t.Errorf("records ended %s, the event came %s", got, w.Travels())
			}
		})
	}
}

// Time spent queueing for the first step does not count towards CheckpointAfter, because a crash then would lose no work.
func TestChain_WaitingForTheFirstSlotCausesNoCheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", func(q *egress.Request) egress.Result {
			time.Sleep(time.Minute)
			res := PassOn(0)(q)
			res.Waited = time.Minute
			return res
		})
		w.Step("http://s1", Accept)
		w.Apply(Sequence(2, channel.Always, nil)...)
		w.Publish("c0", NewEvent("1"))
		time.Sleep(2 * time.Minute)
		if got := w.Travels(); got != "stored short-circuited" {
			t.Errorf("events came %s", got)
		}
	})
}

func TestChain_ACycleIsStoredOncePerRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		var calls atomic.Int32
		w.Step("http://s0", func(r *egress.Request) egress.Result {
			if calls.Add(1) > 5 {
				return egress.Result{Status: 200}
			}
			return PassOn(0)(r)
		})
		w.Step("http://s1", PassOn(1))
		seq := Sequence(2, channel.Always, nil)
		seq[1].Subscriptions[0].Reply = &channel.Destination{Channel: "ns/c0"}
		w.Apply(seq...)
		w.Publish("c0", NewEvent("1"))
		synctest.Wait()
		if got := fmt.Sprint(w.Endings()); got != "[completed replied replied replied replied replied]" {
			t.Errorf("records ended %s", got)
		}
	})
}

// The short circuit affects only timing (docs/flows/guarantees.md). Steps and sinks receive the same, whether or not events are stored
// between steps.
func TestChain_AttemptsAndDeadLettersAreTheSameWithAndWithoutShortCircuit(t *testing.T) {
	failures := map[string]func(*egress.Request) egress.Result{
		"400 is final":         Status(400, "bad"),
		"500 is retried":       Status(500, strings.Repeat("x", 2000)),
		"429 is retried":       Status(429, ""),
		"no answer is retried": nil,
		"bad reply is final": func(*egress.Request) egress.Result {
			return egress.Result{Status: 200, Err: egress.ErrReply}
		},
	}
	for name, failing := range failures {
		for _, k := range []int{0, 1, 2} {
			t.Run(fmt.Sprintf("%s at step %d", name, k), func(t *testing.T) {
				never := transcript(t, channel.Never, k, failing)
				always := transcript(t, channel.Always, k, failing)
				if never != always {
					t.Errorf("Never:\n%s\nAlways:\n%s", never, always)
				}
				// Running some or all of the steps in a pod must not change what the steps and sinks receive.
				for _, hold := range []map[string][]string{
					{"p0": {"u0", "u1", "u2"}}, {"p0": {"u0", "u1"}}, {"p0": {"u1", "u2"}},
				} {
					for _, mode := range []channel.ShortCircuit{channel.Colocated, channel.Always} {
						if got := transcript(t, mode, k, failing, hold); got != never {
							t.Errorf("Never:\n%s\nmode %d with pods %v:\n%s", never, mode, hold, got)
						}
					}
				}
				// Expect a dead letter in all cases but one: a bad reply from the last step is no failure, as nobody uses it.
				if dead := strings.Contains(never, "http://dls"); dead != (name != "bad reply is final" || k < 2) {
					t.Errorf("dead letter: %t\n%s", dead, never)
				}
			})
		}
	}
}

func transcript(t *testing.T, mode channel.ShortCircuit, k int, failing func(*egress.Request) egress.Result, hold ...map[string][]string) string {
	t.Helper()
	var out strings.Builder
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		for _, h := range hold {
			w.Dispatcher.Close(t.Context())
			w.Pods = &Pods{World: w, Hold: h}
			w.Start()
		}
		for i := range 3 {
			w.Step(fmt.Sprintf("http://s%d", i), PassOn(i))
		}
		w.Step(fmt.Sprintf("http://s%d", k), failing)
		w.Step("http://dls", Accept)
		w.Apply(Sequence(3, mode, func(i int, s *channel.Subscription) {
			s.Policy = egress.Policy{Retry: 2 + i, Delay: time.Second, Backoff: egress.Linear}
			s.DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://dls"}}
		})...)
		w.Publish("c0", NewEvent("1"))
		time.Sleep(5 * time.Minute)
		synctest.Wait()
		w.Mu.Lock()
		defer w.Mu.Unlock()
		for _, c := range w.Calls {
			e := c.Event
			fmt.Fprintf(&out, "%s %s %s %s %v %q\n", c.URL, e.ID, e.Source, e.Type, e.Attributes, e.Data)
		}
	})
	return out.String()
}

func TestChain_ASpilledEventKeepsItsBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", PassOn(0))
		w.Step("http://s1", Status(503, ""))
		w.Apply(Sequence(2, channel.Always, func(i int, s *channel.Subscription) {
			s.Policy = egress.Policy{Retry: 2, Delay: 10 * time.Second, Backoff: egress.Linear}
		})...)
		w.Publish("c0", NewEvent("1"))
		time.Sleep(time.Minute * 2)
		calls := w.Called("http://s1")
		if len(calls) != 3 {
			t.Fatalf("%d attempts, want 3", len(calls))
		}
		for i, least := range []time.Duration{10 * time.Second, 20 * time.Second} {
			// Allow 1 ms less, because the retry's due time is stored in whole milliseconds.
			if got := calls[i+1].At.Sub(calls[i].At); got < least-time.Millisecond {
				t.Errorf("pause %d was %v, want at least %v", i+1, got, least)
			}
		}
		if n := len(w.Called("http://s0")); n != 1 {
			t.Errorf("the step before was called %d times", n)
		}
	})
}

func TestChain_ARecordStaysWhileItsDeadLetterSinkFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", Status(400, "no"))
		w.Step("http://dls", Status(400, "no"))
		w.Apply(Sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
			s.DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://dls"}}
		})...)
		w.Publish("c0", NewEvent("1"))
		time.Sleep(time.Hour)
		synctest.Wait()
		if n := w.Lag("c0", "u0"); n != 1 {
			t.Fatalf("%d records left, want the one", n)
		}
		if s, _ := w.Dispatcher.State("u0"); s.InFlight != 0 {
			t.Errorf("state %+v, want it to wait elsewhere", s)
		}
		if n := len(w.Called("http://s0")); n != 1 {
			t.Errorf("the step was called %d times, want once", n)
		}
		w.Step("http://dls", Accept)
		time.Sleep(5 * time.Minute)
		if n := w.Lag("c0", "u0"); n != 0 {
			t.Errorf("%d records left after the sink recovered", n)
		}
	})
}

// plain is a backend that does not implement backend.SideKeeper.
type plain struct{ backend.Backend }

func TestChain_AFailedReplyDeadLettersTheOriginalAndDoesNotCallTheStepAgain(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always, channel.Colocated} {
		Bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			w := NewWorld(t)
			inOnePod(w, 2)
			defer w.Stop()
			w.Step("http://s0", PassOn(0))
			w.Step("http://s1", PassOn(1))
			w.Step("http://reply", Status(503, "later"))
			w.Step("http://dls", Accept)
			w.Apply(Sequence(2, mode, func(i int, s *channel.Subscription) {
				s.Policy = egress.Policy{Retry: 2}
				s.DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://dls"}}
				if i == 1 {
					s.Reply = &channel.Destination{Target: egress.Target{URL: "http://reply"}}
				}
			})...)
			w.Publish("c0", NewEvent("1"))
			time.Sleep(time.Minute)
			if n := len(w.Called("http://s1")); n != 1 {
				t.Errorf("step called %d times", n)
			}
			if n := len(w.Called("http://reply")); n != 3 {
				t.Errorf("%d attempts at the reply, want 3", n)
			}
			dead := w.Called("http://dls")
			if len(dead) != 1 || dead[0].Event.Type != "t>0" || dead[0].Event.Get("knativeerrordest") != "http://reply" {
				t.Errorf("dead letters %+v, want the event that entered the step", dead)
			}
		})
	}
}

func TestChain_TheRecordIsNotAckedBeforeItsReplyIsStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		w.Stop()
		stuck := &stuckPublisher{Backend: w.Backend}
		w.Backend = stuck
		w.Start()
		w.Step("http://s0", PassOn(0))
		w.Step("http://s1", Accept)
		w.Apply(Sequence(2, channel.Never, nil)...)
		w.Publish("c0", NewEvent("1"))
		synctest.Wait()
		stuck.on.Store(true)
		publishTo(w, t, stuck, "c0", NewEvent("2"))
		time.Sleep(time.Hour)
		if n := w.Lag("c0", "u0"); n != 1 {
			t.Errorf("%d records left in c0, want 1: its reply could not be stored", n)
		}
		stuck.on.Store(false)
		time.Sleep(time.Minute)
		if n := len(w.Called("http://s1")); n != 2 {
			t.Errorf("last step saw %d events, want 2", n)
		}
		if n := len(w.Called("http://s0")); n != 2 {
			t.Errorf("first step saw %d events, want 2: waiting for the store must not call it again", n)
		}
		w.Stop()
	})
}

// stuckPublisher refuses publishes while it is on.
type stuckPublisher struct {
	backend.Backend
	on atomic.Bool
}

func (s *stuckPublisher) Publish(ctx context.Context, log string, r *backend.Record) error {
	if s.on.Load() {
		return fmt.Errorf("stuck: %w", backend.ErrUnavailable)
	}
	return s.Backend.Publish(ctx, log, r)
}

// publishTo writes e directly to the backend that s wraps, so it works even while s refuses publishes.
func publishTo(w *World, t *testing.T, s *stuckPublisher, name string, e *event.Event) {
	t.Helper()
	r := event.ToRecord(e)
	if err := s.Backend.Publish(t.Context(), "ns/"+name, &r); err != nil {
		t.Fatal(err)
	}
}

func TestChain_ParallelBranchesThatEchoAnIDDoNotLoseReplies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		var subs []*channel.Subscription
		for i := range 3 {
			url := fmt.Sprintf("http://b%d", i)
			w.Step(url, PassOn(i))
			subs = append(subs, &channel.Subscription{
				UID: fmt.Sprintf("b%d", i), Namespace: "ns", Name: url, Subscriber: &egress.Target{URL: url},
				Reply: &channel.Destination{Channel: "ns/join"},
			})
		}
		w.Step("http://join", Accept)
		w.Apply(
			&channel.Channel{Namespace: "ns", Name: "in", Subscriptions: subs},
			&channel.Channel{Namespace: "ns", Name: "join", Subscriptions: []*channel.Subscription{
				{UID: "j", Namespace: "ns", Name: "join", Subscriber: &egress.Target{URL: "http://join"}},
			}},
		)
		w.Publish("in", NewEvent("1"))
		w.Publish("in", NewEvent("1"))
		synctest.Wait()
		if n := len(w.Called("http://join")); n != 6 {
			t.Errorf("%d replies arrived, want 6", n)
		}
	})
}

func TestChain_AForgedTriedHeaderIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", Accept)
		w.Apply(Sequence(1, channel.Never, nil)...)
		r := event.ToRecord(NewEvent("1"), backend.Header{
			Name: "sidestep-tried", Value: "1;u0;9;0;400;0;;;" + strings.Repeat("A", 43),
		})
		if err := w.Backend.Publish(t.Context(), "ns/c0", &r); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if n := len(w.Called("http://s0")); n != 1 {
			t.Errorf("step called %d times, want once", n)
		}
	})
}

func TestClose_ReturnsWaitingRecordsToTheBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inMemory := func(c *channel.Config) { c.Backend = plain{c.Backend} }
		w := NewWorld(t, inMemory)
		w.Step("http://s0", Status(503, ""))
		w.Apply(Sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
			s.Policy = egress.Policy{Retry: 5, Delay: time.Hour}
		})...)
		w.Publish("c0", NewEvent("1"))
		synctest.Wait()
		w.Stop() // must not wait for the retry delay of an hour
		if n := w.Lag("c0", "u0"); n != 1 {
			t.Errorf("%d records left, want 1", n)
		}
		w.Start(inMemory)
		w.Step("http://s0", Accept)
		w.Apply(Sequence(1, channel.Never, nil)...)
		synctest.Wait()
		if n := w.Lag("c0", "u0"); n != 0 {
			t.Errorf("%d records left after the restart", n)
		}
		w.Stop()
	})
}

func TestClose_CancelsCallsAtItsDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		hang := &hangingSender{}
		w.Dispatcher.Close(t.Context())
		w.Start(func(c *channel.Config) { c.Sender = hang })
		w.Apply(Sequence(1, channel.Never, nil)...)
		w.Publish("c0", NewEvent("1"))
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := w.Dispatcher.Close(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("close: %v, want a deadline exceeded", err)
		}
		if n := w.Lag("c0", "u0"); n != 1 {
			t.Errorf("%d records left, want 1", n)
		}
	})
}

type hangingSender struct{}

func (hangingSender) Send(ctx context.Context, _ *egress.Request, _ egress.Format, _ time.Duration) egress.Result {
	<-ctx.Done()
	return egress.Result{Err: context.Cause(ctx)}
}

func TestChain_AReplyToAChannelThatIsGoneRunsAgainByTheNewTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", PassOn(0))
		w.Step("http://s1", Accept)
		seq := Sequence(2, channel.Never, nil)
		w.Apply(seq...)
		if err := w.Backend.DeleteLog(t.Context(), "ns/c1"); err != nil {
			t.Fatal(err)
		}
		w.Publish("c0", NewEvent("1"))
		time.Sleep(time.Second)
		if n := w.Lag("c0", "u0"); n != 1 {
			t.Fatalf("%d records left, want 1", n)
		}
		short := Sequence(1, channel.Never, nil)
		w.Apply(short...)
		time.Sleep(time.Hour)
		if n := w.Lag("c0", "u0"); n != 0 {
			t.Errorf("%d records left under the new table", n)
		}
	})
}

func TestChain_ASubscriptionWithoutSubscriberForwardsToItsReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s1", Accept)
		w.Apply(Sequence(2, channel.Always, func(i int, s *channel.Subscription) {
			if i == 0 {
				s.Subscriber = nil
			}
		})...)
		w.Publish("c0", NewEvent("1"))
		synctest.Wait()
		if n := len(w.Called("http://s1")); n != 1 {
			t.Errorf("next step called %d times", n)
		}
	})
}

func TestChain_AReplyTooLargeForTheLogIsAFailureOfTheReply(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
		Bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			w := NewWorld(t)
			defer w.Stop()
			w.Step("http://s0", Reply(func(in *event.Event) *event.Event {
				return &event.Event{SpecVersion: "1.0", ID: "big", Source: "s", Type: "t", Data: make([]byte, 2<<20)}
			}))
			w.Step("http://dls", Accept)
			w.Apply(Sequence(2, mode, func(_ int, s *channel.Subscription) {
				s.DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://dls"}}
			})...)
			w.Publish("c0", NewEvent("1"))
			synctest.Wait()
			dead := w.Called("http://dls")
			if len(dead) != 1 || dead[0].Event.ID != "1" || dead[0].Event.Get("knativeerrorcode") != "413" ||
				dead[0].Event.Get("knativeerrordest") != "http://c1" {
				t.Errorf("dead letters %+v", dead)
			}
		})
	}
}

func TestChain_RestartsAtItsFirstStepIfItsReplyChannelIsMissing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t, func(c *channel.Config) { c.Window = 8 })
		defer w.Stop()
		w.Step("http://s0", PassOn(0))
		w.Step("http://s1", PassOn(1))
		w.Apply(Sequence(2, channel.Always, func(i int, s *channel.Subscription) {
			if i == 1 {
				s.Reply = &channel.Destination{Channel: "ns/missing"}
			}
		})...)
		for _, id := range []string{"1", "2", "3", "4", "5"} {
			w.Publish("c0", NewEvent(id))
		}
		time.Sleep(time.Minute)
		for _, c := range w.Called("http://s1") {
			if c.Event.Type != "t>0" {
				t.Fatalf("step 1 got event %s of type %s, which step 0 has not seen", c.Event.ID, c.Event.Type)
			}
		}
	})
}

// Events for a step with MaxInFlight must queue in its log, which a short circuit or a pod would bypass.
func TestChain_EventsForALimitedStepWaitInItsLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", PassOn(0))
		w.Step("http://s1", PassOn(1))
		w.Step("http://s2", Accept)
		w.Apply(Sequence(3, channel.Always, func(i int, s *channel.Subscription) {
			if i == 1 {
				s.Subscriber.MaxInFlight = 1
			}
		})...)
		w.Publish("c0", NewEvent("1"))
		time.Sleep(time.Minute)
		if got := w.Travels(); got != "stored stored short-circuited" {
			t.Errorf("the event came to the steps %s", got)
		}
	})
}
