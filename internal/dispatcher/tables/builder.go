// Package tables builds the channels and subscriptions of a channel.Table. Standalone and cluster mode share it, so that each
// feature of channels and steps is implemented once.
//
// Its callers decode objects, resolve addresses and handle invalid input: sequence/manifest rejects such input, while kube/watch
// skips it.
package tables

import (
	"cmp"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/shadow"
	"github.com/sidestep-dev/sidestep/sequence"
)

// Builder holds the defaults for the fields that an object omits.
type Builder struct {
	ClusterDomain string
	ShortCircuit  flow.ShortCircuit
	MaxBacklog    int64
	Retry         int
	NoAnswers     bool
}

// ShortCircuit parses the setting that says when an event may go from one step to the next without being stored. It returns channel.Unsaid
// if the name is empty or unknown.
func ShortCircuit[S ~string](name S) flow.ShortCircuit {
	switch name {
	case sequence.ShortCircuitColocated:
		return flow.Colocated
	case sequence.ShortCircuitAlways:
		return flow.Always
	case sequence.ShortCircuitNever:
		return flow.Never
	}
	return flow.Unsaid
}

// Channel builds a channel, without its subscriptions and its URL.
func (b Builder) Channel(c *sequence.Channel) *flow.Channel {
	out := &flow.Channel{
		Namespace:       c.Namespace,
		Name:            c.Name,
		Hosts:           []string{sequence.Host(c.Namespace, c.Name, b.ClusterDomain)},
		Ordered:         c.Spec.Ordering == sequence.PerKey,
		ShortCircuit:    ShortCircuit(c.Spec.ShortCircuit).Or(b.ShortCircuit),
		KeepDeadLetters: c.Spec.KeepDeadLetters,
		Retain:          c.Spec.Retain,
		MaxBacklog:      cmp.Or(c.Spec.MaxBacklog, b.MaxBacklog),
		Carry:           c.Spec.Carry,
		Deduplicate:     c.Spec.Deduplicate,
		History:         flow.History(c.Spec.History),
		NoAnswers:       b.NoAnswers,
		Partitions:      c.Spec.Partitions,
		Replicas:        c.Spec.Replicas,
		Retention:       c.Spec.Retention,
	}
	if c.Spec.Durability == sequence.DurableStart {
		out.Durability = flow.DurableStart
	}
	if c.Spec.Answers != nil {
		out.NoAnswers = !*c.Spec.Answers
	}
	if c.Spec.JoinWithin > 0 {
		out.Join = &join.Spec{Within: c.Spec.JoinWithin, Continue: c.Spec.JoinContinues}
	}
	return out
}

// Subscription is a subscription with its addresses resolved. Destinations that are not configured are nil.
type Subscription struct {
	UID, Name                     string
	Subscriber, Reply, DeadLetter *flow.Destination
	Delivery                      *sequence.Delivery
	Step                          Step
	// OfReply and OfDeadLetter are the annotations of those destinations' Services.
	OfReply, OfDeadLetter Annotations
	// Inherits says whose Delivery the subscription has taken, for lack of its own.
	Inherits Inheritance
}

// Inheritance is where a delivery spec comes from. The zero value means the subscription itself.
type Inheritance uint8

// The values of Inheritance.
const (
	FromChannel Inheritance = iota + 1
	FromBroker
)

// Step describes a subscriber that is called by its URL.
type Step struct {
	Annotations
	// SharesHost means that Name is only a guess, taken from a Service with the same host and port as the step.
	SharesHost bool
	// Name is the name that the step's author gave it, if any. Elsewhere means that another process delivers the step's events.
	Name      string
	Elsewhere bool
	// LimitedBy is the "namespace/name" of the cluster object that sets the step's limits, or "" if there are no limits.
	LimitedBy string
	// ShadowURL is the resolved address of Annotations.Shadow, if any. OfShadow holds the shadow Service's own annotations.
	ShadowURL string
	OfShadow  Annotations
}

// Subscription builds a subscription of the channel c. The result shares s's destinations rather than copying them.
func (b Builder) Subscription(c *sequence.Channel, s *Subscription) *flow.Subscription {
	out := &flow.Subscription{
		UID: s.UID, Namespace: c.Namespace, Name: s.Name, Reply: s.Reply, DeadLetter: s.DeadLetter,
		Policy:       policy(s.Delivery),
		Part:         flow.Part(sequence.PartOf(c.Name, s.Name)),
		Unrepeatable: s.Step.Unrepeatable,
	}
	if s.Delivery.Silent() && !out.Unrepeatable {
		out.Policy.Retry = b.Retry
	}
	if out.Unrepeatable && s.Inherits != 0 && out.Policy.Retry > 0 {
		out.StockRetry = s.Inherits == FromBroker && isStock(s.Delivery)
		out.RetryInherited = !out.StockRetry
	}
	s.OfReply.applyAs(asReply, s.Reply, out)
	s.OfDeadLetter.applyAs(asSink, s.DeadLetter, out)
	switch to, step := s.Subscriber, &s.Step; {
	case to == nil:
	case to.Channel == "":
		out.Subscriber, out.Step, out.SharesHost = &to.Target, step.Name, step.SharesHost
		out.AnswersWithin, out.Elsewhere = step.AnswersWithin, step.Elsewhere
		out.RetryOmitted = b.Retry > 0 && !out.Unrepeatable && !s.Delivery.Silent() && s.Delivery.Retry == nil
		step.Apply(out.Subscriber)
		if shadow, err := shadow.Of(out.Subscriber, step.ShadowURL, cmp.Or(step.ShadowShare, 1)); err == nil {
			step.OfShadow.limit(&shadow.Target)
			step.OfShadow.warnOfIgnored(asShadow, &shadow.Target, out)
			out.Shadow = shadow
		}
	case c.Spec.AwaitFlows && !(out.Part.Filter && s.Reply == nil):
		out.Calls, out.Step = to.Channel, sequence.FlowName(to.Channel)
	default:
		// The subscriber is itself a Sidestep channel, so it would never reply. Make it the reply destination instead: the event then gets
		// there without an HTTP call.
		out.Reply = to
	}
	return out
}

func policy(d *sequence.Delivery) (p egress.Policy) {
	if d == nil {
		return p
	}
	if d.Retry != nil {
		p.Retry = int(*d.Retry)
	}
	if d.Timeout != nil {
		p.Timeout = *d.Timeout
	}
	if d.BackoffPolicy == sequence.BackoffLinear {
		p.Backoff = egress.Linear
	}
	if d.BackoffDelay != nil {
		p.Delay = cmp.Or(*d.BackoffDelay, egress.NoDelay)
	}
	p.MaxDelay = d.BackoffMax
	if d.RetryAfterMax != nil {
		most := *d.RetryAfterMax
		p.RetryAfterMax = &most
	}
	if d.Format == sequence.FormatJSON {
		p.Format = egress.Structured
	}
	return p
}
