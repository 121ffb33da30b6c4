package replica

import (
	"cmp"
	"strings"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// maxCondition limits the bytes of a condition's text, which may be repeated for every step.
const maxCondition = 2000

// withConditions notes on each step whether its channel is not ready or an edit was refused. It also adds the chosen channels that are
// not ready and have no step, because a channel without a log is missing from the table.
func (o *operator) withConditions(c *adminapi.Choice, steps []adminapi.Step) []adminapi.Step {
	if o.life == nil || o.life.Conditions == nil {
		return steps
	}
	all := o.life.Conditions()
	listed := make(map[string]bool, len(steps))
	for i := range steps {
		listed[steps[i].Channel] = true
	}
	for key, condition := range all.Channels {
		ch := new(channel.Channel)
		ch.Namespace, ch.Name, _ = strings.Cut(key, "/")
		if condition.NotReady != "" && !listed[key] && chosen(c, ch, nil) {
			steps = append(steps, stepOf(&channel.Status{Channel: ch}))
		}
	}
	for i := range steps {
		own := all.Channels[steps[i].Channel]
		steps[i].NotReady, steps[i].EditRefused = shortCondition(own.NotReady), shortCondition(cmp.Or(own.EditRefused, all.EditRefused))
	}
	return steps
}

func shortCondition(text string) string {
	if len(text) <= maxCondition {
		return text
	}
	return strings.ToValidUTF8(text[:maxCondition], "") + "…"
}
