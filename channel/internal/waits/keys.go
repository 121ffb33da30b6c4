package waits

import (
	"strconv"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// The keys of waits, and the ids of joined events, have to be the same whenever an event comes again. So they are made of the
// flow.Run and of the step's identity.

// entryHeader is on the records of a Parallel that joins, and tells each event from all others. All branches make
// their key of it.
const entryHeader = "sidestep-entry"

// AddEntry adds the entryHeader to a record of c that has its Dedup. Copies of an event get the same, wherever a crash has
// stored them: a step that answers late answers only the first copy, so the copies' parts have to meet.
func (Branches) AddEntry(c *flow.Channel, r *backend.Record) {
	if c.Join == nil || c.Trigger != nil || !c.Entrance() {
		return
	}
	key := join.KeyOf(r.Dedup)
	if run, ok := flow.StoredRun(r); ok && run.Entry != "" {
		key = run.WaitKey(run.Scope)
	}
	r.Header = append(r.Header, backend.Header{Name: entryHeader, Value: key.String()})
}

// linkKey returns the key of the link that s gets for e. It has the entry, as a sender may post one event twice, and
// each run wants an answer.
func linkKey(t Task, s *flow.Step, e *event.Event) join.Key {
	if _, named := flow.StoredRun(&t.Input().Record.Record); !named && t.Input().Lease == nil {
		return join.KeyOf(append(t.Input().Position(), s.UID)...) // an older release may have handed out this link already
	}
	run := flow.RunOf(e)
	return run.WaitKey(run.Key(s.IdentityFor(run.Way)))
}

// triggerKey returns the key of the parts whose attribute has a value. It has the types, as a part's slot is the number of
// its type: after an edit the leader gives waiting parts their new key.
func triggerKey(spec *join.Spec, value, replay string) join.Key {
	return join.KeyOf(append([]string{value, replay, spec.By}, spec.Types...)...)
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
