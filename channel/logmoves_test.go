package channel_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// movingDispatchers are two dispatchers with the same channels. The test moves the channels' logs between two real backends.
type movingDispatchers struct {
	*testing.T
	worlds []*World
	swaps  []*swapbackend.Backend
	table  []*channel.Channel

	mu      sync.Mutex
	entered map[string]chan struct{} // one channel per pair of events, closed once both have reached their step
	tried   map[string]bool
}

func newMovingDispatchers(t *testing.T, channels int) *movingDispatchers {
	m := &movingDispatchers{T: t, entered: make(map[string]chan struct{}), tried: make(map[string]bool)}
	url := "nats://" + brokertest.Start(t).Address
	m.table = Sequence(channels, channel.Never, func(_ int, s *channel.Subscription) {
		s.Reply, s.Policy = nil, egress.Policy{Retry: 3, Delay: 1500 * time.Millisecond}
	})
	for range 2 {
		all := swapbackend.New(swapbackend.Config{Home: func(string) string { return "a" }})
		for _, name := range []string{"a", "b"} {
			b, err := natsbackend.Connect(t.Context(), natsbackend.Config{URL: url, Prefix: name, Streams: 4})
			m.must(err)
			m.must(all.Add(name, &slowGroups{b}))
		}
		// Let each dispatcher take only one event at a time, so that two events published together go to different dispatchers.
		w := NewWorld(t, func(c *channel.Config) { c.Backend, c.Window = all, 1 })
		w.Backend = all
		m.worlds, m.swaps = append(m.worlds, w), append(m.swaps, all)
	}
	t.Cleanup(func() {
		for i, w := range m.worlds {
			w.Stop()
			if err := m.swaps[i].Close(context.Background()); err != nil {
				t.Error(err)
			}
		}
	})
	for _, w := range m.worlds {
		for i, c := range m.table {
			c.Retain = 24 * time.Hour
			w.Step(fmt.Sprintf("http://s%d", i), m.behave)
		}
		w.Apply(m.table...)
	}
	return m
}

// slowGroups pauses between creating a side log and creating its group, as a busy broker does.
type slowGroups struct{ *natsbackend.Backend }

func (b *slowGroups) EnsureGroup(ctx context.Context, log string, g backend.Group) error {
	if backend.MainLog(log) != log {
		time.Sleep(100 * time.Millisecond)
	}
	return b.Backend.EnsureGroup(ctx, log, g)
}

func (m *movingDispatchers) must(err error) {
	m.Helper()
	if err != nil {
		m.Fatal(err)
	}
}

// behave implements every step. It waits until both events of a pair have arrived, and answers one shortly after the other.
func (m *movingDispatchers) behave(q *egress.Request) egress.Result {
	pair, _, _ := strings.Cut(q.Event.ID, "/")
	m.mu.Lock()
	first, again := m.entered[pair], m.tried[q.Event.ID]
	m.tried[q.Event.ID] = true
	switch {
	case again:
		first = nil
	case first == nil:
		first = make(chan struct{})
		m.entered[pair] = first
	default:
		close(first)
	}
	m.mu.Unlock()
	if first != nil {
		select {
		case <-first:
		case <-time.After(10 * time.Second): // stop waiting for the pair's other event; its delay is not a failure
		}
	}
	if strings.HasSuffix(q.Event.ID, "/1") {
		time.Sleep(40 * time.Millisecond)
	}
	switch {
	case strings.HasPrefix(pair, "dead"):
		return Status(400, "no")(q)
	case strings.HasPrefix(pair, "retry") && !again:
		return Status(503, "later")(q)
	}
	return Accept(q)
}

// move moves all logs to another backend.
func (m *movingDispatchers) move(to string) {
	m.Helper()
	for _, c := range m.table {
		uid := c.Subscriptions[0].UID
		await.For(m, "the log of "+c.Name+" moves to "+to, func() error {
			next, err := m.swaps[0].Step(m.Context(), c.Log(), []string{uid}, to)
			if err != nil {
				return err
			}
			for _, s := range m.swaps {
				m.must(s.Set(c.Log().Name, next))
			}
			for _, s := range m.swaps {
				await.For(m, "a process follows", func() error {
					if !s.Joined(c.Log().Name) {
						return errors.New("not yet")
					}
					return nil
				})
			}
			if next.Home != to || next.Moving() {
				return fmt.Errorf("it is at %+v", next)
			}
			return nil
		})
	}
}

// fail publishes pairs of events to each channel. Both events of a pair go to a side log at the same moment, as dead letters,
// retries or delayed events. It returns when nothing is left to deliver.
func (m *movingDispatchers) fail(round string) {
	m.Helper()
	var posting sync.WaitGroup
	for _, c := range m.table {
		posting.Go(func() {
			for _, kind := range []string{"dead", "retry", "timed"} {
				for i, w := range m.worlds {
					e := NewEvent(fmt.Sprintf("%s-%s-%s/%d", kind, round, c.Name, i))
					if kind == "timed" {
						at := time.Now().Add(1500 * time.Millisecond).UTC().Format(time.RFC3339Nano)
						e = e.With(event.Attribute{Name: "deliverat", Value: at})
					}
					w.Publish(c.Name, e)
				}
			}
		})
	}
	posting.Wait()
	for _, c := range m.table {
		await.For(m, "all events of "+c.Name+" end", func() error {
			if left := m.worlds[0].Backlog(c.Name, c.Subscriptions[0].UID).Unsettled.Records; left > 0 {
				return fmt.Errorf("%d are left", left)
			}
			return nil
		})
	}
}

