package join

import (
	"container/heap"
	"context"
	"iter"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// A workflow's run may wait for several things at once. So it waits under a key of its own, its mailbox, and all that
// it waits for is sent there. The run and any one piece of mail are a whole:
//
//	the run -----------------------------------------------> mailbox, slot 0
//	the answer of a link or a flow ------------------------> mailbox, slot 1
//	an event --> the key of the listens that want it --+--> mailbox, slot 1, of each run that listens to that key
//
// The run's part names the keys that it listens to. An event's key is complete when it has a listener.

// Role is the meaning of a part for a workflow. The parts of other joins have none.
type Role string

// The roles.
const (
	RunRole    Role = "run"
	AnswerRole Role = "answer" // in a mailbox
	LetterRole Role = "letter" // an event in a mailbox
	EventRole  Role = "event"  // that waits for a listener
	HeardRole  Role = "heard"  // an event in the inbox, whose keys are not known yet
)

// RoleNames are the names of the slots of parts with a Role.
func RoleNames() []string { return []string{"the run", "an answer or event"} }

// Keys are some keys, written one after the other. Unlike a slice they leave a Part comparable.
type Keys string

// With returns ks with k among them.
func (ks Keys) With(k Key) Keys {
	if ks.Has(k) {
		return ks
	}
	return ks + Keys(k.String())
}

// Has reports whether k is among ks.
func (ks Keys) Has(k Key) bool {
	for other := range ks.All() {
		if other == k {
			return true
		}
	}
	return false
}

// All yields the keys.
func (ks Keys) All() iter.Seq[Key] {
	const length = 2 * len(Key{})
	return func(yield func(Key) bool) {
		for rest := string(ks); len(rest) >= length; rest = rest[length:] {
			if k, ok := ParseKey(rest[:length]); ok && !yield(k) {
				return
			}
		}
	}
}

// RunPart returns the part of a run in its mailbox. wait tells this wait from the run's other waits.
func RunPart(mailbox Key, wait, id string, listens Keys, now, until time.Time) Part {
	return Part{
		Key: mailbox, ID: newID(0, 2, string(RunRole), wait), Since: now, Deadline: until, Outcome: Arrived,
		Subject: id, Name: RoleNames()[0], Role: RunRole, Keys: listens,
	}
}

// PartFor returns a part that waits for a run under the key k, and is for the run's wait with a name. source and id tell it
// from others for the same wait.
func PartFor(k Key, role Role, name Key, source, id string, sent, until time.Time) Part {
	return Part{
		Key: k, ID: newID(1, 2, name.String(), source, id), Since: sent, Deadline: until, Outcome: Arrived,
		Subject: id, Name: RoleNames()[1], Role: role, Keys: Keys(name.String()),
	}
}

// listener is a run that listens to the key of an event. The listeners of a key are a list, as a million runs may listen to it.
type listener struct {
	event, mailbox Key
	before, after  *listener
}

// listeners finds the runs that listen to a key. The zero value has none.
type listeners struct {
	first  map[Key]*listener
	ofPart map[handle][]listener
}

// listen makes the run's part h a listener of its keys, and of no others.
func (x *index) listen(h handle, p *Part) {
	if x.stopListening(h); p.Keys == "" {
		return
	}
	if x.listeners.first == nil {
		x.listeners = listeners{map[Key]*listener{}, map[handle][]listener{}}
	}
	var all []listener
	for k := range p.Keys.All() {
		all = append(all, listener{event: k, mailbox: p.Key})
	}
	x.listeners.ofPart[h] = all
	for i := range all {
		l := &all[i]
		if l.after = x.listeners.first[l.event]; l.after != nil {
			l.after.before = l
		}
		if x.listeners.first[l.event] = l; x.waits(l.event) {
			early := x.at(x.first(l.event))
			early.due = 0
			heap.Fix(&x.dues, int(early.at))
		}
	}
}

func (x *index) stopListening(h handle) {
	all := x.listeners.ofPart[h]
	for i := range all {
		l := &all[i]
		if l.after != nil {
			l.after.before = l.before
		}
		switch {
		case l.before != nil:
			l.before.after = l.after
		case l.after != nil:
			x.listeners.first[l.event] = l.after
		default:
			delete(x.listeners.first, l.event)
		}
	}
	if delete(x.listeners.ofPart, h); len(all) > 0 && len(x.listeners.ofPart) == 0 {
		x.listeners = listeners{} // the memory of a peak goes back
	}
}

// mustTake reports whether a part has room even if the journal is full, as its loss would leave a run waiting. others is
// how many parts its key has.
func (x *index) mustTake(p *Part, others int) bool {
	switch p.Role {
	case AnswerRole:
		return true
	case RunRole: // it takes the place that it has had
		return x.leases[p.Key] != nil
	case LetterRole:
		return others < MaxPartsPerKey
	}
	return p.Role == EventRole && others < MaxPartsPerKey && x.listeners.first[p.Key] != nil
}

// Listeners returns the mailboxes of the runs that listen to the key of an event.
func (j *Journal) Listeners(k Key) (mailboxes []Key) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for l := j.x.listeners.first[k]; l != nil; l = l.after {
		mailboxes = append(mailboxes, l.mailbox)
	}
	return mailboxes
}

// Post is Add for a caller that wants no Claim: a wait that the part ends is Due. It reports false if there is no room.
func (j *Journal) Post(ctx context.Context, p *Part, r *backend.Record) (taken bool, _ error) {
	j.mu.Lock()
	ended, full := j.insert(p, r)
	j.mu.Unlock()
	if ended || full {
		return ended, nil
	}
	err := j.store(ctx, r)
	j.mu.Lock()
	defer j.mu.Unlock()
	j.wakeIfDue(p.Key)
	return true, err
}

// Widen adds the parts to a lease that have come since it was made. It reports false, and adds none, while events for a run
// of the lease have yet to be sent to its mailbox.
func (j *Journal) Widen(c *Claim) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.x.leases[c.Key] != c {
		return true
	}
	for h := range j.x.partsOf(c.Key) {
		for _, l := range j.x.listeners.ofPart[h] {
			if j.x.first(l.event) != 0 {
				return false
			}
		}
	}
	c.parts = j.x.snapshot(c.Key).parts
	return true
}

// Runs returns how many runs are in their mailboxes, if the journal is a workflow's.
func (j *Journal) Runs() int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.x.inFirstSlot
}
