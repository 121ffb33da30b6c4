package engine

import (
	"fmt"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// Senders must not skip an approval. A flow of another namespace counts as a sender, although its events do not pass ingress.

var errBehindApproval = fmt.Errorf("%w, which takes no events from other namespaces, as they would skip a step that answers late: "+
	"send to the flow's own address", errNoCapacity)

// withoutSendersAnswer returns a sender's event as c may get it: only an approval may tell a Broker's Triggers of its answer.
func (eng *Engine) withoutSendersAnswer(c *flow.Channel, e *event.Event) *event.Event {
	if !c.Broker {
		return e
	}
	if b := eng.Tables.Current().Broker(c.LogName()); b != nil && b.HasApproval() {
		return e.Drop(notation.ChoiceAttribute)
	}
	return e
}

func hasAnswer(e *event.Event) bool { return e.Get(notation.ChoiceAttribute) != "" }

// forwardsSendersAnswer reports whether the event that s hands to a Broker may still have the answer that its sender wrote.
func (eng *Engine) forwardsSendersAnswer(s *flow.Step, broker *flow.Channel, e *event.Event) bool {
	if !flow.ContextIn(e).Run.SenderAnswer || isTriggerOf(s, broker) {
		return false
	}
	v := eng.Tables.Current()
	return !v.IsApproval(s) && !v.BehindApproval(v.ByLog(s.Channel.LogName()))
}

// carriedPast returns the attributes that wait while s calls a flow. An approval in that flow replaces the answer, even by none.
func carriedPast(v *flow.View, s *flow.Step, e *event.Event) []event.Attribute {
	if hasAnswer(e) && v.IsApproval(s) {
		e = e.Drop(notation.ChoiceAttribute)
	}
	return new(event.Event).Inherit(e, s.Channel.Carry).Attributes
}

func isTriggerOf(s *flow.Step, broker *flow.Channel) bool {
	return s.Channel.Trigger != nil && s.Channel.Trigger.Broker == broker.LogName()
}

// isOutsider reports whether s is in another namespace than c, and is none of its Triggers.
func isOutsider(s *flow.Step, c *flow.Channel) bool {
	return s.Channel.Namespace != c.Namespace && !isTriggerOf(s, c)
}
