package engine

import (
	"context"
	"errors"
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

// Defaults of Config, and bounds that are not worth a setting.
const (
	DefaultBudget          = 256 << 20
	DefaultWindow          = 256
	DefaultCheckpointAfter = time.Second
	DefaultAttemptTimeout  = 10 * time.Minute

	// MaxAttributeBytes is left in a record for the attributes of an event whose data is as large as
	// the threshold. It covers the largest header that ingress takes.
	MaxAttributeBytes = 64 << 10
)

// Config of an Engine. The fields are those of channel.Config, which checks them and fills in the defaults.
type Config struct {
	Backend              backend.Backend
	Sender, ShadowSender egress.Sender
	Key                  []byte
	Budget               *budget.Budget
	Claims               *payload.Claims
	Pods                 Pods
	Tuning               Tuning
	Window               int
	AttemptTimeout       time.Duration
	Observer             flow.Observer
	HeadStart            func(log string) bool
	Tracer               Tracer
	Logger               *slog.Logger
	Entered              func(*flow.Channel, *event.Event)

	// RunRenewer renews the files of stored runs. It may be nil.
	RunRenewer payload.RunRenewer
}

// Engine moves events: it publishes the events that ingress accepts, and runs the subscriptions
// of the current table. Its methods may be called from any goroutine. The logs and groups of a
// table must exist before it is applied. The Engine makes only side logs, and logs that the broker has lost.
type Engine struct {
	Config

	// Package channel hands each subsystem those of these stores that it declares.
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
	Answers  *callers.Notes // nil without Claims
	Callers  *callers.Calls // nil without Claims
	Warner   *Warner

	maxRecordBytes  int // of a record, in bytes
	checkpointAfter atomic.Int64
	answerBase      atomic.Pointer[string]
	producers       sync.Map // the time of the last NoteProducer by the UID of a step

	hooks  Hooks
	checks []Check

	shadows  *shadow.Set
	backlogs sidelog.BacklogLimits
	cycles   cycleFinder
	making   singleflight.Group // of logs that the broker has lost, by name
	horizon  horizon
	attempts attempts
	overdue  sidelog.Overdue
	panics   panicScores

	answerWrites answerWrites

	mu      sync.Mutex // guards the fields below
	runners map[string]*runner
	full    map[string]error // a DeadLettersError, by the UID of a subscription that is paused for it
	closed  bool

	// fetching ends first, when records are no longer taken from the logs; working ends when the
	// tasks in flight must stop.
	fetching, working         context.Context // of the Engine, and not of a call
	stopFetching, stopWorking context.CancelCauseFunc
	running                   sync.WaitGroup // runners
	cleaning                  sync.WaitGroup // discards

	intents *intentStore // nil without Claims
}

// ErrStopped is the cause with which work in flight is cancelled when an Engine stops. Unsettled
// records come back.
var ErrStopped = errors.New("dispatcher stopped")

// New makes an Engine with an empty table. The subsystems are built on its stores, and then Start is called.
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

// Start gives the Engine its hooks, and starts its background work. It is called once, before Apply. Close frees the Engine.
func (eng *Engine) Start(hooks Hooks) {
	eng.hooks, eng.checks = hooks.withDefaults(), slices.Concat(firstChecks, hooks.Checks, lastChecks)
	if eng.Sides.Possible() {
		eng.Loop("dead letters", func(context.Context) { eng.Letters.Run() })
		eng.Loop("side logs", func(ctx context.Context) { eng.Sides.Run(ctx, eng.Logger, eng.foundSides) })
	}
	if eng.Claims != nil {
		eng.Loop("intents", eng.intents.deleteLoop)
		eng.cleaning.Go(func() { eng.Discards.Run(eng.working) })
	}
}

// Apply makes t the current table and returns its epoch. New subscriptions are started, and removed
// subscriptions are closed; their records stay in their groups. An error leaves the table as it was.
func (eng *Engine) Apply(t *flow.Table) (uint64, error) {
	eng.mu.Lock()
	defer eng.mu.Unlock()
	if eng.closed {
		return 0, fmt.Errorf("apply table: %w", ErrStopped)
	}
	return eng.apply(t)
}

// apply is called with eng.mu held.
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
	eng.Tables.Replace(v)
	eng.noteVersions(former, v)
	for uid, r := range eng.runners {
		switch s := v.Step(uid); {
		case s == nil || s.Channel.LogName() != r.log:
			eng.remove(r)
		case s.StoppedHere():
			r.suspend()
		case r.suspended.Load():
			delete(eng.runners, uid) // it ends by itself, and a new runner begins
		case s.Removed() != r.removed:
			r.suspend() // the next runner of a removed step hands on at once the events that belong to another step now
			delete(eng.runners, uid)
		default:
			r.spread(s)
		}
	}
	for s := range v.Steps() {
		if eng.runners[s.UID] == nil {
			eng.add(s)
		}
	}
	if eng.backlogs.Needed() {
		eng.Loop("backlogs", eng.backlogs.Watch)
	}
	return v.Epoch(), nil
}

// add runs a subscription, and has its side logs looked for, where events may wait. It is called with
// eng.mu held.
func (eng *Engine) add(s *flow.Step) {
	r := eng.newReader(s, 0)
	eng.runners[s.UID] = r
	if s.StoppedHere() {
		r.suspended.Store(true)
		r.stop()
		return
	}
	r.start()
	r.spread(s)
	eng.Sides.Find()
	if s.Removed() {
		eng.Loop("letters of a removed step", func(context.Context) { eng.moveLetters(r) })
	}
}

// remove undoes add. Events that are not settled stay in the backend: the code that removed the
// subscription keeps or deletes them (internal/standalone/removal.go, kube/reconcile). It is called
// with eng.mu held.
func (eng *Engine) remove(r *runner) {
	for _, r := range r.all() {
		r.stop()
	}
	delete(eng.runners, r.uid)
}

// Close stops in order: no more records are fetched; tasks in flight are finished until ctx ends
// (retries and waiting records do not wait: they come back); the rest is cancelled with ErrStopped.
// It returns when no goroutine is left, with an error if something had to be cancelled. The Backend
// and the Sender stay open: they are the caller's.
func (eng *Engine) Close(ctx context.Context) error {
	eng.stopFetching(ErrStopped)
	eng.mu.Lock()
	eng.closed = true
	for _, r := range eng.runners {
		for _, r := range r.all() {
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
	eng.stopWorking(ErrStopped)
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

// Tight reports whether e, with its progress header, may exceed the backend's record limit.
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
