package telemetry

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// eventName identifies an event.
type eventName struct{ source, id string }

// search is one query of the history. The web UI polls often, so a search decodes as little as possible.
type search struct {
	namespace string    // the namespace that the caller may see; "" for all
	rings     [][]chunk // the lists of chunks to search, each newest first
	names     map[eventName]int64
	keys      map[uint64]bool // hashes (keyOf) of the wanted events, to skip others without decoding; nil skips none
	attempts  []adminapi.Hop  // attempts in flight
}

// Events implements adminapi.Historian.
func (s *History) Events(c adminapi.Choice) adminapi.Seen {
	set := s.set.Load()
	seen := adminapi.Seen{Since: set.since, Bytes: s.size(), MaxBytes: set.MaxBytes, Sample: set.Sample}
	if set.MaxBytes == 0 {
		return seen
	}
	// Read the in-flight attempts before the history. In the other order, a call that ends between the two reads would be missed.
	attempts := s.attempts(c.Namespace)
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
	// Steps can change an event's ID, so 100 IDs may belong to far fewer than 100 events. Search for more IDs until the page is full.
	for names := 2 * limit; ; names *= 4 {
		q := search{namespace: c.Namespace, rings: rings, attempts: attempts}
		all := q.findNames(&c, names)
		q.addRelatives()
		seen.Events = c.Newest(adminapi.Ways(append(q.hops(), q.attemptsNamed()...)), limit)
		if all || len(seen.Events) >= limit {
			return seen
		}
	}
}

// visible reports whether the caller may see a hop. Hops in other namespaces are hidden, even for the caller's own events.
func (q *search) visible(h *head) bool {
	return q.namespace == "" || string(h.namespace) == q.namespace
}

// findNames fills q.names with the source and ID of the events that match c. If more than minNames events match, it may leave out the older
// ones. It then returns false.
func (q *search) findNames(c *adminapi.Choice, minNames int) (complete bool) {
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
	wanted := newest{limit: minNames, at: make(map[eventName]int64)}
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
				break // the remaining chunks are even older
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

// addRelatives follows events whose ID changed because a step replied with a new one. It adds their earlier and later IDs to q.names.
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
	const limit = 8 // maximum number of passes; a chain of replies needs several only if it is listed out of order
	for range limit {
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

// attemptsNamed returns the in-flight attempts for the events in q.names.
func (q *search) attemptsNamed() (found []adminapi.Hop) {
	for _, h := range q.attempts {
		if _, ok := q.names[eventName{cut(h.Source), cut(h.ID)}]; ok {
			found = append(found, h)
		}
	}
	return found
}

// newest is the set of the most recently seen events. When it grows beyond twice its limit, it trims itself back to the limit.
type newest struct {
	limit int
	at    map[eventName]int64 // when each name was last seen
	first int64               // cutoff time of the last trim; 0 if there was none
}

func (l *newest) add(h *head) {
	if at, ok := l.at[eventName{string(h.source), string(h.id)}]; ok && at >= h.end {
		return
	}
	if l.at[eventName{string(h.source), string(h.id)}] = h.end; len(l.at) <= 2*l.limit {
		return
	}
	order := slices.Sorted(maps.Values(l.at))
	l.first = order[len(order)-l.limit]
	maps.DeleteFunc(l.at, func(_ eventName, at int64) bool { return at < l.first })
}
