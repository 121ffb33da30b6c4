package engine

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// idleEngine returns an Engine with an empty table and no goroutines.
func idleEngine(t *testing.T) *Engine {
	t.Helper()
	eng, err := New(Config{Backend: membackend.New(membackend.Options{}), Key: make([]byte, flow.MinKey), Budget: budget.New(DefaultBudget)})
	if err != nil {
		t.Fatal(err)
	}
	return eng
}

// While the runner resubscribes to the channel's log, the leader is unknown, so waiting events must not proceed.
func TestNothingThatWaitsGoesOnWhileTheLogIsNotRead(t *testing.T) {
	main := &runner{log: "ns/c", source: "ns/c", keyTasks: new(keyTasks)}
	main.order = newOrder(main, sidelog.Queues(0))
	side := &runner{eng: idleEngine(t), log: "ns/c", source: main.order.log(), sideLog: true, keyTasks: new(keyTasks), order: main.order, session: context.Background()}
	side.keyQueues = newKeyQueues(1, "a", true)
	e := &task{r: side, in: input{rec: &backend.Delivery{Record: backend.Record{Key: "k"}}}, queue: queueEntry{number: 7}}
	if ending, ended := e.enterKeyQueue(); !ended || ending != flow.GivenBack {
		t.Errorf("it ended: %t, %v; want it to be given back", ended, ending)
	}
}

// Waking a runner early, many times, must not leak timers.
func TestARunnerThatSleepsHasOneTimer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var woken atomic.Int64
		r := &runner{fetch: context.Background()}
		r.wakeFunc = func() { woken.Add(1) }
		for range 100 {
			r.due = time.Now().Add(time.Minute)
			r.sleep()
			time.Sleep(time.Millisecond)
		}
		time.Sleep(time.Hour)
		if n := woken.Load(); n != 1 {
			t.Errorf("it was woken %d times, want once", n)
		}
	})
}

// leading is a fake subscription that is always the leader.
type leading struct{ backend.Leader }

func (leading) Term() (uint64, bool) { return 1, true }

// Replacing the per-key queues can take seconds on a slow backend, so goroutines that need them must block rather than spin.
func TestWhoeverNeedsTheQueuesSleepsUntilTheyAreReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		main := &runner{eng: idleEngine(t), log: "ns/c", source: "ns/c", session: t.Context()}
		o := newOrder(main, sidelog.Queues(0))
		o.opened(leading{})
		o.keyQueues = newKeyQueues(1, "a", true)
		go o.replace(func(l *keyQueues) *keyQueues {
			time.Sleep(time.Minute)
			return l
		})
		synctest.Wait()
		began := time.Now()
		if o.await(main) != o.keyQueues || time.Since(began) != time.Minute {
			t.Errorf("it has the queues after %v, want a minute", time.Since(began))
		}
	})
}
