package telemetry

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// eventName tells events apart.
type eventName struct{ source, id string }

// search is one query of the history. The page asks often, so no more is decoded than has to be.
type search struct {
	namespace string    // whose hops may be seen; "": all
	rings     [][]chunk // the newest chunk of each first
	names     map[eventName]int64
	keys      map[uint64]bool // of all hops that may have these names; nil: any
	attempts  []adminapi.Hop  // under way
}

// Events implements adminapi.Historian.
func (s *History) Events(c adminapi.Choice) adminapi.Seen {
	set := s.set.Load()
	seen := adminapi.Seen{Since: set.since, Bytes: s.size(), MaxBytes: set.MaxBytes, Sample: set.Sample}
	if set.MaxBytes == 0 {
		return seen
	}
	attempts := s.attempts(c.Namespace) // before the hops: an attempt that ends meanwhile is then among the hops
	var rings [][]chunk
	for i := range s.shards {
		some, since := s.shards[i].all(c.Namespace)
		rings = append(rings, some...)
		if since > seen.Since.UnixNano() {
			seen.Since = time.Unix(0, since).UTC()
		}
	}
	c.ID, c.Source, c.Type = cut(c.ID), cut(c.Source), cut(c.Type)
	limit := cmp.Or(c.Limit, adminapi.DefaultLimit)
	for names := 2 * limit; ; names *= 4 { // an event has several if its steps answer with new ones
		q := search{namespace: c.Namespace, rings: rings, attempts: attempts}
		all := q.findNames(&c, names)
		q.addRelatives()
		seen.Events = c.Newest(adminapi.Ways(append(q.hops(), q.attemptsNamed()...)), limit)
		if all || len(seen.Events) >= limit {
			return seen
		}
	}
}

// visible reports whether a hop may be seen: a viewer of a namespace need not see where its events go on.
func (q *search) visible(h *head) bool {
	return q.namespace == "" || string(h.namespace) == q.namespace
}

// findNames finds names of the events that are meant: at least so many of the last ones. It reports whether these
// are all.
func (q *search) findNames(c *adminapi.Choice, least int) (complete bool) {
	if names := c.Events.EventNames(); names != nil {
		q.names = make(map[eventName]int64, len(names))
		for _, n := range names {
			q.names[eventName{cut(n[0]), cut(n[1])}] = 0
		}
		return true
	}
	all, until := c.AnyEvent(), int64(math.MaxInt64)
	if !c.Events.Before.IsZero() {
		until = c.Events.Before.UnixNano()
	}
	wanted := newest{most: least, at: make(map[eventName]int64)}
	q.keys = make(map[uint64]bool)
	for _, ring := range q.rings {
		for _, chunk := range ring {
			late := false
			for e := range chunk.entries() {
				h := e.hop.head()
				if h.end < wanted.first {
					continue
				}
				late = true
				if h.end >= until {
					continue
				}
				if !q.visible(&h) {
					continue
				}
				if !all {
					if hop := decodeHop(e.hop); !c.MeansHop(&hop) {
						continue
					}
				}
				wanted.add(&h)
				q.keys[e.key] = true
			}
			if !late {
				break // the chunks behind it are older still
			}
		}
	}
	q.names = wanted.at
	for i := range q.attempts {
		if h := &q.attempts[i]; c.Events.Before.IsZero() && (all || c.MeansHop(h)) {
			q.names[eventName{cut(h.Source), cut(h.ID)}] = 0
			q.keys[keyOf(h)] = true
		}
	}
	for n := range q.names {
		q.keys[keyOfID(n.id)] = true
	}
	return wanted.first == 0
}

// addRelatives adds the answers to these events, and the events that they answered.
func (q *search) addRelatives() {
	type answer struct {
		to, from eventName
		key      uint64
	}
	var answers []answer
	for _, ring := range q.rings {
		for _, chunk := range ring {
			for e := range chunk.entries() {
				if !e.hop.renamed() {
					continue
				}
				if h := e.hop.head(); q.visible(&h) {
					hop := decodeHop(e.hop)
					answers = append(answers, answer{eventName{hop.Source, hop.ID}, eventName{hop.AnswerSource, hop.AnswerID}, e.key})
				}
			}
		}
	}
	const most = 8 // times to look: an event has few steps that answer out of order
	for range most {
		known := len(q.names)
		for _, a := range answers {
			_, to := q.names[a.to]
			_, from := q.names[a.from]
			if !to && !from {
				continue
			}
			q.names[a.to], q.names[a.from] = 0, 0
			if q.keys != nil {
				q.keys[a.key], q.keys[keyOfID(a.to.id)], q.keys[keyOfID(a.from.id)] = true, true, true
			}
		}
		if len(q.names) == known {
			return
		}
	}
}

func (q *search) hops() (hops []adminapi.Hop) {
	for _, ring := range q.rings {
		for _, chunk := range ring {
			for e := range chunk.entries() {
				if q.keys != nil && !q.keys[e.key] {
					continue
				}
				h := e.hop.head()
				if _, ok := q.names[eventName{string(h.source), string(h.id)}]; ok && q.visible(&h) {
					hops = append(hops, decodeHop(e.hop))
				}
			}
		}
	}
	return hops
}

// attemptsNamed returns the attempts under way with the events that were found.
func (q *search) attemptsNamed() (found []adminapi.Hop) {
	for _, h := range q.attempts {
		if _, ok := q.names[eventName{cut(h.Source), cut(h.ID)}]; ok {
			found = append(found, h)
		}
	}
	return found
}

// newest keeps the names that were seen last, at least most of them.
type newest struct {
	most  int
	at    map[eventName]int64 // when each was seen last
	first int64               // anything seen before this is too old
}

func (l *newest) add(h *head) {
	if at, ok := l.at[eventName{string(h.source), string(h.id)}]; ok && at >= h.end {
		return
	}
	if l.at[eventName{string(h.source), string(h.id)}] = h.end; len(l.at) <= 2*l.most {
		return
	}
	order := slices.Sorted(maps.Values(l.at))
	l.first = order[len(order)-l.most]
	maps.DeleteFunc(l.at, func(_ eventName, at int64) bool { return at < l.first })
}
