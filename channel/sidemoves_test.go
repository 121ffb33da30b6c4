package channel_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// movingDispatchers are two dispatchers of one table, whose logs move between two backends of a real broker.
type movingDispatchers struct {
	*testing.T
	worlds []*world
	swaps  []*swapbackend.Backend
	table  []*channel.Channel

	mu      sync.Mutex
	entered map[string]chan struct{} // closed when both events of a pair are at their step
	tried   map[string]bool
}

func newMovingDispatchers(t *testing.T, channels int) *movingDispatchers {
	m := &movingDispatchers{T: t, entered: make(map[string]chan struct{}), tried: make(map[string]bool)}
	url := "nats://" + brokertest.Start(t).Address
	m.table = sequence(channels, channel.Never, func(_ int, s *channel.Subscription) {
		s.Reply, s.Policy = nil, egress.Policy{Retry: 3, Delay: 1500 * time.Millisecond}
	})
	for range 2 {
		all := swapbackend.New(swapbackend.Config{Home: func(string) string { return "a" }})
		for _, name := range []string{"a", "b"} {
			b, err := natsbackend.Connect(t.Context(), natsbackend.Config{URL: url, Prefix: name, Streams: 4})
			m.must(err)
			m.must(all.Add(name, &slowGroups{b}))
		}
		// Each dispatcher has one event of a channel at a time, so the two events of a pair go to both
		// dispatchers.
		w := newWorld(t, func(c *channel.Config) { c.Backend, c.Window = all, 1 })
		w.backend = all
		m.worlds, m.swaps = append(m.worlds, w), append(m.swaps, all)
	}
	t.Cleanup(func() {
		for i, w := range m.worlds {
			w.stop()
			if err := m.swaps[i].Close(context.Background()); err != nil {
				t.Error(err)
			}
		}
	})
	for _, w := range m.worlds {
		for i, c := range m.table {
			c.Retain = 24 * time.Hour
			w.step(fmt.Sprintf("http://s%d", i), m.behave)
		}
		w.apply(m.table...)
	}
	return m
}

// slowGroups waits between the making of a side log and the making of its group, as a busy broker does.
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

// behave plays every step. It answers the two events of a pair when both have arrived, one shortly after the
// other.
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
		case <-time.After(10 * time.Second): // the other event is held up, which does not matter here
		}
	}
	if strings.HasSuffix(q.Event.ID, "/1") {
		time.Sleep(40 * time.Millisecond)
	}
	switch {
	case strings.HasPrefix(pair, "dead"):
		return status(400, "no")(q)
	case strings.HasPrefix(pair, "retry") && !again:
		return status(503, "later")(q)
	}
	return accept(q)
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

// fail publishes pairs of events to each channel. Both events of a pair are set aside at the same moment: for
// good, for their next attempt, or until their time. It returns when nothing is left to deliver.
func (m *movingDispatchers) fail(round string) {
	m.Helper()
	var posting sync.WaitGroup
	for _, c := range m.table {
		posting.Go(func() {
			for _, kind := range []string{"dead", "retry", "timed"} {
				for i, w := range m.worlds {
					e := ev(fmt.Sprintf("%s-%s-%s/%d", kind, round, c.Name, i))
					if kind == "timed" {
						at := time.Now().Add(1500 * time.Millisecond).UTC().Format(time.RFC3339Nano)
						e = e.With(event.Attribute{Name: "deliverat", Value: at})
					}
					w.publish(c.Name, e)
				}
			}
		})
	}
	posting.Wait()
	for _, c := range m.table {
		await.For(m, "all events of "+c.Name+" end", func() error {
			if left := m.worlds[0].backlog(c.Name, c.Subscriptions[0].UID).Unsettled.Records; left > 0 {
				return fmt.Errorf("%d are left", left)
			}
			return nil
		})
	}
}

// want checks that none of the events of all rounds is lost.
func (m *movingDispatchers) want(round string, rounds int) {
	m.Helper()
	pairs := 2 * len(m.table)
	if letters := m.worlds[0].letters(channel.DeadLetterQuery{Limit: 1000}); len(letters) != pairs {
		m.Errorf("%s: %d dead letters, want %d", round, len(letters), pairs)
	}
	arrived := make(map[string]bool)
	for _, w := range m.worlds {
		for i := range m.table {
			for _, c := range w.called(fmt.Sprintf("http://s%d", i)) {
				if strings.HasPrefix(c.event.ID, "timed-"+round) {
					arrived[c.event.ID] = true
				}
			}
		}
	}
	if len(arrived) != pairs {
		m.Errorf("%s: %d events came at their time, want %d", round, len(arrived), pairs)
	}
	await.For(m, round, func() error { // NATS counts a record after it has confirmed it
		retained := int64(0)
		for _, c := range m.table {
			retained += m.worlds[0].backlog(c.Name, c.Subscriptions[0].UID).Retained.Records
		}
		if want := int64(2 * pairs * rounds); retained != want {
			return fmt.Errorf("%d delivered events are kept, want %d", retained, want)
		}
		return nil
	})
}

// After a move, a dispatcher may still remember a side log as it was before. The first dispatcher that needs
// the side log makes it anew, and the other dispatcher's events must get there as well.
func TestEventsAreSetAsideByAllDispatchersAfterAMove(t *testing.T) {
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
		m.must(m.worlds[0].d.DropLetters(t.Context(), channel.LetterChoice{}, func(channel.LetterProgress) {}))
	}
}
