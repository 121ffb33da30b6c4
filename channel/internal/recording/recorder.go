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

// Recorder records the runs of one process. It implements engine.Recorder.
type Recorder struct {
	Deps

	flows    atomic.Pointer[map[string]*recordedFlow] // keyed by step UID
	arrivals arrivals
	removed  removedFlows
	gaps     gaps
	feeding  *budget.Budget // limits concurrent database batches, fairly across namespaces

	entries, events usage
	queued          budget.Usage // bytes of entries that wait to be written
	sending         budget.Usage // bytes of lifecycle events that were read, and wait for their sinks
	inputs          budget.Usage // bytes of inputs that are kept for their labels
	firstFit        sync.Once
	writeErrors     atomic.Uint64

	life           context.Context
	end            context.CancelFunc
	backgroundOnce sync.Once
	running        sync.WaitGroup

	mu       sync.Mutex // guards outboxes, and the start of goroutines
	outboxes map[string]*outbox
}

// Deps are the stores and subsystems that a Recorder uses.
type Deps struct {
	Backend backend.Backend
	Tables  *flow.Tables
	Sides   *sidelog.Logs
	Nonces  *engine.Nonces
	Logger  *engine.Warner

	// History and OwnerOf are RunHistory and OwnerOf of channel.Config, and may be nil.
	History history.Source
	OwnerOf func(channel string) (name, kind string)
	// Vanished takes a set of run IDs, and returns the IDs of the runs that are neither executing nor waiting.
	Vanished func(ctx context.Context, entries map[string]bool) (map[string]bool, error)

	Labeller Labeller

	// Signer, Sender and Engine deliver lifecycle events.
	Signer *flow.Signer
	Sender egress.Sender
	Engine Engine
}

// Engine publishes lifecycle events to sinks that are channels. See engine.Engine for the methods.
type Engine interface {
	Capacity(*flow.Channel) error
	Publish(context.Context, *flow.Channel, *event.Event) error
	Timeout(*flow.Step) time.Duration
}

// Task exposes the current state of a task. See engine.Task for the methods.
type Task interface {
	Context() context.Context
	View() *flow.View
	Input() engine.Input
	At() engine.LegState
}

// New returns a Recorder. Without History it only sends lifecycle events.
func New(deps Deps) *Recorder {
	recorder := &Recorder{Deps: deps, outboxes: map[string]*outbox{}, feeding: budget.New(feedsAtOnce * batchBytes)}
	recorder.life, recorder.end = context.WithCancel(context.Background())
	recorder.flows.Store(new(map[string]*recordedFlow))
	recorder.removed.since = map[*recordedFlow]time.Time{}
	recorder.entries.limit.Store(MaxBacklog)
	recorder.events.limit.Store(MaxBacklog)
	return recorder
}

// stopTimeout is how long a stopping process tries to flush pending writes.
const stopTimeout = time.Second

// Stop flushes pending writes and ends the background work. Call it after all tasks have ended.
func (recorder *Recorder) Stop() {
	ctx, cancel := context.WithTimeout(recorder.life, stopTimeout)
	defer cancel()
	recorder.writeArrivals(time.Now())
	for recorder.inputs.Total()+recorder.queued.Total() > 0 && ctx.Err() == nil {
		sleep.For(ctx, time.Millisecond)
	}
	recorder.writeGaps(ctx)
	recorder.mu.Lock()
	recorder.end()
	recorder.mu.Unlock()
	recorder.running.Wait()
}

// spawn runs work in a goroutine, and restarts it if it panics. It does nothing once the Recorder has stopped.
func (recorder *Recorder) spawn(name string, work func(context.Context)) {
	recorder.mu.Lock()
	defer recorder.mu.Unlock()
	if recorder.life.Err() == nil {
		recorder.running.Go(func() { panics.Restart(recorder.life, recorder.Logger.Logger, name, work) })
	}
}

// startBackground starts the background goroutines once. It is called lazily, since only recorded flows need them.
func (recorder *Recorder) startBackground() {
	recorder.backgroundOnce.Do(func() {
		recorder.spawn("accepted runs", func(ctx context.Context) {
			for sleep.For(ctx, arrivalWait) {
				recorder.writeArrivals(time.Now().Add(-arrivalWait))
			}
		})
		recorder.spawn("vanished runs", recorder.watchUnfinished)
		recorder.spawn("history's backlog", func(ctx context.Context) {
			for sleep.For(ctx, measureInterval) {
				recorder.writeGaps(ctx)
				recorder.measure(ctx)
				recorder.dropRemoved(ctx)
			}
		})
	})
}

func (recorder *Recorder) store(namespace string) (history.Store, error) {
	if recorder.History == nil {
		return nil, history.ErrOff
	}
	return recorder.History(namespace)
}

// Counts holds this process's recording metrics.
type Counts struct {
	// Backlog estimates the bytes of entries not yet written to the database. While it exceeds BacklogLimit, new entries are lost.
	Backlog, BacklogLimit int64
	EntriesLost           uint64
	// WriteErrors counts failed batch writes to the database. Failed batches are retried.
	WriteErrors uint64
	// LifecycleEventsLost counts the lifecycle events that will never reach their sinks.
	LifecycleEventsLost uint64
}

// Counts returns the current metrics.
func (recorder *Recorder) Counts() Counts {
	return Counts{
		Backlog: recorder.entries.bytes.Total(), BacklogLimit: recorder.entries.limit.Load(), EntriesLost: recorder.entries.lost.Load(),
		WriteErrors: recorder.writeErrors.Load(), LifecycleEventsLost: recorder.events.lost.Load(),
	}
}
