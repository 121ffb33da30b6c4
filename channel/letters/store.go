package letters

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// Engine is the part of the engine that a Store needs.
type Engine interface {
	// PauseFull pauses a subscription whose dead letter storage is full. Passing a nil error resumes the subscription.
	PauseFull(uid string, why *DeadLettersError) error
	// Post sends req once, without retries. A replay uses it to send the events of step s to a URL that the operator chose.
	Post(ctx context.Context, s *flow.Step, req *egress.Request) egress.Result
}

// Config configures a Store. All fields are required.
type Config struct {
	Engine   Engine
	Backend  backend.Backend
	Sides    *sidelog.Logs
	Codec    *payload.Codec
	Tables   *flow.Tables
	Observer flow.Observer
	Logger   *slog.Logger

	// Fetching is cancelled when no new work may begin, and Working when work in flight must stop.
	Fetching, Working context.Context
	// Running tracks the Store's goroutines, which exit when Fetching and Working are cancelled.
	Running *sync.WaitGroup
}

// DeadLetterLimits is documented in package [flow].
type DeadLetterLimits = flow.DeadLetterLimits

// Defaults of the limits.
const (
	DefaultKeepDeadLetters = 7 * 24 * time.Hour
	// DefaultDeadLetterBytes is the least space that a subscription gets for dead letters when no size limit is configured.
	DefaultDeadLetterBytes = 64 << 20
	// DefaultRetainBytes is how many bytes of a subscription's delivered events are kept.
	DefaultRetainBytes = 1 << 30
)

// Store manages the dead letters and retained events of all subscriptions. It is safe for concurrent use.
type Store struct {
	Config
	kept     kept
	retained retained
	redriven redriveNumbers
}

// New returns a Store with the default limits.
func New(c *Config) *Store {
	st := &Store{Config: *c}
	st.kept = kept{store: st, wake: make(chan struct{}, 1), logs: make(map[string]*keptLog)}
	st.retained = retained{store: st, logs: make(map[retainedKey]*retainedLog)}
	st.Limit(DeadLetterLimits{}, 0)
	return st
}

// Run enforces the age and size limits of dead letters until Fetching is cancelled.
func (st *Store) Run() { st.kept.run() }

// Limit sets the limits for dead letters, and the maximum size of a subscription's retained events. Zero means the default.
func (st *Store) Limit(dead DeadLetterLimits, retainBytes int64) {
	dead.Keep = cmp.Or(dead.Keep, DefaultKeepDeadLetters)
	st.kept.limits.Store(&dead)
	st.retained.bytes.Store(cmp.Or(retainBytes, DefaultRetainBytes))
}

// Found takes the names of all side logs, and schedules checks of their age and size.
func (st *Store) Found(names []string) {
	st.kept.found(names)
	st.retained.found(names)
}

// Keeps reports whether a channel's dead letters are kept. If not, they are dropped.
func (st *Store) Keeps(c *flow.Channel) bool { return st.kept.keep(c) > 0 }

// KeptFor returns how long a channel's dead letters are kept.
func (st *Store) KeptFor(c *flow.Channel) time.Duration { return max(st.kept.keep(c), 0) }

// Stored adds rec to the tracked size of s's dead letters. The engine calls it after writing a dead letter.
func (st *Store) Stored(s *flow.Step, rec *backend.Record) {
	st.kept.stored(sidelog.Name(s, sidelog.DeadLetters), int64(rec.Size()))
}

// untilStopped returns a child of ctx that is also cancelled when Fetching is, with the same cause.
func (st *Store) untilStopped(ctx context.Context) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	unlink := context.AfterFunc(st.Fetching, func() { cancel(context.Cause(st.Fetching)) })
	return ctx, func() {
		unlink()
		cancel(nil)
	}
}
