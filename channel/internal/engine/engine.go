package engine

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/lineage"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/shadow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// Defaults for Config, and fixed limits.
const (
	DefaultBudget          = 256 << 20
	DefaultWindow          = 256
	DefaultCheckpointAfter = time.Second
	DefaultAttemptTimeout  = 10 * time.Minute
)

// Config configures an Engine. See channel.Config, which documents and validates the fields and fills in their defaults.
type Config struct {
	Backend              backend.Backend
	Sender, ShadowSender egress.Sender
	Key                  []byte
	Budget               *budget.Budget
	Claims               *payload.Claims
	Pods                 flow.Pods
	Tuning               flow.Tuning
	Window               int
	AttemptTimeout       time.Duration
	Observer             flow.Observer
	HeadStart            func(log string) bool
	Tracer               Tracer
	Logger               *slog.Logger
	Entered              func(*flow.Channel, *event.Event)

	// RunRenewer keeps the files of stored workflow runs from expiring. It may be nil.
	RunRenewer payload.RunRenewer
}

// Engine stores incoming events and delivers them to the subscriptions of the current table. It is safe for concurrent use. A
// table's logs and groups must exist before Apply: the Engine only creates side logs, and recreates logs that the broker lost.
type Engine struct {
	Config

	// These stores are shared with the subsystems. Package channel passes each subsystem the stores that it needs.
	Tables   flow.Tables
	Signer   flow.Signer
	Nonces   Nonces
	Codec    payload.Codec
	Discards *payload.Discards
	Sides    *sidelog.Logs
	Letters  *letters.Store
	Shares   *MemoryShares
	Names    UniqueNames
	Versions lineage.Order
	Answers  *callers.Notes // nil without a payload store (Config.Claims)
	Callers  *callers.Calls // nil without a payload store
	Warner   *Warner

	maxRecordBytes  int
	noKeyQueues     atomic.Bool // the backend cannot name leaders or browse logs, so redrives must bypass the key queues
	checkpointAfter atomic.Int64
	answerBase      atomic.Pointer[string]
	producers       sync.Map // step UID to the time of its last NoteProducer call

	hooks  Hooks
	checks []Check

	shadows    *shadow.Set
	backlogs   sidelog.BacklogLimits
	cycles     cycleFinder
	recreating singleflight.Group // deduplicates calls to recreate, by log name
	horizon    horizon
	chains     orderedChains
	attempts   attempts
	overdue    sidelog.Overdue
	panics     panicScores

	answerWrites answerWrites

	mu      sync.Mutex // guards the fields below
	runners map[string]*runner
	full    map[string]error // why a subscription is paused for having too many dead letters; keyed by UID
	closed  bool

	// Shutdown has two phases: stopFetching stops the reading of logs, and stopWorking aborts in-flight tasks.
	fetching, working         context.Context
	stopFetching, stopWorking context.CancelCauseFunc
	running                   sync.WaitGroup // tracks runners and background loops
	cleaning                  sync.WaitGroup // tracks the goroutine that deletes payloads

	intents *intentStore // nil without a payload store (Config.Claims)
	queued  queuedRequests
}

