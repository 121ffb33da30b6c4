package engine_test

import (
	"errors"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// onSlowStore returns a world with head starts enabled, whose backend applies the fault f to every publish.
func onSlowStore(t *testing.T, f faultbackend.Fault) *World {
	w := NewWorld(t)
	w.Stop()
	w.Backend = faultbackend.New(w.Store.Connect(), faultbackend.Random(1, faultbackend.Chance{Op: faultbackend.Publish, Probability: 1, Fault: f}))
	w.Start(func(c *channel.Config) { c.HeadStart = func(string) bool { return true } })
	return w
}

func tryToPublish(w *World, id string) error {
	v := w.Dispatcher.Hold()
	defer v.Release()
	return w.Dispatcher.Publish(w.T.Context(), v.ByName("ns", "c0"), NewEvent(id))
}

func TestHeadStart_StepsRunWhileTheRecordIsWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := onSlowStore(t, faultbackend.Fault{Delay: time.Second})
		defer w.Stop()
		w.Step("http://s0", PassOn(0))
		w.Step("http://s1", Accept)
		w.Apply(Sequence(2, channel.Always, nil)...)
		synctest.Wait() // wait until the subscriptions are open
		began := time.Now()
		if err := tryToPublish(w, "1"); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took != time.Second {
			t.Errorf("the event was accepted after %v, want 1s: once it was written", took)
		}
		synctest.Wait()
		for _, url := range []string{"http://s0", "http://s1"} {
			if calls := w.Called(url); len(calls) != 1 || calls[0].At != began {
				t.Errorf("%s was called %v, want once, at once", url, calls)
			}
		}
		if lag := w.Lag("c0", "u0"); lag != 0 {
			t.Errorf("%d records are not settled", lag)
		}
	})
}

// Storing an answer, sending a dead letter and retrying must all wait until the event's own record is stored.
func TestHeadStart_AnswersRetriesAndDeadLettersWaitForTheRecord(t *testing.T) {
	dead := func(_ int, s *channel.Subscription) {
		s.Policy.Retry = 1
		s.DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://dead"}}
	}
	for name, tt := range map[string]struct {
		mode  channel.ShortCircuit
		step  func(*egress.Request) egress.Result
		after string // a URL that must not be called before the record is stored
	}{
		"stored answer": {channel.Never, PassOn(0), "http://s1"},
		"dead letter":   {channel.Always, Status(400, "no"), "http://dead"},
		"retries":       {channel.Always, Status(500, "no"), "http://dead"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				for _, fails := range []bool{false, true} {
					f := faultbackend.Fault{Delay: time.Second}
					if fails {
						f.Do, f.Err = faultbackend.Fail, backend.ErrFull
					}
					w := onSlowStore(t, f)
					w.Step("http://s0", tt.step)
					w.Step("http://s1", Accept)
					w.Step("http://dead", Accept)
					w.Apply(Sequence(2, tt.mode, dead)...)
					synctest.Wait()
					began := time.Now()
					if err := tryToPublish(w, "1"); (err != nil) != fails {
						t.Fatalf("published with error %v", err)
					}
					time.Sleep(time.Minute)
					calls := w.Called(tt.after)
					switch {
					case fails && (len(calls) > 0 || len(w.Called("http://s0")) != 1):
						t.Errorf("the record was refused, and the step called %d times, %s %d times", len(w.Called("http://s0")), tt.after, len(calls))
					case !fails && (len(calls) != 1 || calls[0].At.Sub(began) < time.Second):
						t.Errorf("%s was called %v, want once, a second after %v", tt.after, calls, began)
					}
					if name == "retries" && !fails && len(w.Called("http://s0")) != 2 {
						t.Errorf("the step was called %d times, want 2", len(w.Called("http://s0")))
					}
					if lag := w.Lag("c0", "u0"); lag != 0 {
						t.Errorf("%d records are not settled", lag)
					}
					w.Stop()
				}
			})
		})
	}
}

