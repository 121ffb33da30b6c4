package channel_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// publishAsIngress publishes an event to channel ns/c0, and returns the error that ingress would see.
func publishAsIngress(w *World, ctx context.Context, id string) error {
	v := w.Dispatcher.Hold()
	defer v.Release()
	return w.Dispatcher.Publish(ctx, v.ByName("ns", "c0"), NewEvent(id))
}

func TestPublish_RetriesThroughAShortOutage(t *testing.T) {
	for _, tt := range []struct {
		name       string
		away, gone time.Duration // when the store recovers, and when the client gives up; 0 means never
		least      time.Duration // minimum time until the response
		most       time.Duration
		stored     int
	}{
		{"away for a second", time.Second, 0, time.Second, 1500 * time.Millisecond, 1},
		{"away for as long as a restart takes", 7 * time.Second, 0, 7 * time.Second, 7500 * time.Millisecond, 1},
		{"away for good", 0, 0, 8 * time.Second, 8 * time.Second, 0},
		{"the client has gone", 5 * time.Second, 2 * time.Second, 2 * time.Second, 2 * time.Second, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := NewWorld(t)
				defer w.Stop()
				w.Step("http://s0", Accept)
				w.Apply(Sequence(1, channel.Never, nil)...)
				store := w.Backend.(*membackend.Backend)
				store.Cut()
				if tt.away > 0 {
					time.AfterFunc(tt.away, store.Mend)
				}
				ctx, leave := context.WithCancel(t.Context())
				defer leave()
				if tt.gone > 0 {
					time.AfterFunc(tt.gone, leave)
				}
				start := time.Now()
				err := publishAsIngress(w, ctx, "1")
				if took := time.Since(start); took < tt.least || took > tt.most {
					t.Errorf("the answer came after %v, want %v to %v", took, tt.least, tt.most)
				}
				if (err == nil) != (tt.stored > 0) || err != nil && !errors.Is(err, backend.ErrUnavailable) {
					t.Errorf("the answer is %v", err)
				}
				store.Mend()
				time.Sleep(time.Minute)
				if got := len(w.Called("http://s0")); got != tt.stored {
					t.Errorf("%d events came to the step, want %d", got, tt.stored)
				}
			})
		})
	}
}

// hangingBackend confirms writes to the log ns/first after 5 s, and never confirms writes to other logs.
type hangingBackend struct{ backend.Backend }

func (b hangingBackend) Publish(ctx context.Context, log string, r *backend.Record) error {
	if log == "ns/first" {
		time.Sleep(5 * time.Second)
		return b.Backend.Publish(ctx, log, r)
	}
	<-ctx.Done()
	return errors.Join(ctx.Err(), backend.ErrUnavailable)
}

func TestPublish_TimesOutIfTheBackendHangs(t *testing.T) {
	for _, name := range []string{"c0", "b"} {
		synctest.Test(t, func(t *testing.T) {
			w := NewWorld(t, func(c *channel.Config) { c.Backend = hangingBackend{c.Backend} })
			defer w.Stop()
			// Make the Triggers ordered. Each then has its own log, so that one publish to the Broker writes to several logs.
			triggers := Broker(t, channel.Never, [2]string{"first", "t"}, [2]string{"second", "t"}, [2]string{"third", "t"})
			for _, c := range triggers[1:] {
				c.Ordered = true
			}
			w.Apply(append(triggers, Sequence(1, channel.Never, nil)...)...)
			start := time.Now()
			v := w.Dispatcher.Hold()
			err := w.Dispatcher.Publish(t.Context(), v.ByName("ns", name), NewEvent("1"))
			v.Release()
			if took := time.Since(start); took != 8*time.Second || !errors.Is(err, backend.ErrUnavailable) {
				t.Errorf("channel %s: after %v the answer is %v", name, took, err)
			}
		})
	}
}

