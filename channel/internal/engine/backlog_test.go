package engine_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// moving is a backend that simulates a race: right after the backlog of the log m.to is read, an event moves there from m.from.
type moving struct {
	*membackend.Backend
	t        *testing.T
	from, to string
}

func (m *moving) Lag(ctx context.Context, log, group string) (backend.Lag, error) {
	lag, err := m.Backend.Lag(ctx, log, group)
	if log == m.to && m.from != "" {
		put(m.t, m.Backend, m.to)
		take(m.t, m.Backend, m.from)
		m.from = ""
	}
	return lag, err
}

const sideGroup = "u"

func put(t *testing.T, b backend.Backend, log string) {
	t.Helper()
	_, err := b.EnsureLog(t.Context(), backend.Log{Name: log})
	err = errors.Join(err, b.EnsureGroup(t.Context(), log, backend.Group{Name: sideGroup}),
		b.Publish(t.Context(), log, &backend.Record{Data: []byte("x")}))
	if err != nil {
		t.Fatal(err)
	}
}

func take(t *testing.T, b backend.Backend, log string) {
	t.Helper()
	s, err := b.Subscribe(t.Context(), log, sideGroup, backend.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	d, err := s.Receive(t.Context())
	if err == nil {
		err = s.Ack(d)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestBacklog_IncludesSideLogs(t *testing.T) {
	const log = "ns/c"
	b := membackend.New(membackend.Options{})
	defer b.Close(context.Background())
	ask := func(b backend.Admin, groups ...channel.Group) channel.Backlog {
		t.Helper()
		left, err := channel.BacklogOf(t.Context(), b, groups...)
		if err != nil {
			t.Fatal(err)
		}
		return left
	}
	u, gone := channel.Group{Log: log, UID: sideGroup}, channel.Group{Log: "ns/gone", UID: sideGroup}
	if _, err := channel.BacklogOf(t.Context(), b, gone); !errors.Is(err, backend.ErrNotFound) {
		t.Errorf("of a group that is not there: %v", err)
	}
	put(t, b, log)
	letter, short, long := backend.SideLog(log, sideGroup, "dead-letters"), backend.SideLog(log, sideGroup, "retry-1s"), backend.SideLog(log, sideGroup, "retry-1m")
	began := time.Now()
	put(t, b, letter)
	put(t, b, short)
	if left := ask(b, gone, u); left.Unsettled.Records != 2 || left.Kept.Records != 1 || left.Oldest().After(began) {
		t.Errorf("left are %+v, want 2 and 1", left)
	}
	if left := ask(plain{b}, u); left.Unsettled.Records != 1 || left.Kept.Records != 0 {
		t.Errorf("left in the log are %+v, want 1 and 0", left)
	}
	take(t, b, log)
	take(t, b, short)
	if left := ask(b, u); left.Unsettled.Records != 0 || !left.Oldest().Equal(left.Kept.Oldest) {
		t.Errorf("left are %+v, want the dead letter alone", left)
	}
	// An event that moves between two side logs is counted, whichever log is queried first.
	put(t, b, long)
	take(t, b, long)
	for _, move := range [][2]string{{short, long}, {long, short}} {
		put(t, b, move[0])
		if left := ask(&moving{b, t, move[0], move[1]}, u); left.Unsettled.Records == 0 {
			t.Errorf("an event that moved from %s to %s was not seen", move[0], move[1])
		}
		take(t, b, move[1])
	}
}

// A channel refuses new events once its slowest subscription has MaxBacklog events left, including retries. Other channels are
// not affected.
func TestBacklog_AChannelRefusesEventsAtItsLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		var up atomic.Bool
		w.Step("http://s0", func(q *egress.Request) egress.Result {
			if up.Load() {
				return Accept(q)
			}
			return Status(503, "")(q)
		})
		w.Step("http://s1", Accept)
		table := Sequence(2, channel.Never, func(_ int, s *channel.Subscription) {
			s.Reply = nil
			s.Policy = egress.Policy{Retry: 1000, Delay: 10 * time.Second, Backoff: egress.Linear}
		})
		table[0].MaxBacklog, table[1].MaxBacklog = 5, 5
		w.Apply(table...)
		for i := range 4 {
			w.Publish("c0", NewEvent(fmt.Sprint(i)))
			w.Publish("c1", NewEvent(fmt.Sprint(i)))
		}
		time.Sleep(5 * time.Second)
		if err := errors.Join(w.Dispatcher.Room(table[0]), w.Dispatcher.Room(table[1])); err != nil {
			t.Errorf("below the limit: %v", err)
		}
		w.Publish("c0", NewEvent("last"))
		time.Sleep(4 * time.Second) // ends before the first retry is due
		var full *channel.BacklogError
		if err := w.Dispatcher.Room(table[0]); !errors.As(err, &full) || full.Events != 5 || full.Limit != 5 || !errors.Is(err, backend.ErrFull) {
			t.Errorf("at the limit: %v", err)
		}
		if err := w.Dispatcher.Room(table[1]); err != nil {
			t.Errorf("a channel that has nothing left: %v", err)
		}
		up.Store(true)
		time.Sleep(time.Minute)
		if err := w.Dispatcher.Room(table[0]); err != nil {
			t.Errorf("after all was delivered: %v", err)
		}

		// Removing the limit takes effect at once.
		up.Store(false)
		for i := range 6 {
			w.Publish("c0", NewEvent(fmt.Sprint("more", i)))
		}
		time.Sleep(5 * time.Second)
		if w.Dispatcher.Room(table[0]) == nil {
			t.Error("the limit does not hold again")
		}
		free := Sequence(2, channel.Never, nil)
		w.Apply(free...)
		if err := w.Dispatcher.Room(free[0]); err != nil {
			t.Errorf("without a limit: %v", err)
		}
		up.Store(true)
	})
}

