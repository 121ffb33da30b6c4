package workflow

import (
	"cmp"
	"time"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// Schedule describes the times and events that start runs automatically.
type Schedule struct {
	// On is where schedule.on appears in the file, or nil if Broker events do not start runs. To start a run, an event must match every
	// attribute of at least one filter. With no Filters, every event starts a run.
	On      *Place
	Filters []map[string]string
	// After is the delay between the end of one scheduled run and the start of the next, or 0 if schedule.after is not set.
	After time.Duration
	// SkipsOverlap is set if a scheduled run is skipped while an earlier one is still running.
	SkipsOverlap bool

	read  string
	cron  *crontab
	every time.Duration
}

// OverlapKey is the key in document.metadata that sets Schedule.SkipsOverlap.
const OverlapKey = "sidestep.dev/overlap"

// minEvery is the shortest time between scheduled runs.
const minEvery = 100 * time.Millisecond

func (c *compiler) schedule(n node) (s Schedule) {
	n.only("every", "cron", "on", "read", "after")
	s.every, s.After = c.interval(n.get("every")), c.interval(n.get("after"))
	if field := n.get("cron"); field.text() != "" || field.isString() {
		s.cron = c.cron(field)
	}
	timed := n.get("every").given || n.get("cron").given
	if timed && s.After > 0 {
		n.get("after").problem("cannot be combined with cron or every; to keep their runs apart, set %s: skip in document.metadata", OverlapKey)
	}
	overlap := c.root.get("document").get("metadata").get(OverlapKey)
	if s.SkipsOverlap = overlap.oneOf("allow", "skip") == "skip"; overlap.given && !timed {
		overlap.problem("is only for schedule.cron and schedule.every")
	}
	on := n.get("on").only("one", "any", "all", "until")
	if s.read = n.get("read").oneOf("envelope", "data", "raw"); s.read != "" && !on.given {
		n.get("read").problem("is only for schedule.on")
	}
	if !on.given {
		return s
	}
	on.get("all").refuse("let a Trigger join the events, with this workflow as its subscriber")
	on.get("until").refuse("each event starts one run")
	if on.isObject() && len(values.Object(on.data)) == 0 || on.get("one").given && on.get("any").given {
		on.problem("want one of one and any")
	}
	place := on.place("")
	s.On = &place
	for _, filter := range append(on.get("any").items(), on.get("one")) {
		if filter.given {
			s.Filters = append(s.Filters, c.eventFilter(filter))
		}
	}
	return s
}

// interval compiles schedule.every or schedule.after.
func (c *compiler) interval(n node) time.Duration {
	if !n.given {
		return 0
	}
	known := len(c.problems)
	d := c.span(n).fixed
	if d < minEvery && len(c.problems) == known {
		n.problem("want a fixed duration of at least %v", minEvery)
	}
	return d
}

func (c *compiler) eventFilter(n node) map[string]string {
	n.only("with", "correlate").get("correlate").refuse("each event starts one run")
	filter := map[string]string{}
	for name, attribute := range n.need("with").members() {
		text, isScalar := values.ScalarText(attribute.data)
		if name == "data" || !isScalar || isExpression(text) {
			attribute.refuse("only attributes with fixed values choose events; decide by the data in the first task")
		} else if !attributeName.MatchString(name) {
			attribute.problem("the name of an attribute has only lower-case letters and digits")
		} else if p := c.valuePattern(attribute, text); p != nil {
			const maxSize = 4096 // kept small, because the Broker puts no CPU limit on matching these patterns
			if c.scheduleSize += p.Size; c.scheduleSize > maxSize {
				attribute.problem("the regular expressions of a schedule have %d letters at most, with their repetitions written out", maxSize)
			}
		}
		filter[name] = text
	}
	if n.get("with").isObject() && len(filter) == 0 {
		n.get("with").problem("is empty; for all events write any: []")
	}
	return filter
}

// Next returns the first time after t at which a run is to start, or the zero time. Intervals count from the year 1, so
// that all processes agree on the times, also after a restart.
func (s *Schedule) Next(t time.Time) (next time.Time) {
	if s.cron != nil {
		next = s.cron.next(t)
	}
	if tick := t.Truncate(s.every).Add(s.every); s.every > 0 && (next.IsZero() || tick.Before(next)) {
		next = tick
	}
	return next
}

// HeadersAttribute is the attribute of a run's event that holds $workflow.headers, as a JSON object.
const HeadersAttribute = "webhookheaders"

func (s *Schedule) input(m Message) (any, error) {
	if s.On == nil {
		return m.content("the input")
	}
	data, err := m.read(cmp.Or(s.read, "envelope"), "the input")
	return []any{data}, err
}
