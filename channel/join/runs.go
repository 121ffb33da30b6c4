package join

import (
	"container/heap"
	"context"
	"iter"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// A workflow run may wait for several things at once. It therefore waits under a key of its own, called its mailbox. Each signal
// (an answer or event) for the run is sent there. The run plus any one signal completes the join:
//
//	the waiting run --------------------------------------> its mailbox, slot 0
//	a step's callback, or a called flow's answer ---------> the run's mailbox, slot 1
//	an event --> stored under a key that runs listen to --> the mailbox of each listening run, slot 1
//
// If no run is listening for an event yet, the event stays under its own key until a run listens or the event expires.

// Role says what a part represents for a workflow. It is empty in ordinary joins.
type Role string

// The values of Role.
const (
	RunRole    Role = "run"
	AnswerRole Role = "answer" // an answer in a mailbox
	LetterRole Role = "letter" // an event in a mailbox
	EventRole  Role = "event"  // an event waiting for a run to listen
	HeardRole  Role = "heard"  // an event that has not been matched against the workflow's filters yet
)

// RoleNames returns display names for the two inputs of a workflow's join: the waiting run, and the answer or event that wakes it.
func RoleNames() []string { return []string{"the run", "an answer or event"} }

// Keys is a set of keys, concatenated into a string. Unlike a slice, it keeps Part comparable.
type Keys string

// With returns ks with k added, unless it is already present.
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

// RunPart returns the part that stores a waiting workflow run under the run's own key, its mailbox. The wait argument must be different
// each time the run waits, or the new part is dropped as a duplicate.
func RunPart(mailbox Key, wait, id string, listens Keys, now, until time.Time) Part {
	return Part{
		Key: mailbox, ID: newID(0, 2, string(RunRole), wait), Since: now, Deadline: until, Outcome: Arrived,
		Subject: id, Name: RoleNames()[0], Role: RunRole, Keys: listens,
	}
}

// PartFor returns a part that carries an answer or event to a workflow run. A run can wait for several things at once, so the name argument
// says which one has arrived. Parts with the same name, source and id are duplicates.
func PartFor(k Key, role Role, name Key, source, id string, sent, until time.Time) Part {
	return Part{
		Key: k, ID: newID(1, 2, name.String(), source, id), Since: sent, Deadline: until, Outcome: Arrived,
		Subject: id, Name: RoleNames()[1], Role: role, Keys: Keys(name.String()),
	}
}

// listener is a workflow run that waits for events with a given key. One key may have a million listeners, so they form a doubly linked
// list, from which removal is cheap.
type listener struct {
	event, mailbox Key
	before, after  *listener
}

// listeners maps event keys to the runs that listen to them. The zero value is empty.
type listeners struct {
	first  map[Key]*listener
	ofPart map[handle][]listener
}

// listen registers the run's node h as a listener of p.Keys, replacing any earlier registration.
func (x *index) listen(h handle, p *Part) {
	if x.stopListening(h); p.Keys != "" {
		all := x.addListeners(p.Key, p.Keys)
		x.listeners.ofPart[h] = all
	}
}

func (x *index) addListeners(mailbox Key, events Keys) (all []listener) {
	if x.listeners.first == nil {
		x.listeners = listeners{map[Key]*listener{}, map[handle][]listener{}}
	}
	for k := range events.All() {
		all = append(all, listener{event: k, mailbox: mailbox})
	}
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
	return all
}

func (x *index) stopListening(h handle) {
	x.removeListeners(x.listeners.ofPart[h])
	delete(x.listeners.ofPart, h)
}

func (x *index) removeListeners(all []listener) {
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
	if len(all) > 0 && len(x.listeners.first) == 0 {
		x.listeners = listeners{} // release the memory that the maps grew to
	}
}

// mustTake reports whether p must be accepted even when the journal is full, because a workflow run cannot continue without it. The second
// argument is the number of parts already waiting under p.Key.
func (x *index) mustTake(p *Part, others int) bool {
	switch p.Role {
	case AnswerRole:
		return true
	// A run that was woken holds a lease on its key. When it waits again, it replaces its old part, and so needs no extra space.
	case RunRole:
		return x.leases[p.Key] != nil
	case LetterRole:
		return others < MaxPartsPerKey
	}
	return p.Role == EventRole && others < MaxPartsPerKey && x.listeners.first[p.Key] != nil
}

// Listeners finds the workflow runs that listen for events with key k. It returns each run's own key (its mailbox).
func (j *Journal) Listeners(k Key) (mailboxes []Key) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for l := j.x.listeners.first[k]; l != nil; l = l.after {
		mailboxes = append(mailboxes, l.mailbox)
	}
	return mailboxes
}

// Post stores part p, and returns false if the journal has no space for it. If p completes its join, the caller does not process the
// result. Post signals the j.Due channel, whose reader does that.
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

// Widen adds to c the parts that have arrived since its key was claimed.
//
// An event for a workflow run is first stored under a separate key, and then forwarded to the run's key. If such an event is still on its
// way to c's key, Widen adds nothing and returns false. The caller may try again.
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

// Runs returns the number of waiting runs. It is meaningful only for a workflow's journal.
func (j *Journal) Runs() int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.x.inFirstSlot
}
