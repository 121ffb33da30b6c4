package adminapi

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/sequence"
)

// maxHops bounds the way of one event.
const maxHops = 1000

// Ways makes ways of events out of hops, from one process or several. An event begins where it came
// from outside, and goes on as the steps' answers.
func Ways(hops []Hop) []Event {
	hops = slices.Clone(hops)
	slices.SortStableFunc(hops, func(a, b Hop) int { return a.Start.Compare(b.Start) })
	at := make(map[visit]int)
	parts := make(map[visit][]int) // the further ways that go on as a joined event, or as an answer to one
	var ways []Event
	for i := range hops {
		h := &hops[i]
		if h.Ending == Repeat { // later hops are the first post's
			ways = append(ways, Event{Hops: []Hop{*h}})
			continue
		}
		own := visit{h.Source, h.ID, visited(h.Namespace + "/" + h.Channel)}
		way, known := at[own]
		if !known {
			way, known = at[own.anywhere()]
		}
		if !known || h.Leg == FromOutside {
			way, ways = len(ways), append(ways, Event{})
			delete(parts, own.anywhere())
		}
		at[own], at[own.anywhere()] = way, way
		if h.AnswerID != "" {
			answer := visit{h.AnswerSource, h.AnswerID, own.flow}
			if other, joined := at[answer]; joined && h.Leg == ToReply && h.For != "" {
				all := slices.Concat(parts[answer.anywhere()], parts[own.anywhere()], []int{other})
				slices.Sort(all)
				parts[answer.anywhere()] = slices.Compact(all)
			} else if others := parts[own.anywhere()]; others != nil {
				parts[answer.anywhere()] = others
			}
			at[answer], at[answer.anywhere()] = way, way
		}
		ways[way].add(h)
		for _, other := range parts[own.anywhere()] {
			if other != way {
				ways[other].add(h)
			}
		}
	}
	for i := range ways {
		ways[i].Shorten()
	}
	return ways
}

// IsRepeat reports whether the way is only a post that has begun no run.
func (e *Event) IsRepeat() bool { return len(e.Hops) > 0 && e.Hops[0].Ending == Repeat }

func (e *Event) add(h *Hop) {
	if h.UnderWay {
		e.UnderWay = append(e.UnderWay, *h)
		return
	}
	if e.Hops, e.Cut = append(e.Hops, *h), e.Cut || h.Omitted > 0; len(e.Hops) == 2*maxHops {
		e.Shorten()
	}
}

// Shorten takes the middle out of a long way. Its end stays, as that says where the event is.
func (e *Event) Shorten() {
	from, to := maxHops/2, len(e.Hops)-maxHops/2
	if from >= to {
		return
	}
	next := &e.Hops[to]
	var began []Begun
	for i := from; i < to; i++ {
		h := &e.Hops[i]
		if next.Omitted += h.Omitted; h.IsCall() {
			next.Omitted++
		}
		for _, b := range h.Began {
			if at := slices.IndexFunc(began, func(known Begun) bool { return known.Task == b.Task }); at >= 0 {
				began[at].Times += b.Times
			} else {
				began = append(began, b)
			}
		}
	}
	next.Began = append(began, next.Began...)
	e.Hops, e.Cut = slices.Delete(e.Hops, from, to), true
}

// HopsOf undoes Ways. A hop of a joined event is in the way of each part, and is returned once.
func HopsOf(ways []Event) (all []Hop) {
	type identity struct {
		start                               int64
		source, id, subscription, leg, dest string
	}
	first := make(map[identity]int) // the way that has it
	for i := range ways {
		for _, h := range slices.Concat(ways[i].Hops, ways[i].UnderWay) {
			is := identity{h.Start.UnixNano(), h.Source, h.ID, h.Subscription, h.Leg, h.Dest}
			if way, known := first[is]; !known || way == i {
				first[is], all = i, append(all, h)
			}
		}
	}
	return all
}

// visit is an event in a flow. An event that was sent to several flows goes several ways at once.
type visit struct{ source, id, flow string }

func (v visit) anywhere() visit { return visit{v.source, v.id, ""} }

// visited returns the flow that a channel ("namespace/name") is in. A Trigger does not name its
// Broker: all Brokers of a namespace count as one.
func visited(channel string) string {
	switch flow, kind := sequence.OwnerOf(channel); kind {
	case "":
		return channel
	case sequence.BrokerKind, sequence.TriggerKind:
		namespace, _, _ := strings.Cut(channel, "/")
		return namespace + "/ " + sequence.BrokerKind
	default:
		return flow + " " + kind
	}
}

// Last returns when the event was seen last: its last hop ended, or an attempt was under way.
func (e *Event) Last() (last time.Time) {
	for _, hops := range [][]Hop{e.Hops, e.UnderWay} {
		for i := range hops {
			if end := hops[i].End(); end.After(last) {
				last = end
			}
		}
	}
	return last
}

// End returns when the attempt was over.
func (h *Hop) End() time.Time { return h.Start.Add(h.Took) }

// Newest returns up to most of the chosen events, the most recently seen first. The parts of a join were last seen at
// the same time, and stay together: the next page begins before that time.
func (c *Choice) Newest(events []Event, most int) []Event {
	events = slices.DeleteFunc(events, func(e Event) bool {
		return !c.Events.Before.IsZero() && !e.Last().Before(c.Events.Before) ||
			!slices.ContainsFunc(slices.Concat(e.Hops, e.UnderWay), func(h Hop) bool { return c.MeansHop(&h) })
	})
	slices.SortStableFunc(events, func(a, b Event) int { return b.Last().Compare(a.Last()) })
	for most > 0 && most < len(events) && events[most].Last().Equal(events[most-1].Last()) {
		most++
	}
	return events[:min(len(events), most)]
}

// older returns the EventChoice.Before that continues a list after these events; nil if they are fewer than were
// asked for, so that there are no more.
func (c *Choice) older(events []Event) *time.Time {
	if len(events) < cmp.Or(c.Limit, DefaultLimit) {
		return nil
	}
	last := events[len(events)-1].Last()
	return &last
}
