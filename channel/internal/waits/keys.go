package waits

import (
	"strconv"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// Wait keys and the ids of joined events must not change when an event is redelivered. They are therefore derived from the
// flow.Run and the step's identity.

// entryHeader uniquely identifies each event that enters a Parallel with a join. All branches derive their join key from it.
const entryHeader = "sidestep-entry"

// AddEntry adds the header from which a Parallel's branches derive their join key. The caller must set r.Dedup first.
//
// Duplicates of an event must share one join. A step that answers by callback answers only the first copy, so a second join would never
// complete.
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

// linkKey returns the key of the answer link that step s receives with e. The key depends on the run, because an event that is
// posted twice starts two runs, and each needs its own answer.
func linkKey(t Task, s *flow.Step, e *event.Event) join.Key {
	if _, named := flow.StoredRun(&t.Input().Record.Record); !named && t.Input().Lease == nil {
		return join.KeyOf(append(t.Input().Position(), s.UID)...) // use the key formula of older releases, which may have issued this link
	}
	run := flow.RunOf(e)
	return run.WaitKey(run.Key(s.IdentityFor(run.Way)))
}

// triggerKey returns the key that groups the events whose join attribute has the given value. Waiting events are stored by their type's
// index in spec.Types, so a different list needs a different key. When the list is edited, the leader moves the waiting events to their
// new keys.
func triggerKey(spec *join.Spec, value, replay string) join.Key {
	return join.KeyOf(append([]string{value, replay, spec.By}, spec.Types...)...)
}

// partName returns the source and id by which a Trigger's join detects duplicates of e. If e is the answer of an earlier step, a retry of
// that step may produce it again with a new id. Such an event is therefore identified by its run, which stays the same.
func partName(e *event.Event) (source, id string) {
	if run := flow.RunOf(e); run.Source != e.Source || run.ID != e.ID {
		return run.Source, run.Scope
	}
	return e.Source, e.ID
}

// withJoinedRun makes the joined event e continue the run of its first part. "First" goes by the order of the branches or event
// types, not by arrival order, which may differ after a crash.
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
	if s.Channel.Trigger != nil { // a Trigger's parts come from different runs, so derive the new scope from all of them
		return run.Within(append(scopes, w.First.Subject)...).On(e)
	}
	named := *e
	if named.ID = join.KeyOf(append(slots, run.Scope, e.Source)...).String(); w.Late() {
		run = run.Within(named.ID) // give late parts a new idempotency scope, as the on-time parts already used the run's scope
	}
	return run.AfterWait(w.First.Key).On(&named)
}