// A broker restarts without its data while events are in flight. New events must still be stored and delivered, and so must the
// answer of a call that was in flight.
func TestPublish_RecreatesLogsThatTheBrokerHasLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", PassOn(0))
		w.Step("http://s1", func(r *egress.Request) egress.Result {
			if r.Event.ID == "under way" {
				time.Sleep(time.Second)
			}
			return PassOn(1)(r)
		})
		w.Step("http://s2", Accept)
		table := Sequence(3, channel.Never, nil)
		w.Apply(table...)
		w.Publish("c0", NewEvent("under way"))
		time.Sleep(100 * time.Millisecond) // wait until the event is in the call to step 1
		w.Store.Empty()
		if err := publishAsIngress(w, t.Context(), "after"); err != nil {
			t.Errorf("the first event after the loss is refused: %v", err)
		}
		time.Sleep(time.Minute)
		var got []string
		for _, c := range w.Called("http://s2") {
			got = append(got, c.Event.ID)
		}
		slices.Sort(got)
		if want := []string{"after", "under way"}; !slices.Equal(got, want) {
			t.Errorf("the last step got %q, want %q", got, want)
		}
	})
}

func TestPublish_FailsAtOnceIfTheBackendIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		full := membackend.New(membackend.Options{MaxBytes: 1})
		w := NewWorld(t, func(c *channel.Config) { c.Backend = full })
		w.Backend = full
		defer w.Stop()
		w.Apply(Sequence(1, channel.Never, nil)...)
		if err := full.EnsureGroup(t.Context(), "ns/c0", backend.Group{Name: "which nobody reads"}); err != nil {
			t.Fatal(err)
		}
		w.Publish("c0", NewEvent("0"))
		start := time.Now()
		if err := publishAsIngress(w, t.Context(), "1"); !errors.Is(err, backend.ErrFull) || time.Since(start) > 0 {
			t.Errorf("got %v after %v, want %v at once", err, time.Since(start), backend.ErrFull)
		}
	})
}

// outage is how long restartServer leaves the server down. A publish must keep retrying for longer than this.
const outage = 3500 * time.Millisecond

func TestPublish_RetriesThroughANATSRestart(t *testing.T) {
	t.Parallel()
	server := brokertest.Start(t)
	b, err := natsbackend.Connect(t.Context(), natsbackend.Config{URL: "nats://" + server.Address})
	if err != nil {
		t.Fatal(err)
	}
	w := NewWorld(t, func(c *channel.Config) { c.Backend = b })
	w.Backend = b
	defer func() {
		w.Stop()
		if err := b.Close(context.Background()); err != nil {
			t.Error(err)
		}
	}()
	w.Step("http://s0", Accept)
	w.Apply(Sequence(1, channel.Never, nil)...)
	for round := range 5 {
		took, failed := restartServer(w, t, server, round)
		if took > 6*time.Second {
			continue // ignore this round: on a busy machine, the restart took longer than the clients' timeout
		}
		for id, err := range failed {
			t.Errorf("event %s: %v", id, err)
		}
		return
	}
	t.Skip("a server takes longer to start here than clients wait")
}

// restartServer kills and restarts the server while clients publish. It returns the length of the outage, and the errors of the
// refused events by id.
func restartServer(w *World, t *testing.T, server *brokertest.Broker, round int) (took time.Duration, failed map[string]error) {
	var clients sync.WaitGroup
	var mu sync.Mutex
	failed = make(map[string]error)
	over := make(chan struct{})
	for c := range 8 {
		clients.Go(func() {
			for n := 0; ; n++ {
				id := fmt.Sprintf("%d-%d-%d", round, c, n)
				if err := publishAsIngress(w, t.Context(), id); err != nil {
					mu.Lock()
					failed[id] = err
					mu.Unlock()
				}
				select {
				case <-over:
					return
				case <-time.After(time.Millisecond):
				}
			}
		})
	}
	time.Sleep(50 * time.Millisecond)
	start := time.Now()
	server.Kill()
	time.Sleep(outage)
	server.Restart(t)
	took = time.Since(start)
	close(over)
	clients.Wait()
	return took, failed
}