// want checks that no event of any round so far is lost.
func (m *movingDispatchers) want(round string, rounds int) {
	m.Helper()
	pairs := 2 * len(m.table)
	if letters := m.worlds[0].Letters(channel.DeadLetterQuery{Limit: 1000}); len(letters) != pairs {
		m.Errorf("%s: %d dead letters, want %d", round, len(letters), pairs)
	}
	arrived := make(map[string]bool)
	for _, w := range m.worlds {
		for i := range m.table {
			for _, c := range w.Called(fmt.Sprintf("http://s%d", i)) {
				if strings.HasPrefix(c.Event.ID, "timed-"+round) {
					arrived[c.Event.ID] = true
				}
			}
		}
	}
	if len(arrived) != pairs {
		m.Errorf("%s: %d events came at their time, want %d", round, len(arrived), pairs)
	}
	await.For(m, round, func() error { // poll, because NATS may update its count some time after confirming a write
		retained := int64(0)
		for _, c := range m.table {
			retained += m.worlds[0].Backlog(c.Name, c.Subscriptions[0].UID).Retained.Records
		}
		if want := int64(2 * pairs * rounds); retained != want {
			return fmt.Errorf("%d delivered events are kept, want %d", retained, want)
		}
		return nil
	})
}

// After a log has moved to another backend, each of its side logs is recreated there by the first dispatcher to need it. The
// second dispatcher may still remember the old side log, but its events must reach the new one too.
func TestLogMove_AllDispatchersReachTheNewSideLogs(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes long: it has six dispatchers")
	}
	m := newMovingDispatchers(t, 6)
	for i, to := range []string{"a", "b", "a"} {
		round := fmt.Sprint("round", i)
		m.move(to)
		m.fail(round)
		m.want(round, i+1)
		m.must(m.worlds[0].Dispatcher.DropLetters(t.Context(), channel.LetterChoice{}, func(channel.LetterProgress) {}))
	}
}

func TestLogMove_KeepsTheQueuesOfALimitByKey(t *testing.T) {
	t.Parallel()
	const events = 10
	m, hold := newMovingDispatchers(t, 1), make(chan struct{})
	var done sync.Map
	for _, w := range m.worlds {
		w.Step("http://s0", func(q *egress.Request) egress.Result {
			select {
			case <-hold:
				done.Store(q.Event.ID, true)
				return Accept(q)
			default:
				return egress.Result{Status: http.StatusTooManyRequests, Err: egress.ErrStatus, Busy: true, RetryAfter: 2 * time.Second}
			}
		})
		w.Apply(Sequence(1, channel.Never, func(_ int, s *channel.Subscription) { s.Reply, s.Subscriber.PerKey.By = nil, "subject" })...)
	}
	for i := range events {
		m.worlds[0].Publish("c0", NewEvent(fmt.Sprint(i)))
	}
	await.For(t, "events in the journal", func() bool { return m.worlds[0].Backlog("c0", "u0").Journaled >= events/2 })
	m.move("b")
	close(hold)
	for i := range events {
		await.For(t, fmt.Sprint("event ", i), func() bool {
			_, has := done.Load(fmt.Sprint(i))
			return has
		})
	}
}

func TestLogMove_WaitsAreStillListed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := swapbackend.New(swapbackend.Config{Home: func(string) string { return "a" }})
		defer all.Close(t.Context())
		table := JoiningTrigger(join.Spec{Within: time.Hour})
		m := &movingDispatchers{T: t, swaps: []*swapbackend.Backend{all}, table: table}
		m.must(errors.Join(all.Add("a", membackend.New(membackend.Options{})), all.Add("b", membackend.New(membackend.Options{}))))
		w := NewWorld(t, func(c *channel.Config) { c.Backend = all })
		defer w.Stop()
		w.Backend = all
		w.Apply(table...)
		w.Publish("broker", OfOrder("1", "paid", "7"))
		time.Sleep(5 * time.Minute)
		m.move("b")
		j := w.Dispatcher.Joins(EveryStep)[0]
		j.Refresh(t.Context())
		if waits, err := j.Waits(t.Context(), channel.WaitChoice{Limit: 10}); len(waits) != 1 || err != nil {
			t.Errorf("%d waits in %+v: %v", len(waits), j, err)
		}
	})
}

// An event waits for a late answer while its step is paused and the logs move to another backend. The move copies the side log
// that records the wait, but not the empty side log for incoming answers. The wait must time out all the same.
func TestLogMove_AWaitMovedDuringAPauseStillTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := swapbackend.New(swapbackend.Config{Home: func(string) string { return "a" }})
		defer all.Close(t.Context())
		table := Sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.AnswersWithin = time.Hour })
		m := &movingDispatchers{T: t, swaps: []*swapbackend.Backend{all}, table: table}
		m.must(errors.Join(all.Add("a", membackend.New(membackend.Options{})), all.Add("b", membackend.New(membackend.Options{}))))
		w := NewPayloadWorld(t, func(c *channel.Config) { c.Backend = all })
		defer w.Stop()
		w.Backend = all
		w.Step("http://s0", Accept)
		w.Apply(table...)
		w.Publish("c0", NewEvent("1"))
		w.Sleep(time.Minute)
		w.Apply(Pausing(table, table[0].Subscriptions[0].UID)...)
		w.Sleep(time.Minute)
		m.move("b")
		w.Sleep(time.Minute)
		w.Apply(table...)
		w.Sleep(2 * time.Hour)
		w.WantLetters("no answer within 1h0m0s")
	})
}
