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
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// door publishes to channel ns/c0 as ingress does.
func (w *world) door(ctx context.Context, id string) error {
	v := w.d.Hold()
	defer v.Release()
	return w.d.Publish(ctx, v.ByName("ns", "c0"), ev(id))
}

func TestAStoreThatIsAwayForSecondsRefusesNoEvent(t *testing.T) {
	for _, tt := range []struct {
		name       string
		away, gone time.Duration // 0: it does not come back, nor does the client leave
		least      time.Duration // until there is an answer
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
				w := newWorld(t)
				defer w.stop()
				w.step("http://s0", accept)
				w.apply(sequence(1, channel.Never, nil)...)
				store := w.backend.(*membackend.Backend)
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
				err := w.door(ctx, "1")
				if took := time.Since(start); took < tt.least || took > tt.most {
					t.Errorf("the answer came after %v, want %v to %v", took, tt.least, tt.most)
				}
				if (err == nil) != (tt.stored > 0) || err != nil && !errors.Is(err, backend.ErrUnavailable) {
					t.Errorf("the answer is %v", err)
				}
				store.Mend()
				time.Sleep(time.Minute)
				if got := len(w.called("http://s0")); got != tt.stored {
					t.Errorf("%d events came to the step, want %d", got, tt.stored)
				}
			})
		})
	}
}

// hangingBackend confirms records of the log ns/first after 5 s, and records of other logs never.
type hangingBackend struct{ backend.Backend }

func (b hangingBackend) Publish(ctx context.Context, log string, r *backend.Record) error {
	if log == "ns/first" {
		time.Sleep(5 * time.Second)
		return b.Backend.Publish(ctx, log, r)
	}
	<-ctx.Done()
	return errors.Join(ctx.Err(), backend.ErrUnavailable)
}

func TestTheSenderWaitsNoLongerForAStoreThatHangs(t *testing.T) {
	for _, name := range []string{"c0", "b"} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, func(c *channel.Config) { c.Backend = hangingBackend{c.Backend} })
			defer w.stop()
			// Triggers with ordered channels have logs of their own, so the Broker stores an event in several
			// logs.
			triggers := broker(t, channel.Never, [2]string{"first", "t"}, [2]string{"second", "t"}, [2]string{"third", "t"})
			for _, c := range triggers[1:] {
				c.Ordered = true
			}
			w.apply(append(triggers, sequence(1, channel.Never, nil)...)...)
			start := time.Now()
			v := w.d.Hold()
			err := w.d.Publish(t.Context(), v.ByName("ns", name), ev("1"))
			v.Release()
			if took := time.Since(start); took != 8*time.Second || !errors.Is(err, backend.ErrUnavailable) {
				t.Errorf("channel %s: after %v the answer is %v", name, took, err)
			}
		})
	}
}

// A broker comes back empty while events flow. New events are stored, and reach every subscription of several
// dispatchers, also from a chain that was under way.
func TestLogsThatTheBrokerHasLostAreMadeAnew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		w.step("http://s0", passOn(0))
		w.step("http://s1", func(r *egress.Request) egress.Result {
			if r.Event.ID == "under way" {
				time.Sleep(time.Second)
			}
			return passOn(1)(r)
		})
		w.step("http://s2", accept)
		table := sequence(3, channel.Never, nil)
		w.apply(table...)
		w.publish("c0", ev("under way"))
		time.Sleep(100 * time.Millisecond) // the event is at step 1
		w.store.Empty()
		if err := w.door(t.Context(), "after"); err != nil {
			t.Errorf("the first event after the loss is refused: %v", err)
		}
		time.Sleep(time.Minute)
		var got []string
		for _, c := range w.called("http://s2") {
			got = append(got, c.event.ID)
		}
		slices.Sort(got)
		if want := []string{"after", "under way"}; !slices.Equal(got, want) {
			t.Errorf("the last step got %q, want %q", got, want)
		}
	})
}

func TestAFullStoreRefusesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		full := membackend.New(membackend.Options{MaxBytes: 1})
		w := newWorld(t, func(c *channel.Config) { c.Backend = full })
		w.backend = full
		defer w.stop()
		w.apply(sequence(1, channel.Never, nil)...)
		if err := full.EnsureGroup(t.Context(), "ns/c0", backend.Group{Name: "which nobody reads"}); err != nil {
			t.Fatal(err)
		}
		w.publish("c0", ev("0"))
		start := time.Now()
		if err := w.door(t.Context(), "1"); !errors.Is(err, backend.ErrFull) || time.Since(start) > 0 {
			t.Errorf("got %v after %v, want %v at once", err, time.Since(start), backend.ErrFull)
		}
	})
}

// outage of the server in the next test: longer than a publish was once tried for.
const outage = 3500 * time.Millisecond

func TestARestartOfTheServerRefusesNoEvent(t *testing.T) {
	t.Parallel()
	server := brokertest.Start(t)
	b, err := natsbackend.Connect(t.Context(), natsbackend.Config{URL: "nats://" + server.Address})
	if err != nil {
		t.Fatal(err)
	}
	w := newWorld(t, func(c *channel.Config) { c.Backend = b })
	w.backend = b
	defer func() {
		w.stop()
		if err := b.Close(context.Background()); err != nil {
			t.Error(err)
		}
	}()
	w.step("http://s0", accept)
	w.apply(sequence(1, channel.Never, nil)...)
	for round := range 5 {
		took, failed := w.restart(t, server, round)
		if took > 6*time.Second {
			continue // the machine was too busy to start a server in the time that a client waits
		}
		for id, err := range failed {
			t.Errorf("event %s: %v", id, err)
		}
		return
	}
	t.Skip("a server takes longer to start here than clients wait")
}

// restart kills the server and starts it again while clients send. It returns how long
// the server was away, and what was refused.
func (w *world) restart(t *testing.T, server *brokertest.Broker, round int) (took time.Duration, failed map[string]error) {
	var clients sync.WaitGroup
	var mu sync.Mutex
	failed = make(map[string]error)
	over := make(chan struct{})
	for c := range 8 {
		clients.Go(func() {
			for n := 0; ; n++ {
				id := fmt.Sprintf("%d-%d-%d", round, c, n)
				if err := w.door(t.Context(), id); err != nil {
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
