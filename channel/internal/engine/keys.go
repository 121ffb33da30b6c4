package engine

import (
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// A key is made of the flow.Run and of the step's identity, so neither a crash, an edit nor the ids that steps make up change it.

// idempotencyKey returns the key of a request with e on a leg of s, or "" if the target wants none. were are as in
// flow.Step.StepFor.
func idempotencyKey(s *flow.Step, were flow.Steps, leg flow.Leg, target *egress.Target, e *event.Event) string {
	switch run := &flow.ContextIn(e).Run; {
	case target.NoKey:
		return ""
	case leg == flow.ToStep:
		return run.Key(s.IdentityFor(run.Way))
	case leg == flow.ToDeadLetter:
		return run.Key(s.IdentityOf(were, run.Way), "dead letter")
	default: // the answer has left its flow, and so has a scope of its own
		return run.Key("reply")
	}
}
