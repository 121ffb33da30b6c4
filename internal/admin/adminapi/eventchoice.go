package adminapi

import (
	"cmp"
	"encoding/json"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// EventChoice filters the recent events that a process keeps in memory.
type EventChoice struct {
	// Find is a case-insensitive substring of an event's id, type, source or trace ID.
	Find string
	// Trace is a trace ID or a complete traceparent header.
	Trace string
	// Troubled selects only events that failed somewhere, were retried or were slow.
	Troubled bool
	// Before, if not zero, selects only events last seen before this time.
	Before time.Time
	// Names selects events by exact source and id, and overrides the other event filters. Build the value with the function Names.
	Names string
}

// eventParameters are the query parameters of an EventChoice.
var eventParameters = []string{"find", "trace", "troubled", "names", "before"}

func (c *EventChoice) query(q url.Values) {
	for name, text := range map[string]string{"find": c.Find, "trace": c.Trace, "names": c.Names} {
		if text != "" {
			q.Set(name, text)
		}
	}
	if c.Troubled {
		q.Set("troubled", "true")
	}
	if !c.Before.IsZero() {
		q.Set("before", c.Before.Format(time.RFC3339Nano))
	}
}

func (c *EventChoice) parse(name, value string) (err error) {
	switch name {
	case "find":
		c.Find = value
	case "trace":
		c.Trace = value
	case "names":
		if c.Names = value; c.EventNames() == nil {
			return bad("names is %.32q: want a JSON list of [source, id]", value)
		}
	case "troubled":
		if c.Troubled, err = strconv.ParseBool(value); err != nil {
			return bad("troubled is %.32q: want true or false", value)
		}
	case "before":
		if c.Before, err = time.Parse(time.RFC3339Nano, value); err != nil {
			return bad("before is %.40q: want a time such as 2026-01-31T14:05:00Z", value)
		}
	}
	return nil
}

// traceOf extracts the trace ID from a traceparent. It returns any other text unchanged.
func traceOf(text string) string {
	if parts := strings.Split(text, "-"); len(parts) == 4 && len(parts[0]) == 2 && len(parts[1]) == 32 {
		return parts[1]
	}
	return text
}

// EventName identifies an event by its source and id.
type EventName [2]string

// NamesIn returns every distinct source and id that appears in the events' hops.
func NamesIn(events []Event) (names []EventName) {
	known := make(map[EventName]bool)
	add := func(n EventName) {
		if !known[n] {
			known[n] = true
			names = append(names, n)
		}
	}
	for i := range events {
		hops := slices.Concat(events[i].Hops, events[i].UnderWay)
		for j := range hops {
			h := &hops[j]
			add(EventName{h.Source, h.ID})
			if h.AnswerID != "" {
				add(EventName{h.AnswerSource, h.AnswerID})
			}
		}
	}
	return names
}

// Names returns every source and id that the event has had. Steps may change them.
func (e *Event) Names() []EventName { return NamesIn([]Event{*e}) }

// ID returns the event's original id, judging by its earliest known hop.
func (e *Event) ID() string {
	for _, hops := range [][]Hop{e.Hops, e.UnderWay} {
		if len(hops) > 0 {
			return cmp.Or(hops[0].RunID, hops[0].ID)
		}
	}
	return ""
}

// Source returns the event's original source, judging by its earliest known hop.
func (e *Event) Source() string {
	for _, hops := range [][]Hop{e.Hops, e.UnderWay} {
		if len(hops) > 0 {
			return cmp.Or(hops[0].RunSource, hops[0].Source)
		}
	}
	return ""
}

// Names encodes names for EventChoice.Names.
func Names(of []EventName) string {
	text, err := json.Marshal(of)
	if err != nil {
		panic(err) // marshalling strings cannot fail
	}
	return string(text)
}

// EventNames decodes c.Names. It returns nil if the field is empty or invalid.
func (c *EventChoice) EventNames() (names []EventName) {
	if c.Names == "" || json.Unmarshal([]byte(c.Names), &names) != nil {
		return nil
	}
	return names
}

// AnyEvent reports whether the choice has no filter other than the namespace and paging.
func (c Choice) AnyEvent() bool {
	c.Namespace, c.Limit, c.All, c.Events.Before = "", 0, false, time.Time{}
	return c == Choice{}
}

// Troubled reports whether the hop failed, was a retry, was slow, or sent a dead letter.
func (h *Hop) Troubled() bool {
	return h.Failed() || h.Slow || h.ColdStart > 0 || h.Attempt > 1 || h.Leg == ToDeadLetter
}

// MeansHop reports whether the choice selects a hop.
func (c *Choice) MeansHop(h *Hop) bool {
	flow, _ := FlowOf(h.Channel)
	subscription := ""
	if h.Subscription != "" {
		subscription = h.Namespace + "/" + h.Subscription
	}
	return c.Has(h.Namespace+"/"+flow, h.Namespace+"/"+h.Channel, subscription) &&
		(c.ID == "" || c.ID == h.ID || c.ID == h.AnswerID || c.ID == h.RunID || c.ID == h.WorkflowID) &&
		(c.Source == "" || c.Source == h.Source || c.Source == h.RunSource) &&
		(c.Type == "" || c.Type == h.Type) &&
		(c.Reason == "" || strings.Contains(strings.ToLower(h.Error), strings.ToLower(c.Reason))) &&
		(c.OlderThan == 0 || time.Since(h.End()) >= c.OlderThan) &&
		c.Events.means(h)
}

func (c *EventChoice) means(h *Hop) bool {
	return (c.Trace == "" || traceOf(c.Trace) == h.Trace) && (!c.Troubled || h.Troubled()) && (c.Find == "" || c.finds(h))
}

func (c *EventChoice) finds(h *Hop) bool {
	wanted := strings.ToLower(traceOf(c.Find))
	for _, text := range []string{h.ID, h.Type, h.Source, h.Trace, h.AnswerID, h.RunID, h.WorkflowID} {
		if strings.Contains(strings.ToLower(text), wanted) {
			return true
		}
	}
	return false
}
