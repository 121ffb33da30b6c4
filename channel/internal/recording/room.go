package recording

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// Room records the runs of one process. It implements engine.Recorder.
type Room struct {
	Deps

	flows    atomic.Pointer[map[string]*recordedFlow] // by the UIDs of their steps
	arrivals arrivals
	removed  removedFlows
	gaps     gaps
	feeding  *budget.Budget // of the batches that are being written to a Store; namespaces take turns

	entries, events usage
	queued          budget.Usage // bytes of entries that wait to be written
	sending         budget.Usage // bytes of lifecycle events that were read, and wait for their sinks
	firstFit        sync.Once
	writeErrors     atomic.Uint64

	life    context.Context
	end     context.CancelFunc
	tending sync.Once
	running sync.WaitGroup

	mu       sync.Mutex // guards outboxes, and the start of goroutines
	outboxes map[string]*outbox
}

// Deps are the stores and subsystems that a Room uses.
type Deps struct {
	Backend backend.Backend
	Tables  *flow.Tables
	Sides   *sidelog.Logs
	Nonces  *engine.Nonces
	Logger  *engine.Warner

	// History and OwnerOf are RunHistory and OwnerOf of channel.Config, and may be nil.
	History history.Source
	OwnerOf func(channel string) (name, kind string)
	// Vanished returns the entries whose runs neither work nor wait.
	Vanished func(ctx context.Context, entries map[string]bool) (map[string]bool, error)

	// These deliver lifecycle events.
	Signer *flow.Signer
	Sender egress.Sender
	Engine Engine
}

// Engine takes lifecycle events for a sink that is a channel, and describes the methods.
type Engine interface {
	Room(*flow.Channel) error
	Publish(context.Context, *flow.Channel, *event.Event) error
	Timeout(*flow.Step) time.Duration
}

// Task says where a task stands: see the engine's type of this name.
type Task interface {
	Context() context.Context
	View() *flow.View
	Input() engine.Input
	At() engine.LegState
}

// New returns a Room. Without History it only sends lifecycle events.
func New(deps Deps) *Room {
	room := &Room{Deps: deps, outboxes: map[string]*outbox{}, feeding: budget.New(feedsAtOnce * batchBytes)}
	room.life, room.end = context.WithCancel(context.Background())
	room.flows.Store(new(map[string]*recordedFlow))
	room.removed.since = map[*recordedFlow]time.Time{}
	room.entries.limit.Store(MaxBacklog)
	room.events.limit.Store(MaxBacklog)
	return room
}

// lastWrites is how long a process that stops tries to store what no task has waited for.
const lastWrites = time.Second

// Stop is called when no task is left.
func (room *Room) Stop() {
	ctx, cancel := context.WithTimeout(room.life, lastWrites)
	defer cancel()
	room.writeArrivals(time.Now())
	for room.queued.Total() > 0 && ctx.Err() == nil {
		sleep.For(ctx, time.Millisecond)
	}
	room.writeGaps(ctx)
	room.mu.Lock()
	room.end()
	room.mu.Unlock()
	room.running.Wait()
}

// spawn runs work in a goroutine, and again if it panics. It does nothing once the room has stopped.
func (room *Room) spawn(name string, work func(context.Context)) {
	room.mu.Lock()
	defer room.mu.Unlock()
	if room.life.Err() == nil {
		room.running.Go(func() { panics.Restart(room.life, room.Logger.Logger, name, work) })
	}
}

// tend starts the background work, which a process without a recorded flow does not need.
func (room *Room) tend() {
	room.tending.Do(func() {
		room.spawn("accepted runs", func(ctx context.Context) {
			for sleep.For(ctx, arrivalWait) {
				room.writeArrivals(time.Now().Add(-arrivalWait))
			}
		})
		room.spawn("vanished runs", room.watchUnfinished)
		room.spawn("history's backlog", func(ctx context.Context) {
			for sleep.For(ctx, measureEvery) {
				room.writeGaps(ctx)
				room.measure(ctx)
				room.dropRemoved(ctx)
			}
		})
	})
}

func (room *Room) store(namespace string) (history.Store, error) {
	if room.History == nil {
		return nil, history.ErrOff
	}
	return room.History(namespace)
}

// Counts are the numbers of one process, for metrics.
type Counts struct {
	// Backlog is about how many bytes of entries wait for the database. Beyond BacklogLimit entries are lost.
	Backlog, BacklogLimit int64
	EntriesLost           uint64
	// WriteErrors counts the batches that the database did not take. They are written again.
	WriteErrors uint64
	// LifecycleEventsLost will never reach their sinks.
	LifecycleEventsLost uint64
}

// Counts returns the present numbers.
func (room *Room) Counts() Counts {
	return Counts{
		Backlog: room.entries.bytes.Total(), BacklogLimit: room.entries.limit.Load(), EntriesLost: room.entries.lost.Load(),
		WriteErrors: room.writeErrors.Load(), LifecycleEventsLost: room.events.lost.Load(),
	}
}