// New returns an Engine with an empty table. Build the subsystems from its stores, and then call Start.
func New(c Config) (*Engine, error) {
	eng := &Engine{
		Config: c, maxRecordBytes: c.Backend.Limits().MaxRecordBytes, Shares: NewMemoryShares(c.Budget),
		runners: make(map[string]*runner),
		full:    make(map[string]error),
	}
	eng.Nonces.start()
	eng.Warner = &Warner{Logger: c.Logger, tables: &eng.Tables}
	eng.panics.paused, eng.panics.restarts = make(map[string]error), make(map[string][]time.Time)
	eng.fetching, eng.stopFetching = context.WithCancelCause(context.Background())
	eng.working, eng.stopWorking = context.WithCancelCause(context.Background())
	if err := eng.Signer.SetKeys(c.Key); err != nil {
		return nil, fmt.Errorf("configure dispatcher: %w", err)
	}
	empty, err := flow.NewView(0, new(flow.Table), nil)
	if err != nil {
		return nil, err
	}
	eng.Tables.Replace(empty)
	eng.Codec = payload.Codec{Claims: eng.Claims, Signer: &eng.Signer, Tables: &eng.Tables, Logger: eng.Logger, MaxRecordBytes: eng.maxRecordBytes, Runs: c.RunRenewer}
	eng.Discards = payload.NewDiscards(eng.Claims, &eng.Tables, eng.Backend)
	eng.Sides = sidelog.New(eng.working, eng.Backend, func(name string) { eng.ReadSides(name) })
	eng.backlogs = sidelog.BacklogLimits{Backend: eng.Backend, Tables: &eng.Tables, Logger: eng.Logger}
	eng.shadows = shadow.New(shadow.Config{
		Sender: eng.ShadowSender, Budget: eng.Budget, Claims: eng.Claims, Discards: eng.Discards, Life: eng.fetching, Logger: eng.Logger,
	})
	eng.Letters = letters.New(&letters.Config{
		Engine: lettersEngine{eng}, Backend: eng.Backend, Sides: eng.Sides, Codec: &eng.Codec, Tables: &eng.Tables,
		Observer: eng.Observer, Logger: eng.Logger, Fetching: eng.fetching, Working: eng.working, Running: &eng.running,
	})
	if err := eng.Tune(c.Tuning); err != nil {
		return nil, fmt.Errorf("configure dispatcher: %w", err)
	}
	if eng.Claims != nil {
		eng.Names.store = eng.Claims.Room()
		eng.intents = newIntentStore(eng.Claims.Room())
		eng.Answers = &callers.Notes{Codec: &eng.Codec}
		eng.Callers = callers.New(eng.Answers, eng.Budget)
	}
	return eng, nil
}

// Start installs the hooks and starts the background work, which runs until Close. Call it once, before Apply.
func (eng *Engine) Start(hooks Hooks) {
	eng.hooks, eng.checks = hooks.withDefaults(), slices.Concat(firstChecks, hooks.Checks, lastChecks)
	if eng.Sides.Possible() {
		eng.Loop("dead letters", func(context.Context) { eng.Letters.Run() })
		eng.Loop("side logs", func(ctx context.Context) { eng.Sides.Run(ctx, eng.Logger, eng.foundSides) })
	}
	if eng.Claims != nil {
		eng.Loop("intents", eng.intents.deleteLoop)
		eng.cleaning.Go(func() { eng.intents.heartbeat.run(eng.working, eng.intents.store) })
		eng.cleaning.Go(func() { eng.Discards.Run(eng.working) })
	}
}

// Apply makes t the current table and returns its epoch. It starts new subscriptions and closes removed ones, whose records stay
// in the backend. On error, the current table is unchanged.
func (eng *Engine) Apply(t *flow.Table) (uint64, error) {
	eng.mu.Lock()
	defer eng.mu.Unlock()
	if eng.closed {
		return 0, fmt.Errorf("apply table: %w", flow.ErrStopped)
	}
	return eng.apply(t)
}

