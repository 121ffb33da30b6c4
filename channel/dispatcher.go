package channel

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/circle"
	"github.com/sidestep-dev/sidestep/channel/internal/once"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/shadow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// Config of a Dispatcher. Backend, Sender and Key are required; for all else
// the zero value is a sound default.
type Config struct {
	Backend backend.Backend
	Sender  egress.Sender
	// ShadowSender calls the shadows of steps; nil: they are not called. It is separate from Sender,
	// so that steps do not wait for their shadows.
	ShadowSender egress.Sender
	// Key signs internal headers on the log (HMAC-SHA256): at least 16
	// bytes, the same for all dispatchers that share the log.
	Key []byte
	// Budget bounds the bytes of events in memory; nil: the Dispatcher makes one.
	// Tuning.ByteBudget, if set, is its size.
	Budget *budget.Budget
	// Claims keeps payloads that are too large for the log; nil: there are
	// none.
	Claims *Claims
	// Pods runs steps that share a pod; nil: none do.
	Pods Pods
	// Secrets are for the calls of workflows; nil: there are none.
	Secrets Secrets
	// Tuning has the settings that Dispatcher.Tune can change later.
	Tuning Tuning
	// Window is the most records of one subscription in flight. 0: 256.
	Window int
	// AttemptTimeout limits an attempt whose policy has no timeout. 0: 10 min.
	AttemptTimeout time.Duration
	// Observer is told the outcome of each event; nil: nobody is.
	Observer Observer
	// HeadStart reports whether chains of a log ("namespace/name") may begin while their record is
	// being written. They must not where another process reads the log, which would run them, too. It
	// is called for each event from outside. nil: none may.
	HeadStart func(log string) bool
	// Tracer makes a span of each hop; nil: there are none.
	Tracer Tracer
	Logger *slog.Logger

	// Entered is used in place of the Observer's method of that name.
	//
	// Deprecated: have the Observer implement flow.EntryObserver.
	Entered func(c *Channel, e *event.Event)
	// CheckpointAfter is used where Tuning has none.
	//
	// Deprecated: use Tuning.CheckpointAfter.
	CheckpointAfter time.Duration
	// DeadLetters are used where Tuning has none.
	//
	// Deprecated: use Tuning.DeadLetters.
	DeadLetters DeadLetterLimits
}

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

// Validate checks c, and reports all its faults.
func (c *Config) Validate() error {
	var errs []error
	if c.Backend == nil {
		errs = append(errs, errors.New("no backend"))
	}
	if c.Sender == nil {
		errs = append(errs, errors.New("no sender"))
	}
	if len(c.Key) < flow.MinKey {
		errs = append(errs, fmt.Errorf("key has %d bytes, want at least %d", len(c.Key), flow.MinKey))
	}
	if c.Claims != nil && c.Backend != nil {
		errs = append(errs, fits(c.tuning().Threshold, c.Backend.Limits().MaxRecordBytes))
	}
	if c.Window < 0 {
		errs = append(errs, fmt.Errorf("window is %d, want 1 or more", c.Window))
	}
	return errors.Join(errs...)
}

