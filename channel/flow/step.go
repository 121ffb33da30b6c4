package flow

import (
	"errors"
	"slices"
	"sync/atomic"

	"github.com/sidestep-dev/sidestep/channel/filter/plain"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// MaxSteps limits a chain: it has at most so many steps between two durable points.
const MaxSteps = 64

// Step is a Subscription with its place in the table.
type Step struct {
	*Subscription
	Channel *Channel
	Kind    Kind
	// Address is the Subscriber's URL, in the form that is safe to log.
	Address string
	// ReplyChannel and DeadLetterChannel are the channels that Reply and DeadLetter name, nil if they are
	// not in this table. ReplyBroker and DeadLetterBroker are set if these channels are Brokers'.
	ReplyChannel, DeadLetterChannel *Channel
	ReplyBroker, DeadLetterBroker   *Broker
	// Next is the step that a reply may be handed to without being stored in between, as far as
	// the table alone decides; nil: never. With CallNext the dispatcher may call it; without,
	// only a pod that has both steps may hand the reply on.
	Next     *Step
	CallNext bool
	// Chain begins with this step; nil if there is nobody to call.
	Chain *Chain
	// Join is the join of the step's Parallel or Trigger; nil: it has none.
	Join *Join

	identity, exit string // see Identity and Exit

	row     *row    // nil: it is in no Sequence or Parallel
	inRow   bool    // it is one of the row's steps, and not a position that the flow has lost
	full    error   // why the step is paused: see Full
	holders Holders // the tasks that stand at this step
}

// ReplyOwner returns the channel for whose record a large answer is stored: the reply channel, or
// the step's own channel if the answer goes elsewhere.
func (s *Step) ReplyOwner() string {
	if s.ReplyChannel != nil {
		return s.ReplyChannel.LogName()
	}
	return s.Channel.LogName()
}

// StoppedHere reports whether this process delivers nothing to the step.
func (s *Step) StoppedHere() bool { return s.Subscription.StoppedHere() || s.Full() != nil }

// Full returns why the step is paused, if its dead letters fill their room, else nil. Dead letters with a
// sink take no room, unless the sink is a Broker: perhaps no Trigger there wants them. A removed step is not
// paused, as it has little time left. Full also reports a step that is paused for repeated internal errors.
func (s *Step) Full() error {
	if s.full == nil || (s.Channel.Draining || s.DeadLetter != nil && s.DeadLetterBroker == nil) && !errors.Is(s.full, panics.ErrInternal) {
		return nil
	}
	return s.full
}

// MayPassTo decides, as far as the table can, whether the answer of s may go on to next without
// being stored: it returns next, or else nil. The answer is for the channel or Broker to. call tells
// whether the dispatcher may hand it on, or only a pod that has both steps. The rest depends on the
// moment: see mayPassNow in package channel for the dispatcher, and offer for pods.
func (s *Step) MayPassTo(next *Step, to *Channel) (_ *Step, call bool) {
	if to.ShortCircuit == Never || s.Unrepeatable || !next.Can(SkipLog) || next.Limited() {
		return nil, false
	}
	if next.Channel.Namespace != s.Channel.Namespace {
		return nil, false // its step would run on the window and budget of this namespace
	}
	if to.CarriesData() && !s.Channel.CarriesData() {
		return nil, false // the answer is the origin of that flow, and has to be in the store
	}
	return next, to.ShortCircuit == Always
}

// NextInPod returns the Subscription whose step may follow s in a pod that has both; nil: there is none.
func (s *Step) NextInPod() *Subscription {
	if s.Next == nil || s.JoinsAnswer() || !s.Can(RunInPod) || !s.Next.Can(RunInPod) {
		return nil
	}
	return s.Next.Subscription
}

// Chain is steps that may run one after the other without the store, as far as
// the table decides: each answers into a channel whose only subscription is the
// next one. It lives as long as its View, and does not change.
type Chain struct {
	Steps []*Subscription // at least one, each with a Subscriber
	// Followers may run after the chain's only step, if that answers to a Broker: in any order, and each once.
	Followers []Follower
	// Memo is for Pods alone, which caches its plan for this Chain there.
	Memo atomic.Value

	steps     []*Step          // of Steps
	followers map[string]*Step // of Followers, by UID
}

// Follower is the step of a Trigger that a pod may hand an answer to by itself: if the answer meets
// If, this Trigger wants it, and no other Trigger does.
type Follower struct {
	Step *Subscription
	If   []plain.Condition
}

// newChain follows the steps from s on for as long as the table alone allows.
func newChain(s *Step) *Chain {
	c := new(Chain)
	for ; s != nil && s.Kind == CallsURL && len(c.steps) < MaxSteps && !slices.Contains(c.steps, s); s = s.Next {
		c.steps = append(c.steps, s)
		c.Steps = append(c.Steps, s.Subscription)
		if s.JoinsAnswer() {
			return c
		}
		if s.Next != nil && s.Next.Channel.Carry != s.Channel.Carry {
			break // a pod carries the same attributes through all steps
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

// Step returns the step of Steps[i].
func (c *Chain) Step(i int) *Step { return c.steps[i] }

// StepOf returns the step of one of the Steps or Followers.
func (c *Chain) StepOf(s *Subscription) *Step {
	if i := slices.Index(c.Steps, s); i >= 0 {
		return c.steps[i]
	}
	return c.followers[s.UID]
}

// Follows reports whether the step uid is one of the Followers.
func (c *Chain) Follows(uid string) bool { return c.followers[uid] != nil }

// Ran returns the steps in the order in which a pod ran them: the first one and some Followers. Without an
// order, the chain has no Followers.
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
