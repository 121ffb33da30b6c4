package flow

import (
	"context"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
)

// Pods runs consecutive steps that share a pod, in a single request to that pod. If it finds no pod for a chain, the engine calls
// each step by its address. It must be safe for concurrent use.
type Pods interface {
	// Run asks a pod to run up to r.Most steps. It blocks until the pod answers, the pod is lost, or ctx ends. It must not retain r.
	Run(ctx context.Context, r *PodRun) PodResult
}

// PodPlanner is an optional interface of Pods. The engine streams answers from step to step only if no pod can run those steps together.
// PodPlanner lets it ask in advance; otherwise it assumes that such a pod exists.
type PodPlanner interface {
	// Holds reports whether a pod may be available to run the first steps of c. attemptTimeout applies to steps with no timeout of their
	// own.
	Holds(c *Chain, attemptTimeout time.Duration) bool
}

// PodRun is a request to run an event through a chain of steps in one pod.
type PodRun struct {
	Chain *Chain
	// Most is the maximum number of steps to run. It is at least 1.
	Most  int
	Event *event.Event // the input of the first step
	// Traced means that Event carries the first hop's trace context. Later hops in the pod derive theirs with Trace.Next.
	Traced bool
	// Scope is the event's Run.Scope, from which each step's Idempotency-Key is derived.
	Scope string
	// Key sends events with the same key to the same pod, if the routing policy supports that.
	Key string
	// Budget limits the work that a crash could repeat: no step starts after this much time, not counting large data transfers.
	Budget time.Duration
	// AttemptTimeout applies to steps whose policy has no timeout.
	AttemptTimeout time.Duration
	// Room is the largest record, in bytes, that the engine could store. The pod must not pass on a larger event. 0 means no limit.
	Room int
	// ReplyOwner and ReplyMemory determine where a large answer is kept: see egress.Request.
	ReplyOwner  string
	ReplyMemory egress.ReplyMemory
	// Carry names the attributes that each answer inherits from its step's input: see Channel.Carry.
	Carry string
	// WantsAnswer means that the last step's answer is needed even if that step has no reply destination.
	WantsAnswer bool
	// Spilled names a pod that was too busy and handed the event back, or is "". If it is set, Run should try another pod, even for a
	// single step.
	Spilled string
	// Order is set if the steps belong to an ordered Sequence.
	Order *PodOrder
}

// PodOrder keeps a pod from reordering the events of a key. The pod must stop with Checkpoint at an answer that has another key than
// PodRun.Event. A pod that cannot do so must not get the event.
type PodOrder struct {
	// Leads must return true just before the event is sent to a pod, which then starts steps for at most the time Within. Afterwards
	// another dispatcher may have the key. Both are zero for an event without a key.
	Leads  func() bool
	Within time.Duration
}

// PodOutcome is how a PodRun ended.
type PodOutcome uint8

// The values of PodOutcome.
const (
	// NotRun means that no step was started, so no attempt is counted.
	NotRun PodOutcome = iota
	// PodCompleted means that PodResult.Ran steps succeeded. PodResult.Event is the last answer; if it is nil, the chain has ended.
	PodCompleted
	// PodSpilled means that the pod stopped partway through the chain, for PodResult.Reason. PodResult.Ran says how many steps succeeded.
	// If that is 0, the first step failed.
	PodSpilled
	// PodLost means that the pod's response is missing or incomplete. Some steps may have run.
	PodLost
)

// PodResult is a pod's answer.
type PodResult struct {
	Outcome PodOutcome
	// Pod is the pod's ID. PodName, if not empty, is shown in its place.
	Pod, PodName string
	// Ran is the number of steps that succeeded.
	Ran int
	// Order lists the steps that ran, followed by the step at which the pod stopped early, if any. It is set only if the route was not
	// known in advance, because the pod matched answers against Trigger filters itself (see Chain.Followers).
	Order []*Subscription
	// Event is the answer of the last step that ran. It is nil if there was no answer or no step ran.
	Event *event.Event
	// Discarded means that the last step answered with a body that is not a CloudEvent, which was dropped.
	Discarded bool
	// Entered is the last step's input. It becomes the dead letter if the step's answer cannot be delivered. So it is required only if the
	// step has both an external reply address and a dead letter sink. Otherwise it may be nil.
	Entered *event.Event
	// Took holds the duration of each step that was called, including a failed one.
	Took []time.Duration
	// Moved is the time spent transferring large data to, within and from the pod.
	Moved time.Duration
	// Referred is a bit mask, indexed like Took, of the steps that got a download URL instead of the event's data.
	Referred uint64
	// Reason is why the pod stopped early, if Outcome is PodSpilled.
	Reason SpillReason
	// Seen is the result of the failed step. It is set if Reason says that a step was called and failed.
	Seen egress.Result
	// Err is the cause, if Outcome is PodLost.
	Err error
}
