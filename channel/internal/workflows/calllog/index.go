package calllog

import (
	"maps"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// index records which entries form each chain and where they are in the log, but not their data. Indexing a record twice is harmless.
type index struct {
	runs  map[Key]*run
	marks map[Key]marker
	read  backend.Position
	// bytes estimates the size of the log.
	bytes int
}

// run indexes the log entries of one workflow run, except those that an end marker has made obsolete.
type run struct {
	next        map[slot]link
	first, last int64 // times of the oldest and newest entries
	shared      bool
}

// slot is a place in a run's sequence of log entries. It consists of the Activation.Number and the ID of the preceding entry. If two
// processes write an entry for the same slot, only one entry counts.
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

// marker is the index's copy of a run's newest end marker (see Log.Finish).
type marker struct {
	number  uint32
	at, due int64
	in      *backend.Position
}

func newIndex() index { return index{runs: map[Key]*run{}, marks: map[Key]marker{}} }

func (x *index) see(d *backend.Delivery) {
	in := new(d.Position())
	x.read, x.bytes = *in, x.bytes+len(d.Data)
	for e := range entriesOf(d.Data) {
		if e.flags&isMarker != 0 {
			x.seeMark(&e, in)
		} else if !x.isDone(e.Activation) {
			x.seeLink(&e, in)
		}
	}
}

func (x *index) seeMark(e *entry, in *backend.Position) {
	m := x.marks[e.Run]
	if e.Number >= m.number && e.due >= m.due { // point to the new record only if it fully supersedes the old marker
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

// after returns the successor of the entry with the given ID in an activation's chain.
func (x *index) after(s Activation, id uint64) (l link, has bool) {
	if r := x.runs[s.Run]; r != nil {
		l, has = r.next[slot{s.Number, id}]
	}
	return l, has
}

// chain returns the log positions of the entries that s wrote after the entry with the given ID, oldest first.
func (x *index) chain(s Activation, id uint64) (links []link) {
	for l, has := x.after(s, id); has && len(links) < len(x.runs[s.Run].next); l, has = x.after(s, l.id) {
		links = append(links, l)
	}
	return links
}
