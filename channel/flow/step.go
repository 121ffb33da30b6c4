package flow

import (
	"errors"
	"slices"
	"sync/atomic"

	"github.com/sidestep-dev/sidestep/channel/filter/plain"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// MaxSteps is how many steps in a row an event may pass through without being stored.
const MaxSteps = 64

// Step is a Subscription with its references to the rest of the table resolved.
type Step struct {
	*Subscription
	Channel *Channel
	Kind    Kind
	// Address is the Subscriber's URL, in the form that is safe to log.
	Address string
	// ReplyChannel and DeadLetterChannel are the channels named by Reply and DeadLetter, or nil for channels that are not in this
	// table. ReplyBroker and DeadLetterBroker are also set if the channels belong to Brokers.
	ReplyChannel, DeadLetterChannel *Channel
	ReplyBroker, DeadLetterBroker   *Broker
	// Next is the step that may receive this step's answer without the answer being stored first, or nil. A pod that runs both
	// steps may always take that shortcut. The dispatcher may take it only if CallNext is set.
	Next     *Step
	CallNext bool
	// Chain is the chain that begins with this step, or nil if the step does not call a URL.
	Chain *Chain
	// Join is the join of the step's Parallel or Trigger, if any.
	Join *Join

	identity, exit string // see Identity and Exit

	row     *row    // nil outside a Sequence or Parallel
	inRow   bool    // false if this step has been removed from its flow
	full    error   // why the step is paused: see Full
	holders Holders // counts the tasks currently at this step
}

// ReplyOwner returns the channel under whose name a large answer of s is saved in the payload store.
func (s *Step) ReplyOwner() string {
	if s.ReplyChannel != nil {
		return s.ReplyChannel.LogName()
	}
	return s.Channel.LogName()
}

// StoppedHere reports whether this process delivers nothing to the step.
func (s *Step) StoppedHere() bool { return s.Subscription.StoppedHere() || s.Full() != nil }

// Full returns why the step was paused automatically, or nil. The cause is repeated internal errors, or full dead letter storage.
func (s *Step) Full() error {
	// Full storage does not pause a removed step, which has little time to drain, or a step that sends its dead letters to a sink. A Broker
	// does not count as a sink here, because we store the dead letters that match none of its Triggers. Nor does an unrepeatable sink.
	if s.full == nil || (s.Channel.Draining || s.DeadLetter != nil && s.DeadLetterBroker == nil && !s.DeadLetter.Unrepeatable) && !errors.Is(s.full, panics.ErrInternal) {
		return nil
	}
	return s.full
}

// MayPassTo checks whether s's answer may go straight to the next step, without being stored in the channel between them. It returns that
// step if so, and otherwise nil. If call is false, only a pod that hosts both steps may take this shortcut. If call is true, the dispatcher
// may take it too. The engine makes further checks at run time.
func (s *Step) MayPassTo(next *Step, to *Channel) (_ *Step, call bool) {
	if to.ShortCircuit == Never || s.Unrepeatable || !next.Can(SkipLog) && !next.followsInOrder(s) || next.Limited() {
		return nil, false
	}
	if next.Channel.Namespace != s.Channel.Namespace {
		// Go through the log when crossing namespaces. A direct call would charge the next step's concurrency and memory to the wrong
		// namespace.
		return nil, false
	}
	if to.CarriesData() && !s.Channel.CarriesData() {
		return nil, false // store the answer, because the next flow's steps need a link to the answer's data
	}
	return next, to.ShortCircuit == Always
}

// NextInPod returns the Subscription that may run directly after s in a pod that hosts both, or nil.
func (s *Step) NextInPod() *Subscription {
	if s.Next == nil || s.JoinsAnswer() || !s.Can(RunInPod) || !s.Next.Can(RunInPod) {
		return nil
	}
	return s.Next.Subscription
}

// Chain is a series of steps that may run back to back without the event being stored. Each step replies to a channel whose only
// subscription is the next step. A Chain is immutable, and lives as long as its View.
type Chain struct {
	Steps []*Subscription // at least one, each with a Subscriber
	// Followers lists the Triggers to which the pod's sidecar may pass answers directly, bypassing their Broker. The sidecar may call them
	// in any order, but each at most once. Only a chain of a single step that replies to a Broker has Followers.
	Followers []Follower
	// Memo is a cache for the code that runs chains in pods, which keeps its plan for this Chain here.
	Memo atomic.Value

	steps     []*Step          // steps[i] is the Step for the subscription Steps[i]
	followers map[string]*Step // the steps of Followers, keyed by UID
}

// Follower is a Trigger that a pod's sidecar may call directly with a step's answer, bypassing the Broker. The field If holds conditions on
// the answer. They guarantee that it matches this Trigger and no other.
type Follower struct {
	Step *Subscription
	If   []plain.Condition
}

// newChain returns the longest series of steps, starting at s, that may run without the event being stored in between. It returns nil if s
// does not call a URL.
func newChain(s *Step) *Chain {
	c := new(Chain)
	for ; s != nil && s.Kind == CallsURL && len(c.steps) < MaxSteps && !slices.Contains(c.steps, s); s = s.Next {
		c.steps = append(c.steps, s)
		c.Steps = append(c.Steps, s.Subscription)
		if s.JoinsAnswer() {
			return c
		}
		if s.Next != nil && s.Next.Channel.Carry != s.Channel.Carry {
			break // end the chain, because a pod cannot change the set of inherited attributes between steps
		}
	}
	if len(c.steps) == 0 {
		return nil
	}
	if first := c.steps[0]; len(c.steps) == 1 && first.ReplyBroker != nil {
		c.Followers, c.followers = first.ReplyBroker.followers, first.ReplyBroker.byUID
	}
	return c
}

// Step returns the Step for the subscription c.Steps[i].
func (c *Chain) Step(i int) *Step { return c.steps[i] }

// StepOf returns the Step for s, a subscription in c.Steps or c.Followers.
func (c *Chain) StepOf(s *Subscription) *Step {
	if i := slices.Index(c.Steps, s); i >= 0 {
		return c.steps[i]
	}
	return c.followers[s.UID]
}

// Follows reports whether the step uid is one of the Followers.
func (c *Chain) Follows(uid string) bool { return c.followers[uid] != nil }

// Ran returns the steps that a pod ran, in order. These are normally the chain's own steps, and the argument is empty. If the pod's sidecar
// routed the event to Triggers itself (see Followers), pass the list of subscriptions that it reported.
func (c *Chain) Ran(order []*Subscription) []*Step {
	if len(order) == 0 {
		return c.steps
	}
	ran := []*Step{c.steps[0]}
	for _, s := range order[1:] {
		ran = append(ran, c.followers[s.UID])
	}
	return ran
}
