package calllog

import (
	"maps"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// index knows the entries that count, without their data. A record may be seen any number of times.
type index struct {
	runs  map[Key]*run
	marks map[Key]mark
	read  backend.Position
	// bytes is about how much the log holds.
	bytes int
}

// run has the chains of the activations that no mark has ended.
type run struct {
	next        map[slot]link
	first, last int64 // when entries were written
	shared      bool
}

// slot is the place after an entry, which only one can take.
type slot struct {
	number uint32
	after  uint64
}

type link struct {
	id, holder uint64
	at         int64
	size       int
	in         *backend.Position
}

// mark is the latest of a run.
type mark struct {
	number  uint32
	at, due int64
	in      *backend.Position
}

func newIndex() index { return index{runs: map[Key]*run{}, marks: map[Key]mark{}} }

func (x *index) see(d *backend.Delivery) {
	in := new(d.Position())
	x.read, x.bytes = *in, x.bytes+len(d.Data)
	for e := range entriesOf(d.Data) {
		if e.flags&isMark != 0 {
			x.seeMark(&e, in)
		} else if !x.isDone(e.Activation) {
			x.seeLink(&e, in)
		}
	}
}

func (x *index) seeMark(e *entry, in *backend.Position) {
	m := x.marks[e.Run]
	if e.Number >= m.number && e.due >= m.due { // else the earlier record has something that this one lacks
		m.in = in
	}
	m.number, m.at, m.due = max(m.number, e.Number), max(m.at, e.at), max(m.due, e.due)
	x.marks[e.Run] = m
	if r := x.runs[e.Run]; r != nil {
		if maps.DeleteFunc(r.next, func(s slot, _ link) bool { return s.number <= m.number }); len(r.next) == 0 {
			delete(x.runs, e.Run)
		}
	}
}

func (x *index) seeLink(e *entry, in *backend.Position) {
	r := x.runs[e.Run]
	if r == nil {
		r = &run{next: map[slot]link{}, first: e.at, shared: e.flags&isShared != 0}
		x.runs[e.Run] = r
	}
	r.first, r.last = min(r.first, e.at), max(r.last, e.at)
	s := slot{e.Number, e.after}
	if rival, taken := r.next[s]; !taken || rival.id == e.id || e.flags&isCopy != 0 {
		r.next[s] = link{id: e.id, holder: e.holder, at: max(e.at, rival.at), size: e.size(), in: in}
	}
}

func (x *index) isDone(s Activation) bool {
	m, has := x.marks[s.Run]
	return has && m.number >= s.Number
}

// after returns the entry of an activation that follows the one with an id.
func (x *index) after(s Activation, id uint64) (l link, has bool) {
	if r := x.runs[s.Run]; r != nil {
		l, has = r.next[slot{s.Number, id}]
	}
	return l, has
}

// chain returns the entries of an activation that follow the one with an id, in their order.
func (x *index) chain(s Activation, id uint64) (links []link) {
	for l, has := x.after(s, id); has && len(links) < len(x.runs[s.Run].next); l, has = x.after(s, l.id) {
		links = append(links, l)
	}
	return links
}
