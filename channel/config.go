package channel

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
)

// Config configures a Dispatcher. Backend, Sender and Key are required. All other fields have usable zero values.
type Config struct {
	Backend backend.Backend
	Sender  egress.Sender
	// ShadowSender calls shadow services, which get a copy of a step's events for comparison. It is separate from Sender so that
	// a slow shadow cannot delay a step. If ShadowSender is nil, shadows are not called.
	ShadowSender egress.Sender
	// Key signs internal record headers (HMAC-SHA256). It needs at least 16 bytes. Dispatchers that share a log must share the key.
	Key []byte
	// Budget limits the bytes of events in memory. If nil, the Dispatcher creates one. Tuning.ByteBudget, if set, resizes it.
	Budget *budget.Budget
	// Claims stores payloads that are too large for the log. It is nil if there is no payload store.
	Claims *Claims
	// Pods runs consecutive steps that share a pod, with a single request to that pod. If nil, every step is called by its address.
	Pods Pods
	// Secrets provides the secrets that workflows use in their calls. It may be nil.
	Secrets Secrets
	// Streams has the clients, logins and allowed servers of sources and sinks.
	Streams driver.Config
	// RunHistory provides the run history database. If nil, no history is recorded.
	RunHistory history.Source
	// OwnerOf returns the name and kind of the flow that a channel belongs to, for the run history. Set it to sequence.OwnerOf. If it is
	// nil, a flow is named after its first channel.
	OwnerOf func(channel string) (name, kind string)
	// Tuning holds the settings that Dispatcher.Tune can change later.
	Tuning Tuning
	// Window is the maximum number of records in flight per subscription. The default is 256.
	Window int
	// AttemptTimeout limits an attempt whose delivery policy has no timeout. The default is 10 minutes.
	AttemptTimeout time.Duration
	// Observer, if not nil, is notified of the outcome of each event.
	Observer Observer
	// HeadStart is called for each incoming event, with the "namespace/name" of its log. If it returns true, delivery may begin while the
	// event is still being written. It must return false if another process might deliver the stored event again, instead of forwarding
	// it to this process (see backend.Giver). If HeadStart is nil, events are always stored first.
	HeadStart func(log string) bool
	// Tracer, if not nil, creates a span for each delivery attempt.
	Tracer Tracer
	Logger *slog.Logger

	// Entered, if set, is called instead of the Observer's Entered method.
	//
	// Deprecated: have the Observer implement flow.EntryObserver.
	Entered func(c *Channel, e *event.Event)
	// CheckpointAfter applies if Tuning.CheckpointAfter is zero.
	//
	// Deprecated: use Tuning.CheckpointAfter.
	CheckpointAfter time.Duration
	// DeadLetters applies if Tuning.DeadLetters is zero.
	//
	// Deprecated: use Tuning.DeadLetters.
	DeadLetters DeadLetterLimits
}

// Validate returns an error that lists every problem in c, or nil.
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
		errs = append(errs, engine.Fits(c.tuning().Threshold, c.Backend.Limits().MaxRecordBytes))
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

// tuning returns c.Tuning, with unset values taken from the older Config fields that it replaces.
func (c *Config) tuning() Tuning {
	t := c.Tuning
	t.CheckpointAfter = cmp.Or(t.CheckpointAfter, c.CheckpointAfter)
	t.DeadLetters = cmp.Or(t.DeadLetters, c.DeadLetters)
	if c.Budget != nil {
		t.ByteBudget = cmp.Or(t.ByteBudget, c.Budget.Total())
	}
	if c.Claims != nil {
		t.Threshold = cmp.Or(t.Threshold, c.Claims.Threshold())
		t.MaxEventBytes = cmp.Or(t.MaxEventBytes, c.Claims.Limit())
		t.LinkTTL = cmp.Or(t.LinkTTL, c.Claims.LinkTTL())
	}
	return t
}

type noObserver struct{}

func (noObserver) Hop(*Hop) {}
func (noObserver) End(*End) {}
