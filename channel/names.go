package channel

import (
	"context"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/shadow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// These are aliases of the table and observer types in package flow.
type (
	Table        = flow.Table
	Channel      = flow.Channel
	Subscription = flow.Subscription
	Destination  = flow.Destination
	ShortCircuit = flow.ShortCircuit
	Trigger      = flow.Trigger
	Shadow       = flow.Shadow
	Part         = flow.Part

	View     = flow.View
	Chain    = flow.Chain
	Follower = flow.Follower

	// Deprecated: use RouteObserver, which also receives the event.
	BrokerObserver = flow.BrokerObserver

	Observer      = flow.Observer
	RouteObserver = flow.RouteObserver
	Route         = flow.Route
	Hop           = flow.Hop
	Leg           = flow.Leg
	Travel        = flow.Travel
	SpillReason   = flow.SpillReason
	End           = flow.End
	Ending        = flow.Ending
	Cause         = flow.Cause
)

// The values of ShortCircuit, which says when an answer may go to the next step without being stored.
const (
	Colocated = flow.Colocated
	Always    = flow.Always
	Never     = flow.Never
	Unsaid    = flow.Unsaid
)

// The values of Leg, the kind of destination that an attempt is for.
const (
	ToStep       = flow.ToStep
	ToReply      = flow.ToReply
	ToDeadLetter = flow.ToDeadLetter
	ToSpill      = flow.ToSpill
	FromOutside  = flow.FromOutside
)

// The values of Travel, which says how an event reached its step.
const (
	Stored         = flow.Stored
	ShortCircuited = flow.ShortCircuited
	InPod          = flow.InPod
)

// The values of SpillReason, which says why an event was stored instead of being passed to the next step in memory.
const (
	NoSpill    = flow.NoSpill
	Failed     = flow.Failed
	TimedOut   = flow.TimedOut
	Refused    = flow.Refused
	Overloaded = flow.Overloaded
	Checkpoint = flow.Checkpoint
	TooLarge   = flow.TooLarge
	Misplaced  = flow.Misplaced
	Away       = flow.Away
)

// The values of Ending, which says how the processing of a record ended.
const (
	Completed    = flow.Completed
	Replied      = flow.Replied
	DeadLettered = flow.DeadLettered
	Dropped      = flow.Dropped
	Spilled      = flow.Spilled
	Poisoned     = flow.Poisoned
	GivenBack    = flow.GivenBack
	SetAside     = flow.SetAside
	Kept         = flow.Kept
	Forgotten    = flow.Forgotten
	Redriven     = flow.Redriven
	Discarded    = flow.Discarded
	Unretained   = flow.Unretained
	Replayed     = flow.Replayed
	Cancelled    = flow.Cancelled
	Repeated     = flow.Repeated
)

// The values of Cause, which says why an event failed permanently.
const (
	Unreachable   = flow.Unreachable
	Late          = flow.Late
	Answered4xx   = flow.Answered4xx
	Answered5xx   = flow.Answered5xx
	AnswerTooLong = flow.AnswerTooLong
	PayloadLost   = flow.PayloadLost
	StepRemoved   = flow.StepRemoved
	NotJoined     = flow.NotJoined
	OtherCause    = flow.OtherCause
)

// These types are documented in package [flow].
type (
	Pods       = flow.Pods
	PodPlanner = flow.PodPlanner
	PodRun     = flow.PodRun
	PodOutcome = flow.PodOutcome
	PodResult  = flow.PodResult
	Scale      = flow.Scale
	Secrets    = flow.Secrets
	Tuning     = flow.Tuning
)

// These constants are documented in package [flow].
const (
	MaxAttributeBytes = flow.MaxAttributeBytes
	MinWakeShare      = flow.MinWakeShare
	NotRun            = flow.NotRun
	PodCompleted      = flow.PodCompleted
	PodSpilled        = flow.PodSpilled
	PodLost           = flow.PodLost
)

// These errors are documented in package [flow].
var (
	ErrStopped     = flow.ErrStopped
	ErrSecretsAway = flow.ErrSecretsAway
)

// These are aliases of the payload store types in package payload.
type (
	Claims       = payload.Claims
	ClaimsConfig = payload.ClaimsConfig
)

// NewClaims calls [payload.NewClaims].
func NewClaims(c ClaimsConfig) (*Claims, error) { return payload.NewClaims(c) }

// Defaults of Tuning for payloads.
const (
	DefaultThreshold     = payload.DefaultThreshold
	DefaultMaxEventBytes = payload.DefaultMaxEventBytes
	DefaultLinkTTL       = payload.DefaultLinkTTL
)

// These are aliases of the backlog types in package sidelog.
type (
	Backlog      = sidelog.Backlog
	BacklogError = sidelog.BacklogError
	Group        = sidelog.Group
)

// BacklogOf calls [sidelog.BacklogOf].
func BacklogOf(ctx context.Context, b backend.Admin, groups ...Group) (Backlog, error) {
	return sidelog.BacklogOf(ctx, b, groups...)
}

// These are aliases of the dead letter and replay types in package letters.
type (
	DeadLetter       = letters.DeadLetter
	DeadLetterLimits = letters.DeadLetterLimits
	DeadLetterQuery  = letters.DeadLetterQuery
	DeadLettersError = letters.DeadLettersError
	Delivered        = letters.Delivered
	Letter           = letters.Letter
	LetterChoice     = letters.LetterChoice
	LetterProgress   = letters.LetterProgress
	ReplayChoice     = letters.ReplayChoice
)

// ReplayAttribute marks the events of a replay.
const ReplayAttribute = letters.ReplayAttribute

// ErrCursor is returned for an invalid dead letter cursor.
var ErrCursor = letters.ErrCursor

// Defaults of Tuning for dead letters and delivered events.
const (
	DefaultKeepDeadLetters = letters.DefaultKeepDeadLetters
	DefaultDeadLetterBytes = letters.DefaultDeadLetterBytes
	DefaultRetainBytes     = letters.DefaultRetainBytes
)

// Shadowed reports how a step's answers compare with the answers of its shadow, a second service that gets the same events.
type Shadowed = shadow.Shadowed

// ShadowHeader is set to "true" on each request to a shadow service.
const ShadowHeader = shadow.Header

// ShadowOf calls [shadow.Of].
func ShadowOf(step *egress.Target, address string, share float64) (*Shadow, error) {
	return shadow.Of(step, address, share)
}
