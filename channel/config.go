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
	// RunHistory gives the database in which runs are remembered; nil: none are.
	RunHistory history.Source
	// OwnerOf is sequence.OwnerOf, by which history knows the names of flows; nil: a flow has the name of its first channel.
	OwnerOf func(channel string) (name, kind string)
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

// tuning returns c.Tuning, with its zeros filled from the fields that older programs set.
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
