package join

import (
	"context"
	"slices"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Watch lets a workflow run read its mailbox and listen for events while it executes. A Watch is not stored. It ends when it is closed, or
// when the run is stored in its mailbox.
type Watch struct {
	j         *Journal
	mailbox   Key
	listeners []listener
	arrived   chan struct{}
}

// Watch starts watching a mailbox, and ends any earlier Watch of it.
func (j *Journal) Watch(mailbox Key) *Watch {
	w := &Watch{j: j, mailbox: mailbox, arrived: make(chan struct{}, 1)}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.x.endWatch(mailbox)
	j.x.watches[mailbox] = w
	return w
}

// Arrived is signalled when a part arrives in the mailbox.
func (w *Watch) Arrived() <-chan struct{} { return w.arrived }

// Listen sets the keys of the events that go to the mailbox. It returns false if the Watch has ended.
func (w *Watch) Listen(events Keys) bool {
	w.j.mu.Lock()
	defer w.j.mu.Unlock()
	x := w.j.x
	if x.watches[w.mailbox] != w {
		return false
	}
	x.removeListeners(w.listeners)
	w.listeners = x.addListeners(w.mailbox, events)
	for early := range events.All() {
		w.j.wakeIfDue(early)
	}
	return true
}

// Signals lists the mailbox's answers and events that are not leased. It also reports whether an event is still on its way there.
func (w *Watch) Signals() (ids []ID, forwarding bool) {
	w.j.mu.Lock()
	defer w.j.mu.Unlock()
	x := w.j.x
	for _, n := range x.partsOf(w.mailbox) {
		if n.id.Slot() == 1 && !x.leases[w.mailbox].has(n.id) {
			ids = append(ids, n.id)
		}
	}
	return ids, slices.ContainsFunc(w.listeners, func(l listener) bool { return x.first(l.event) != 0 })
}

// Read returns the record of a signal, or ErrMoved if it has gone or moved meanwhile.
func (w *Watch) Read(ctx context.Context, id ID) (*backend.Record, error) {
	w.j.mu.Lock()
	h := w.j.x.find(w.mailbox, id)
	if h == 0 {
		w.j.mu.Unlock()
		return nil, ErrMoved
	}
	p := leasedPart{position: w.j.x.at(h).position, record: w.j.x.cached[h]}
	w.j.mu.Unlock()
	return w.j.recordOf(ctx, &p)
}

// Close ends the Watch.
func (w *Watch) Close() {
	w.j.mu.Lock()
	defer w.j.mu.Unlock()
	if w.j.x.watches[w.mailbox] == w {
		w.j.x.endWatch(w.mailbox)
	}
}

func (x *index) endWatch(mailbox Key) {
	if w := x.watches[mailbox]; w != nil {
		x.removeListeners(w.listeners)
		delete(x.watches, mailbox)
	}
}
