package channel

import (
	"strconv"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// This file makes what has to be the same whenever an event comes to a step again: the call's Idempotency-Key, the key of
// its link, and a joined event's id and run. All are made of the flow.Run and of the step's identity, so neither a
// crash, an edit nor the ids that steps make up change them.

// idempotencyKey returns the key of a request with e on a leg of s, or "" if the target wants none. were are as in
// flow.Step.StepFor.
func idempotencyKey(s *flow.Step, were flow.Steps, leg Leg, target *egress.Target, e *event.Event) string {
	switch run := &flow.ContextIn(e).Run; {
	case target.NoKey:
		return ""
	case leg == ToStep:
		return run.Key(s.IdentityFor(run.Way))
	case leg == ToDeadLetter:
		return run.Key(s.IdentityOf(were, run.Way), "dead letter")
	default: // the answer has left its flow, and so has a scope of its own
		return run.Key("reply")
	}
}

// linkKey returns the key of the link that s gets for e. It has the entry, as a sender may post one event twice, and
// each run wants an answer.
func (in *input) linkKey(s *flow.Step, e *event.Event) join.Key {
	if _, named := flow.StoredRun(&in.rec.Record); !named && in.wait == nil {
		return join.KeyOf(append(in.position(), s.UID)...) // an older release may have handed out this link already
	}
	run := flow.RunOf(e)
	return run.WaitKey(run.Key(s.IdentityFor(run.Way)))
}

// position tells the record from all others.
func (in *input) position() []string {
	return []string{string(in.rec.Incarnation), strconv.Itoa(int(in.rec.Partition)), strconv.FormatUint(in.rec.Offset, 10)}
}

// partName returns the source and id by which a Trigger's join knows an event that comes again. A step may make up
// another id each time, so its answers are known by their scope.
func partName(e *event.Event) (source, id string) {
	if run := flow.RunOf(e); run.Source != e.Source || run.ID != e.ID {
		return run.Source, run.Scope
	}
	return e.Source, e.ID
}

// withJoinedRun returns the joined event e with its run: that of the part in the lowest slot, since the order in which
// parts come may differ after a crash.
func withJoinedRun(s *flow.Step, w *join.Whole, e *event.Event) *event.Event {
	var run flow.Run
	var scopes, slots []string
	for i := range w.Pieces {
		if p := &w.Pieces[i]; p.Event != nil {
			if run.Scope == "" {
				run = flow.RunOf(p.Event)
			}
			scopes, slots = append(scopes, flow.RunOf(p.Event).Scope), append(slots, strconv.FormatUint(uint64(p.ID), 16))
		}
	}
	if s.Channel.Trigger != nil { // several runs have met
		return run.Within(append(scopes, w.First.Subject)...).On(e)
	}
	named := *e
	if named.ID = join.KeyOf(append(slots, run.Scope, e.Source)...).String(); w.Late() {
		run = run.Within(named.ID) // the whole has gone on under the same scope
	}
	return run.AfterWait(w.First.Key).On(&named)
}
