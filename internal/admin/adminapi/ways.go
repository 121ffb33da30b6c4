package adminapi

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/sequence"
)

// maxHops limits the number of hops in one event's timeline.
const maxHops = 1000

// Ways groups delivery attempts (hops), from any number of processes, into one timeline per incoming event. A step's answer continues the
// timeline of its input.
func Ways(hops []Hop) []Event {
	hops = slices.Clone(hops)
	slices.SortStableFunc(hops, func(a, b Hop) int { return a.Start.Compare(b.Start) })
	at := make(map[visit]int)
	parts := make(map[visit][]int) // for an event that results from a join: the other inputs' timelines, which also show its hops
	var timelines []Event
	for i := range hops {
		h := &hops[i]
		if h.Ending == Repeat { // give a duplicate post its own timeline, because later hops with its id belong to the original
			timelines = append(timelines, Event{Hops: []Hop{*h}})
			continue
		}
		own := visit{h.Source, h.ID, visited(h.Namespace + "/" + h.Channel)}
		timeline, known := at[own]
		if !known {
			timeline, known = at[own.anywhere()]
		}
		if !known || h.Leg == FromOutside {
			timeline, timelines = len(timelines), append(timelines, Event{})
			delete(parts, own.anywhere())
		}
		at[own], at[own.anywhere()] = timeline, timeline
		if h.AnswerID != "" {
			answer := visit{h.AnswerSource, h.AnswerID, own.flow}
			if other, joined := at[answer]; joined && h.Leg == ToReply && h.For != "" {
				all := slices.Concat(parts[answer.anywhere()], parts[own.anywhere()], []int{other})
				slices.Sort(all)
				parts[answer.anywhere()] = slices.Compact(all)
			} else if others := parts[own.anywhere()]; others != nil {
				parts[answer.anywhere()] = others
			}
			at[answer], at[answer.anywhere()] = timeline, timeline
		}
		timelines[timeline].add(h)
		for _, other := range parts[own.anywhere()] {
			if other != timeline {
				timelines[other].add(h)
			}
		}
	}
	for i := range timelines {
		timelines[i].Shorten()
	}
	return timelines
}

// IsRepeat reports whether the event was a duplicate post, which started no run.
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

// Shorten removes the middle of a long timeline. It keeps the end, which shows where the event is now.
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

// HopsOf flattens timelines into hops, undoing Ways. A hop that several timelines share after a join is returned only once.
func HopsOf(timelines []Event) (all []Hop) {
	type identity struct {
		start                               int64
		source, id, subscription, leg, dest string
	}
	first := make(map[identity]int) // index of the first timeline that contains each hop
	for i := range timelines {
		for _, h := range slices.Concat(timelines[i].Hops, timelines[i].UnderWay) {
			is := identity{h.Start.UnixNano(), h.Source, h.ID, h.Subscription, h.Leg, h.Dest}
			if timeline, known := first[is]; !known || timeline == i {
				first[is], all = i, append(all, h)
			}
		}
	}
	return all
}

// visit identifies an event within one flow. An event sent to several flows has a separate timeline in each.
type visit struct{ source, id, flow string }

func (v visit) anywhere() visit { return visit{v.source, v.id, ""} }

// visited returns a map key for the flow that owns a channel ("namespace/name"). All Brokers and Triggers of a namespace share one key,
// because the name of a Trigger's channel does not reveal which Broker it belongs to.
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

// Last returns when the event was last seen, counting both finished and in-flight attempts.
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

// Newest returns a page of matching events, the most recently seen first. The next page continues by timestamp, so events with equal
// timestamps stay on one page, even if that exceeds limit.
func (c *Choice) Newest(events []Event, limit int) []Event {
	events = slices.DeleteFunc(events, func(e Event) bool {
		return !c.Events.Before.IsZero() && !e.Last().Before(c.Events.Before) ||
			!slices.ContainsFunc(slices.Concat(e.Hops, e.UnderWay), func(h Hop) bool { return c.MeansHop(&h) })
	})
	slices.SortStableFunc(events, func(a, b Event) int { return b.Last().Compare(a.Last()) })
	for limit > 0 && limit < len(events) && events[limit].Last().Equal(events[limit-1].Last()) {
		limit++
	}
	return events[:min(len(events), limit)]
}

// older returns the EventChoice.Before value for the next page, or nil if events is not a full page.
func (c *Choice) older(events []Event) *time.Time {
	if len(events) < cmp.Or(c.Limit, DefaultLimit) {
		return nil
	}
	last := events[len(events)-1].Last()
	return &last
}