func TestHeadStart_IsOffWhereItIsUnsafe(t *testing.T) {
	for name, edit := range map[string]func(*channel.Channel){
		"ordered":            func(c *channel.Channel) { c.Ordered = true },
		"must not run twice": func(c *channel.Channel) { c.Subscriptions[0].Unrepeatable = true },
		"limited":            func(c *channel.Channel) { c.Subscriptions[0].Subscriber.MaxInFlight = 3 },
		"paused":             func(c *channel.Channel) { c.Subscriptions[0].Paused = true },
		"several": func(c *channel.Channel) {
			c.Subscriptions = append(c.Subscriptions, &channel.Subscription{UID: "other", Subscriber: &egress.Target{URL: "http://s0"}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := onSlowStore(t, faultbackend.Fault{Delay: time.Second, Do: faultbackend.Fail, Err: backend.ErrFull})
				defer w.Stop()
				w.Step("http://s0", Accept)
				table := Sequence(1, channel.Always, nil)
				edit(table[0])
				w.Apply(table...)
				synctest.Wait()
				if err := tryToPublish(w, "1"); !errors.Is(err, backend.ErrFull) {
					t.Fatal(err)
				}
				if n := len(w.Called("http://s0")); n > 0 {
					t.Errorf("the step was called %d times for an event that is not stored", n)
				}
			})
		})
	}
}

// A step is called while the event's record is still being written, and is then paused. The call is repeated only if the write
// takes longer than lastRecords.
func TestHeadStart_APauseRepeatsTheStepOnlyIfTheWriteIsSlow(t *testing.T) {
	for written, want := range map[time.Duration]int{lastRecords / 2: 1, 2 * lastRecords: 2} {
		synctest.Test(t, func(t *testing.T) {
			w := onSlowStore(t, faultbackend.Fault{Delay: written})
			defer w.Stop()
			w.Step("http://s0", PassOn(0))
			w.Step("http://s1", Accept)
			table := Sequence(2, channel.Never, nil)
			w.Apply(table...)
			synctest.Wait()
			published := make(chan error)
			go func() { published <- tryToPublish(w, "1") }()
			synctest.Wait()
			w.Apply(Pausing(table, "u0")...)
			if err := <-published; err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Minute)
			if lag := w.Lag("c0", "u0"); lag != int64(want-1) {
				t.Errorf("written after %v: %d records wait for the paused step, want %d", written, lag, want-1)
			}
			w.Apply(table...)
			time.Sleep(time.Minute)
			if n := len(w.Called("http://s0")); n != want {
				t.Errorf("written after %v: the step was called %d times, want %d", written, n, want)
			}
			if n := len(w.Called("http://s1")); n != 1 {
				t.Errorf("written after %v: the next step was called %d times, want once", written, n)
			}
		})
	}
}

// A closing subscription waits for the record of its own early call. Meanwhile it gets the records of another process's early calls.
func TestHeadStart_AClosingSubscriptionForwardsTheRecordsOfAnotherProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		closing, other := onSlowStore(t, faultbackend.Fault{Delay: lastRecords / 2}), NewWorld(t)
		defer closing.Stop()
		other.Stop()
		// The other process is slow to ask for records, so that the closing subscription gets them.
		slow := faultbackend.Chance{Op: faultbackend.Receive, Probability: 1, Fault: faultbackend.Fault{Delay: time.Millisecond}}
		other.Backend = faultbackend.New(closing.Store.Connect(), faultbackend.Random(1, slow))
		other.Start(func(c *channel.Config) { c.HeadStart = func(string) bool { return true } })
		defer other.Stop()
		table := Sequence(1, channel.Never, nil)
		for _, w := range []*World{closing, other} {
			w.Step("http://s0", Accept)
			w.Apply(table...)
		}
		synctest.Wait()
		published := make(chan error)
		go func() { published <- tryToPublish(closing, "own") }()
		synctest.Wait()
		closing.Apply(Pausing(table, "u0")...)
		const events = 5
		for i := range events {
			synctest.Wait()
			other.Publish("c0", NewEvent(strconv.Itoa(i)))
		}
		time.Sleep(lastRecords / 4)
		if lag := other.Lag("c0", "u0"); lag != 0 {
			t.Errorf("%d records are held until the subscription closes, and any process may then repeat their calls", lag)
		}
		if err := <-published; err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if calls := len(closing.Called("http://s0")) + len(other.Called("http://s0")); calls != events+1 {
			t.Errorf("%d events got %d calls", events+1, calls)
		}
	})
}

// lastRecords mirrors the engine's constant: how long a closing subscription waits for records that are still being written.
const lastRecords = time.Second
