package channel

import (
	"context"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/runs"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/channel/internal/workflows"
	"github.com/sidestep-dev/sidestep/channel/internal/workflows/runfiles"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// Constants that package [engine] describes.
const (
	DefaultBudget          = engine.DefaultBudget
	DefaultWindow          = engine.DefaultWindow
	DefaultCheckpointAfter = engine.DefaultCheckpointAfter
	DefaultAttemptTimeout  = engine.DefaultAttemptTimeout
	MaxAttributeBytes      = engine.MaxAttributeBytes
	HeldPurpose            = engine.HeldPurpose
	NotRun                 = engine.NotRun
	PodCompleted           = engine.PodCompleted
	PodSpilled             = engine.PodSpilled
	PodLost                = engine.PodLost
)

// Errors that package [engine] describes.
var (
	ErrStopped   = engine.ErrStopped
	ErrUndecided = engine.ErrUndecided
)

// Types that package [engine] describes.
type (
	Tracer       = engine.Tracer
	Span         = engine.Span
	UnderWay     = engine.UnderWay
	Pods         = engine.Pods
	PodPlanner   = engine.PodPlanner
	PodRun       = engine.PodRun
	PodOutcome   = engine.PodOutcome
	PodResult    = engine.PodResult
	RefusedError = engine.RefusedError
	Repeat       = engine.Repeat
	Status       = engine.Status
	State        = engine.State
	Window       = engine.Window
	Tuning       = engine.Tuning
	Spent        = engine.Spent
	Rollback     = engine.Rollback
)

// Constants that package [waits] describes.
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

// Errors that package [waits] describes.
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

// Types that package [waits] describes.
type (
	Link         = waits.Link
	LinkState    = waits.LinkState
	DropNotice   = waits.DropNotice
	JoinObserver = waits.JoinObserver
	JoinStatus   = waits.JoinStatus
	WaitChoice   = waits.WaitChoice
)

// WaitingParts returns how many parts wait in the journal of a group. It reads the journal once through.
func WaitingParts(ctx context.Context, b backend.Backend, g Group) (int64, error) {
	return waits.WaitingParts(ctx, b, g)
}

// Errors that package [runs] describes.
var (
	ErrNoRun                = runs.ErrNoRun
	ErrTooManyCancellations = runs.ErrTooManyCancellations
	ErrRunCursor            = runs.ErrRunCursor
)

// Types that package [runs] describes.
type (
	SeveralRunsError = runs.SeveralRunsError
	Cancellation     = runs.Cancellation
	CancelledWait    = runs.CancelledWait
	RunChoice        = runs.RunChoice
	Wait             = runs.Wait
	StoredRun        = runs.StoredRun
)

// Constants that package [runs] describes.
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

// Constants that package [workflows] describes.
const (
	WorkflowCompleted = workflows.WorkflowCompleted
	WorkflowFaulted   = workflows.WorkflowFaulted
	LinkHeader        = workflows.LinkHeader
)

// Types that package [workflows] describes.
type (
	MigrateOptions = workflows.MigrateOptions
	MigratedRun    = workflows.MigratedRun
	Secrets        = workflows.Secrets
)

// Errors that package [workflows] describes.
var (
	ErrRenames     = workflows.ErrRenames
	ErrSecretsAway = workflows.ErrSecretsAway
)

// DryRun makes the calls of a workflow's run for "sidestep test". Its types are internal, so other programs cannot use it.
type DryRun = workflows.DryRun

// NewDryRun starts a run of the workflow of c, whose definition is p.
func NewDryRun(c *Channel, p *workflow.Program, id string, input workflow.Message, clock func() time.Time) (*DryRun, error) {
	return workflows.NewDryRun(c, p, id, input, clock)
}

// KeepPayloads returns a swapbackend.Config.Copying that renews the payloads of each record. Without it, a record that has waited for longer
// than their time loses them to the sweeper once it has moved. store returns nil until the payload store is open.
func KeepPayloads(store func() *claimcheck.Checkroom) func(ctx context.Context, log string, r *backend.Record) error {
	return func(ctx context.Context, log string, r *backend.Record) error {
		return runfiles.RenewRecord(ctx, store(), log, r)
	}
}