func (c Config) withDefaults() Config {
	if c.Budget == nil {
		c.Budget = budget.New(DefaultBudget)
	}
	if c.Window == 0 {
		c.Window = DefaultWindow
	}
	if c.AttemptTimeout == 0 {
		c.AttemptTimeout = DefaultAttemptTimeout
	}
	if c.Observer == nil {
		c.Observer = noObserver{}
	}
	if o, ok := c.Observer.(flow.EntryObserver); ok && c.Entered == nil {
		c.Entered = o.Entered
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// Dispatcher moves events: it publishes the events that ingress accepts, and runs the subscriptions
// of the current table. Its methods may be called from any goroutine. The logs and groups of a
// table must exist before it is applied. The Dispatcher makes only side logs, and logs that the broker has lost.
type Dispatcher struct {
	Config
	limit           int // of a record, in bytes
	kinds           map[flow.Kind]stepWork
	sign            flow.Signer
	tables          flow.Tables
	nonces          nonces
	checkpointAfter atomic.Int64           // Tuning's
	answerBase      atomic.Pointer[string] // likewise

	codec     payload.Codec
	discards  *payload.Discards
	shadows   *shadow.Set
	sides     *sidelog.Logs
	letters   *letters.Store
	backlogs  sidelog.BacklogLimits
	circles   circle.Finder
	making    singleflight.Group // of logs that the broker has lost, by name
	horizon   horizon
	attempts  attempts
	overdue   sidelog.Overdue
	joins     joins
	inboxes   inboxIndexes
	marks     marks
	traps     loggedTraps
	panics    panicScores
	workflows workflows
	names     once.Names
	answers   *callers.Notes // nil without Claims
	callers   *callers.Calls // likewise

	mu      sync.Mutex // guards the fields below
	runners map[string]*runner
	full    map[string]error // a DeadLettersError, by the UID of a subscription that is paused for it
	closed  bool

	// fetching ends first, when records are no longer taken from the logs; working ends when the
	// tasks in flight must stop.
	fetching, working         context.Context // of the Dispatcher, and not of a call
	stopFetching, stopWorking context.CancelCauseFunc
	running                   sync.WaitGroup // runners
	cleaning                  sync.WaitGroup // discards
}

// ErrStopped is the cause with which work in flight is cancelled when a Dispatcher stops. Unsettled
// records come back.
var ErrStopped = errors.New("dispatcher stopped")

// New makes a Dispatcher with an empty table. Close frees it.
func New(c Config) (*Dispatcher, error) {
	if err := c.Validate(); err != nil {
		return nil, fmt.Errorf("configure dispatcher: %w", err)
	}
	d := &Dispatcher{
		Config:  c.withDefaults(),
		limit:   c.Backend.Limits().MaxRecordBytes,
		kinds:   kinds,
		runners: make(map[string]*runner),
		full:    make(map[string]error),
	}
	d.nonces.start()
	d.workflows.start(&d.Config)
	d.panics.paused, d.panics.restarts = make(map[string]error), make(map[string][]time.Time)
	d.fetching, d.stopFetching = context.WithCancelCause(context.Background())
	d.working, d.stopWorking = context.WithCancelCause(context.Background())
	if err := d.SetKeys(c.Key); err != nil {
		return nil, fmt.Errorf("configure dispatcher: %w", err)
	}
	empty, err := flow.NewView(0, new(Table), nil)
	if err != nil {
		return nil, err
	}
	d.tables.Replace(empty)
	d.codec = payload.Codec{Claims: d.Claims, Signer: &d.sign, Tables: &d.tables, Logger: d.Logger, MaxRecordBytes: d.limit}
	d.discards = payload.NewDiscards(d.Claims, &d.tables, d.Backend)
	d.sides = sidelog.New(d.working, d.Backend, func(name string) { d.readSides(name) })
	d.backlogs = sidelog.BacklogLimits{Backend: d.Backend, Tables: &d.tables, Logger: d.Logger}
	d.shadows = shadow.New(shadow.Config{
		Sender: d.ShadowSender, Budget: d.Budget, Claims: d.Claims, Discards: d.discards, Life: d.fetching, Logger: d.Logger,
	})
	d.letters = letters.New(&letters.Config{
		Engine: lettersEngine{d}, Backend: d.Backend, Sides: d.sides, Codec: &d.codec, Tables: &d.tables,
		Observer: d.Observer, Logger: d.Logger, Fetching: d.fetching, Working: d.working, Running: &d.running,
	})
	if err := d.Tune(d.tuning()); err != nil {
		return nil, fmt.Errorf("configure dispatcher: %w", err)
	}
	d.startMarks()
	if d.sides.Possible() {
		d.loop("dead letters", func(context.Context) { d.letters.Run() })
		d.loop("side logs", func(ctx context.Context) { d.sides.Run(ctx, d.Logger, d.foundSides) })
	}
	if d.Claims != nil {
		d.names.Room = d.Claims.Room()
		d.answers = &callers.Notes{Codec: &d.codec}
		d.callers = callers.New(d.answers, d.Budget)
		d.cleaning.Go(func() { d.discards.Run(d.working) })
	}
	return d, nil
}

// Apply makes t the current table and returns its epoch. New subscriptions are started, and removed
// subscriptions are closed; their records stay in their groups. An error leaves the table as it was.
func (d *Dispatcher) Apply(t *Table) (uint64, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return 0, fmt.Errorf("apply table: %w", ErrStopped)
	}
	return d.apply(t)
}

// apply is called with d.mu held.
func (d *Dispatcher) apply(t *Table) (uint64, error) {
	former := d.tables.Current()
	v, err := former.Next(t, d.panics.with(d.full))
	if err != nil {
		return 0, fmt.Errorf("apply table: %w", err)
	}
	for s := range v.Steps() {
		if d.kinds[s.Kind] == nil {
			return 0, fmt.Errorf("apply table: subscription %s has a step of the kind %q, which this release cannot run", s.FullName(), s.Kind)
		}
	}
	d.shadows.Follow(v)
	d.panics.follow(v)
	d.traps.follow(v)
	d.tables.Replace(v)
	d.noteVersions(former, v)
	for uid, r := range d.runners {
		switch s := v.Step(uid); {
		case s == nil || s.Channel.LogName() != r.log:
			d.remove(r)
		case s.StoppedHere():
			r.suspend()
		case r.suspended.Load():
			delete(d.runners, uid) // it ends by itself, and a new runner begins
		case s.Removed() != r.removed:
			r.suspend() // the next runner of a removed step hands on at once the events that belong to another step now
			delete(d.runners, uid)
		default:
			r.spread(s)
		}
	}
	for s := range v.Steps() {
		if d.runners[s.UID] == nil {
			d.add(s)
		}
	}
	if d.backlogs.Needed() {
		d.loop("backlogs", d.backlogs.Watch)
	}
	return v.Epoch(), nil
}

// add runs a subscription, and has its side logs looked for, where events may wait. It is called with
// d.mu held.
func (d *Dispatcher) add(s *flow.Step) {
	r := d.newReader(s, 0)
	d.runners[s.UID] = r
	if s.StoppedHere() {
		r.suspended.Store(true)
		r.stop()
		return
	}
	r.start()
	r.spread(s)
	d.sides.Find()
	if s.Removed() {
		d.loop("letters of a removed step", func(context.Context) { d.moveLetters(r) })
	}
}

// remove undoes add. Events that are not settled stay in the backend: the code that removed the
// subscription keeps or deletes them (internal/standalone/removal.go, kube/reconcile). It is called
// with d.mu held.
func (d *Dispatcher) remove(r *runner) {
	for _, r := range r.all() {
		r.stop()
	}
	delete(d.runners, r.uid)
}

// Hold pins the current table until Release.
func (d *Dispatcher) Hold() *View { return d.tables.Hold() }

// Observed returns the epoch of the oldest table that a publish or a chain still works from. Once
// it has reached the epoch that Apply returned, nothing is routed by an older table any more.
func (d *Dispatcher) Observed() uint64 { return d.tables.Observed() }

// ObservedOf returns Observed for single channels, by "namespace/name": the epoch of the oldest table by
// which something may still reach the channel.
func (d *Dispatcher) ObservedOf(logs ...string) map[string]uint64 {
	return d.tables.ObservedOf(logs...)
}

// SetKeys replaces Config.Key while events flow. The first key signs from now on; signatures of all
// of them are accepted, so that records in logs stay readable: see package signing. An error
// changes nothing.
func (d *Dispatcher) SetKeys(keys ...[]byte) error { return d.sign.SetKeys(keys...) }

// Epoch returns the epoch of the current table, 0 before the first.
func (d *Dispatcher) Epoch() uint64 { return d.tables.Current().Epoch() }

// Close stops in order: no more records are fetched; tasks in flight are finished until ctx ends
// (retries and waiting records do not wait: they come back); the rest is cancelled with ErrStopped.
// It returns when no goroutine is left, with an error if something had to be cancelled. The Backend
// and the Sender stay open: they are the caller's.
func (d *Dispatcher) Close(ctx context.Context) error {
	d.stopFetching(ErrStopped)
	d.mu.Lock()
	d.closed = true
	for _, r := range d.runners {
		for _, r := range r.all() {
			r.wake()
		}
	}
	d.mu.Unlock()
	done := make(chan struct{})
	go func() {
		d.running.Wait()
		close(done)
	}()
	var err error
	select {
	case <-done:
	case <-ctx.Done():
		inFlight, _ := d.Totals()
		err = fmt.Errorf("%d events were still at their steps, and are delivered again: %w", inFlight, context.Cause(ctx))
	}
	d.stopWorking(ErrStopped)
	<-done
	d.workflows.stop()
	d.shadows.Wait()
	d.cleaning.Wait()
	d.discards.Finish(ctx)
	return err
}
