package engine

import (
	"fmt"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// errBehindApproval refuses an event from another namespace that would bypass an approval step. The engine must check this
// itself, because events sent between flows do not pass through ingress.
var errBehindApproval = fmt.Errorf("%w, which takes no events from other namespaces, as they would skip a step that answers late: "+
	"send to the flow's own address", errNoCapacity)

// withoutSendersAnswer keeps a sender from faking an approval. If c is a Broker and one of its Triggers may wait for an approval, it
// removes the event's "answer" attribute, which carries the decision.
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

// forwardsSendersAnswer reports whether step s might pass a forged approval decision to the Broker. Only an approval step may set the
// "answer" attribute, but a sender can put it on the original event, and e may still have it.
func (eng *Engine) forwardsSendersAnswer(s *flow.Step, broker *flow.Channel, e *event.Event) bool {
	if !flow.ContextIn(e).Run.SenderAnswer || isTriggerOf(s, broker) {
		return false
	}
	v := eng.Tables.Current()
	return !v.IsApproval(s) && !v.BehindApproval(v.ByLog(s.Channel.LogName()))
}

// carriedPast returns the attributes of e to save while step s calls a nested flow. They are restored when that flow returns. If the nested
// flow asks for a new approval, the decision of an earlier approval is not saved.
func carriedPast(v *flow.View, s *flow.Step, e *event.Event) []event.Attribute {
	if hasAnswer(e) && v.IsApproval(s) {
		e = e.Drop(notation.ChoiceAttribute)
	}
	names := s.Channel.Carried()
	if len(e.Get("partitionkey")) > maxSavedKey {
		names = s.Channel.Carry
	}
	return new(event.Event).Inherit(e, names).Attributes
}

// maxSavedKey bounds the key that an ordered flow saves. Each level of nesting adds an escaped copy to the record's headers, which
// backends limit.
const maxSavedKey = 512

func isTriggerOf(s *flow.Step, broker *flow.Channel) bool {
	return s.Channel.Trigger != nil && s.Channel.Trigger.Broker == broker.LogName()
}

// isOutsider reports whether s is in a different namespace from c and is not one of c's Triggers.
func isOutsider(s *flow.Step, c *flow.Channel) bool {
	return s.Channel.Namespace != c.Namespace && !isTriggerOf(s, c)
}