// unreachable is a broker that does not answer.
type unreachable struct{ *membackend.Backend }

func (unreachable) SideLogs(context.Context) ([]string, error) { return nil, backend.ErrUnavailable }

// An unavailable broker does not block queries about logs on another broker.
func TestBacklog_QueriesOnlyTheLogsOwnBackend(t *testing.T) {
	b := swapbackend.New(swapbackend.Config{Home: func(log string) string {
		if log == "n/theirs" {
			return "away"
		}
		return "here"
	}})
	defer b.Close(context.Background())
	if err := errors.Join(b.Add("here", membackend.New(membackend.Options{})), b.Add("away", unreachable{membackend.New(membackend.Options{})})); err != nil {
		t.Fatal(err)
	}
	for _, log := range []string{"n/ours", "n/theirs"} {
		if _, err := b.EnsureLog(t.Context(), backend.Log{Name: log}); err != nil {
			t.Fatal(err)
		}
		if err := b.EnsureGroup(t.Context(), log, backend.Group{Name: "g"}); err != nil {
			t.Fatal(err)
		}
		if err := b.Publish(t.Context(), log, &backend.Record{Data: []byte("x")}); err != nil {
			t.Fatal(err)
		}
	}
	left, err := channel.BacklogOf(t.Context(), b, channel.Group{Log: "n/ours", UID: "g"})
	if err != nil || left.Unsettled.Records != 1 {
		t.Errorf("%d records are left, %v", left.Unsettled.Records, err)
	}
	if _, err := channel.BacklogOf(t.Context(), b, channel.Group{Log: "n/theirs", UID: "g"}); !errors.Is(err, backend.ErrUnavailable) {
		t.Errorf("what is on the other broker: %v", err)
	}
}

func TestBacklog_AnEntranceRefusesWhileALaterStepIsAtItsLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		table := AsSequence("seq", Sequence(3, channel.Always, func(i int, s *channel.Subscription) {
			s.Policy = egress.Policy{Retry: 1000, Delay: 10 * time.Second, Backoff: egress.Linear}
			w.Step(s.Subscriber.URL, PassOn(i))
		}))
		for _, c := range table {
			c.MaxBacklog = 5
		}
		w.Step("http://s2", Status(503, ""))
		w.Apply(table...)
		post := func() {
			for i := range 4 {
				w.Publish("c0", NewEvent(fmt.Sprint(i)))
			}
			time.Sleep(2500 * time.Millisecond)
		}
		post()
		if _, err := w.Dispatcher.ReserveBacklog(t.Context(), table[0], 2); !errors.Is(err, backend.ErrFull) {
			t.Errorf("a batch that does not fit the last step: %v", err)
		}
		post()
		var full *channel.BacklogError
		if err := w.Dispatcher.Room(table[0]); !errors.As(err, &full) || full.Channel != "ns/c2" || full.Events != 8 {
			t.Errorf("the entrance, with 8 events at the last step: %v", err)
		}
		w.Step("http://s2", Accept)
		time.Sleep(time.Minute)
		if err := w.Dispatcher.Room(table[0]); err != nil {
			t.Errorf("after all was delivered: %v", err)
		}
	})
}

// slowLags takes a second to count a log.
type slowLags struct{ *membackend.Backend }

func (s slowLags) Lag(ctx context.Context, log, group string) (backend.Lag, error) {
	sleep.For(ctx, time.Second)
	return s.Backend.Lag(ctx, log, group)
}

func TestBacklog_AFullChannelRefusesBeforeAllChannelsAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t, func(c *channel.Config) { c.Backend = slowLags{c.Backend.(*membackend.Backend)} })
		defer w.Stop()
		table := Pausing(Sequence(20, channel.Never, nil), "u0")
		for _, c := range table {
			c.MaxBacklog = 1
		}
		w.Apply(table...)
		w.Publish("c0", NewEvent("1"))
		time.Sleep(2 * time.Second)
		if err := w.Dispatcher.Room(table[0]); !errors.Is(err, backend.ErrFull) {
			t.Errorf("got %v, want ErrFull", err)
		}
	})
}