// apply implements Apply. eng.mu must be held.
func (eng *Engine) apply(t *flow.Table) (uint64, error) {
	former := eng.Tables.Current()
	v, err := former.Next(t, eng.panics.with(eng.full))
	if err != nil {
		return 0, fmt.Errorf("apply table: %w", err)
	}
	for s := range v.Steps() {
		if eng.hooks.Kinds[s.Kind] == nil {
			return 0, fmt.Errorf("apply table: subscription %s has a step of the kind %q, which this release cannot run", s.FullName(), s.Kind)
		}
	}
	eng.shadows.Follow(v)
	eng.panics.follow(v)
	eng.Warner.traps.follow(v)
	eng.hooks.Recorder.Follow(v)
	eng.followLimits(former, v)
	eng.Tables.Replace(v)
	eng.noteVersions(former, v)
	for uid, r := range eng.runners {
		switch s := v.Step(uid); {
		case s == nil || s.Channel.LogName() != r.log:
			eng.remove(r)
		case s.StoppedHere():
			r.suspend()
		case r.suspended.Load():
			delete(eng.runners, uid) // the suspended runner exits by itself, and a new one is started below
		case s.Removed() != r.removed:
			r.suspend() // the step left or rejoined its flow, so replace the runner: r.removed is fixed when a runner is created
			delete(eng.runners, uid)
		default:
			r.startPartitions(s)
		}
	}
	eng.queued.follow(former, v)
	for s := range v.Steps() {
		if eng.runners[s.UID] == nil {
			eng.add(s)
		}
	}
	eng.linkOrders(v)
	if eng.backlogs.Needed() {
		eng.Loop("backlogs", eng.backlogs.Watch)
	}
	return v.Epoch(), nil
}

// add starts a subscription's runners, and triggers a search for its side logs. eng.mu must be held.
func (eng *Engine) add(s *flow.Step) {
	r := eng.newReader(s, 0)
	eng.runners[s.UID] = r
	if s.StoppedHere() {
		r.suspended.Store(true)
		r.stop()
		return
	}
	r.start()
	r.startPartitions(s)
	eng.Sides.Find()
	if s.Removed() {
		eng.Loop("letters of a removed step", func(context.Context) { eng.moveLetters(r) })
	}
}

// remove stops a subscription's runners. Unacked events stay in the backend, for internal/standalone/removal.go or kube/reconcile
// to keep or delete. eng.mu must be held.
func (eng *Engine) remove(r *runner) {
	for _, r := range r.all() {
		r.stop()
	}
	delete(eng.runners, r.uid)
}

// Close stops fetching and lets in-flight tasks finish until ctx ends. If any tasks remain, it cancels them with ErrStopped and
// returns an error. Records that are only waiting, for a retry or a limit, are left for redelivery. Close returns once all
// goroutines have exited. It does not close the Backend or the Sender.
func (eng *Engine) Close(ctx context.Context) error {
	eng.stopFetching(flow.ErrStopped)
	eng.mu.Lock()
	eng.closed = true
	for _, r := range eng.runners {
		for _, r := range r.all() {
			r.endQueue(errPaused)
			r.wake()
		}
	}
	eng.mu.Unlock()
	done := make(chan struct{})
	go func() {
		eng.running.Wait()
		close(done)
	}()
	var err error
	select {
	case <-done:
	case <-ctx.Done():
		inFlight, _ := eng.Totals()
		err = fmt.Errorf("%d events were still at their steps, and are delivered again: %w", inFlight, context.Cause(ctx))
	}
	eng.stopWorking(flow.ErrStopped)
	<-done
	eng.shadows.Wait()
	eng.cleaning.Wait()
	eng.Discards.Finish(ctx)
	return err
}

// Timeout returns how long one attempt at a destination of s may take.
func (eng *Engine) Timeout(s *flow.Step) time.Duration {
	if s.Policy.Timeout == 0 {
		return eng.AttemptTimeout
	}
	return s.Policy.Timeout
}

// Tight reports whether e may exceed the backend's record size limit once a header with its failed attempts is added.
func (eng *Engine) Tight(e *event.Event) bool {
	size := event.RecordSize(e) + flow.ContextSize(e)
	switch {
	case eng.Claims.IsLarge(e):
		size += payload.HeaderSize - len(e.Data)
	case e.Payload != nil:
		size += payload.HeaderSize
	}
	return size > eng.maxRecordBytes-flow.MaxProgressHeader
}

// Discard deletes the payload of an event that is not going to be published.
func (eng *Engine) Discard(e *event.Event) { eng.Discards.Add(e.Payload, payload.Settled{}) }
