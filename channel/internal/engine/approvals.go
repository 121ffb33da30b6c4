package engine

import (
	"fmt"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/choice"
)

// Senders must not skip an approval. A flow of another namespace counts as a sender, although its events do not pass ingress.

var errBehindApproval = fmt.Errorf("%w, which takes no events from other namespaces, as they would skip a step that answers late: "+
	"send to the flow's own address", errNoRoom)

// withoutSendersAnswer returns a sender's event as c may get it: only an approval may tell a Broker's Triggers of its answer.
func (eng *Engine) withoutSendersAnswer(c *flow.Channel, e *event.Event) *event.Event {
	if !c.Broker {
		return e
	}
	if b := eng.Tables.Current().Broker(c.LogName()); b != nil && b.HasApproval() {
		return e.Drop(choice.Attribute)
	}
	return e
}

// isOutsider reports whether s is in another namespace than c, and is none of its Triggers.
func isOutsider(s *flow.Step, c *flow.Channel) bool {
	return s.Channel.Namespace != c.Namespace && (s.Channel.Trigger == nil || s.Channel.Trigger.Broker != c.LogName())
}
