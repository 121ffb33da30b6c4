package channel

import (
	"context"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/runs"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/channel/internal/waking"
	"github.com/sidestep-dev/sidestep/channel/internal/workflows"
	"github.com/sidestep-dev/sidestep/channel/internal/workflows/runfiles"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// These constants are documented in package [engine].
const (
	DefaultBudget          = engine.DefaultBudget
	DefaultWindow          = engine.DefaultWindow
	DefaultCheckpointAfter = engine.DefaultCheckpointAfter
	DefaultAttemptTimeout  = engine.DefaultAttemptTimeout
	HeldPurpose            = engine.HeldPurpose
)

// Wakings is documented in package [waking].
type Wakings = waking.Counts

// ErrUndecided is documented in package [engine].
var ErrUndecided = engine.ErrUndecided

// These types are documented in package [engine].
type (
	Tracer       = engine.Tracer
	Span         = engine.Span
	UnderWay     = engine.UnderWay
	RefusedError = engine.RefusedError
	Repeat       = engine.Repeat
	Status       = engine.Status
	State        = engine.State
	Window       = engine.Window
	Spent        = engine.Spent
	Rollback     = engine.Rollback
)

// These constants are documented in package [waits].
const (
	LinkOpen        = waits.LinkOpen
	LinkAnswered    = waits.LinkAnswered
	LinkCancelled   = waits.LinkCancelled
	LinkOver        = waits.LinkOver
	LateAnswerPath  = waits.LateAnswerPath
	LinkAttribute   = waits.LinkAttribute
	ChoiceAttribute = waits.ChoiceAttribute
	PlainAnswerType = waits.PlainAnswerType
)

// These errors are documented in package [waits].
var (
	ErrNoLink        = waits.ErrNoLink
	ErrLinkGone      = waits.ErrLinkGone
	ErrLinkAway      = waits.ErrLinkAway
	ErrLinkUnknown   = waits.ErrLinkUnknown
	ErrLinkAnswered  = waits.ErrLinkAnswered
	ErrLinkOver      = waits.ErrLinkOver
	ErrLinkCancelled = waits.ErrLinkCancelled
	ErrNoDeadline    = waits.ErrNoDeadline
)

// These types are documented in package [waits].
type (
	Link         = waits.Link
	LinkState    = waits.LinkState
	DropNotice   = waits.DropNotice
	JoinObserver = waits.JoinObserver
	JoinStatus   = waits.JoinStatus
	WaitChoice   = waits.WaitChoice
)

// WaitingParts counts the events that have reached a join step and are waiting there for other events. It reads the join's whole log.
func WaitingParts(ctx context.Context, b backend.Backend, g Group) (int64, error) {
	return waits.WaitingParts(ctx, b, g)
}

// These errors are documented in package [runs].
var (
	ErrNoRun                = runs.ErrNoRun
	ErrTooManyCancellations = runs.ErrTooManyCancellations
	ErrRunCursor            = runs.ErrRunCursor
)

// These types are documented in package [runs].
type (
	SeveralRunsError = runs.SeveralRunsError
	Cancellation     = runs.Cancellation
	CancelledWait    = runs.CancelledWait
	RunChoice        = runs.RunChoice
	Wait             = runs.Wait
	StoredRun        = runs.StoredRun
)

// These constants are documented in package [runs].
const (
	CancellationsPoll = runs.CancellationsPoll
	MaxCancellations  = runs.MaxCancellations
	KeepCancellations = runs.KeepCancellations
	ForTurn           = runs.ForTurn
	ForRetry          = runs.ForRetry
	ForDelay          = runs.ForDelay
	ForResume         = runs.ForResume
	ForAnswer         = runs.ForAnswer
	ForParts          = runs.ForParts
	ForLimit          = runs.ForLimit
	ForFlow           = runs.ForFlow
	AsDeadLetter      = runs.AsDeadLetter
)

// These constants are documented in package [workflows].
const (
	WorkflowCompleted = workflows.WorkflowCompleted
	WorkflowFaulted   = workflows.WorkflowFaulted
	LinkHeader        = workflows.LinkHeader
)

// These types are documented in package [workflows].
type (
	MigrateOptions = workflows.MigrateOptions
	MigratedRun    = workflows.MigratedRun
)

// ErrRenames is documented in package [workflows].
var ErrRenames = workflows.ErrRenames

// DryRun executes a workflow's calls for the "sidestep test" command. Other programs cannot use it, because its API has internal types.
type DryRun = workflows.DryRun

// NewDryRun starts a dry run of the workflow in channel c. p is the workflow's definition.
func NewDryRun(c *Channel, p *workflow.Program, id string, input workflow.Message, clock func() time.Time) (*DryRun, error) {
	return workflows.NewDryRun(c, p, id, input, clock)
}

// KeepPayloads returns the hook (swapbackend.Config.Copying) to run before a record is copied to another backend. A large event keeps its
// data in the payload store, where the data could expire before the copy is delivered. The hook extends the data's lifetime.
//
// The function store() returns the payload store, or nil if it is not open yet.
func KeepPayloads(store func() *claimcheck.Checkroom) func(ctx context.Context, log string, r *backend.Record) error {
	return func(ctx context.Context, log string, r *backend.Record) error {
		return runfiles.RenewRecord(ctx, store(), log, r)
	}
}
