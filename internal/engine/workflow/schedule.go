package workflow

import (
	"cmp"
	"strings"
	"time"

	"github.com/robfig/cron/v3"
)

// Schedule says what starts runs, beside requests.
type Schedule struct {
	// On is set if events of the Broker do. An event must have all attributes of one of the Filters; without Filters, all do.
	On      *Place
	Filters []map[string]string

	read  string
	cron  cron.Schedule
	every time.Duration
}

// minEvery is the shortest time between scheduled runs.
const minEvery = 100 * time.Millisecond

func (c *compiler) schedule(n node) (s Schedule) {
	n.only("every", "cron", "on", "read", "after")
	n.get("after").refuse("use every, or end the run with a wait and a then that leads to its beginning")
	if every := n.get("every"); every.given {
		known := len(c.problems)
		if s.every = c.span(every).fixed; s.every < minEvery && len(c.problems) == known {
			every.problem("want a fixed duration of at least %v", minEvery)
		}
	}
	if field := n.get("cron"); field.text() != "" || field.isString() {
		s.cron = c.cron(field)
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
	if on.isObject() && len(object(on.data)) == 0 || on.get("one").given && on.get("any").given {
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

func (c *compiler) cron(n node) cron.Schedule {
	spec := strings.TrimSpace(n.text())
	if !strings.Contains(spec, "TZ=") {
		spec = "TZ=UTC " + spec
	}
	fields := strings.Fields(spec)
	if len(fields) == 6 {
		fields[5] = sundayAsZero(fields[5])
	}
	s, err := cron.ParseStandard(strings.Join(fields, " ") + " ") // it panics on a zone without a space behind it
	switch {
	case err != nil && strings.Contains(err.Error(), "bad location"):
		n.problem("want a known time zone, such as TZ=Europe/Rome, got %.40s", fields[0])
	case err != nil:
		n.problem("want five fields, such as '0 3 * * *': %s", shorten(err.Error()))
	case strings.Contains(spec, "@every"):
		n.problem("use schedule.every")
	case s.Next(time.Unix(0, 0)).IsZero():
		n.problem("there is no such day")
	}
	return s
}

// sundayAsZero rewrites days of the week with a 7, which is Sunday in a crontab and unknown to the parser.
func sundayAsZero(days string) string {
	items := strings.Split(days, ",")
	for i, item := range items {
		if from, isRange := strings.CutSuffix(item, "-7"); item == "7" || from == "7" {
			items[i] = "0"
		} else if isRange {
			items[i] = from + "-6,0"
		}
	}
	return strings.Join(items, ",")
}

func (c *compiler) eventFilter(n node) map[string]string {
	n.only("with", "correlate").get("correlate").refuse("each event starts one run")
	filter := map[string]string{}
	for name, attribute := range n.need("with").members() {
		text, isScalar := scalarText(attribute.data)
		if name == "data" || !isScalar || isExpression(text) {
			attribute.refuse("only attributes with fixed values choose events; decide by the data in the first task")
		} else if !attributeName.MatchString(name) {
			attribute.problem("the name of an attribute has only lower-case letters and digits")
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
		next = s.cron.Next(t)
	}
	if tick := t.Truncate(s.every).Add(s.every); s.every > 0 && (next.IsZero() || tick.Before(next)) {
		next = tick
	}
	return next
}

// input returns the input of the run that a message starts.
func (s *Schedule) input(m Message) (any, error) {
	if s.On == nil {
		return m.content("the input")
	}
	data, err := m.read(cmp.Or(s.read, "envelope"), "the input")
	return []any{data}, err
}
