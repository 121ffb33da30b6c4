package workflow

import (
	"strings"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
)

// crontab is a parsed schedule.cron.
type crontab struct {
	// wall is the schedule without its time zone. It takes and returns local wall-clock times, labelled as UTC.
	wall cron.Schedule
	zone *time.Location
	// fixed is set for a fixed time of day: neither the minute nor the hour starts with *. As in cron(8), it fires exactly once
	// on the day of a daylight saving change. A skipped time fires right after the jump, and a repeated time only the first time.
	fixed bool
}

func (c *compiler) cron(n node) *crontab {
	spec := strings.TrimSpace(n.text())
	if !strings.Contains(spec, "TZ=") {
		spec = "TZ=UTC " + spec
	}
	fields := strings.Fields(spec)
	if len(fields) == 6 {
		fields[5] = sundayAsZero(fields[5])
	}
	s, err := cron.ParseStandard(strings.Join(fields, " ") + " ") // the parser panics unless a space follows the zone
	switch {
	case err != nil && strings.Contains(err.Error(), "bad location"):
		n.problem("want a known time zone, such as TZ=Europe/Rome, got %.40s", fields[0])
	case err != nil:
		n.problem("want five fields, such as '0 3 * * *': %s", faults.Shorten(err.Error()))
	case strings.Contains(spec, "@every"):
		n.problem("use schedule.every")
	case s.Next(time.Unix(0, 0)).IsZero():
		n.problem("there is no such day")
	}
	wall, ok := s.(*cron.SpecSchedule)
	if !ok {
		return nil
	}
	tab := &crontab{wall: wall, zone: wall.Location, fixed: fields[1] != "@hourly"}
	if len(fields) == 6 {
		tab.fixed = !strings.ContainsAny(fields[1][:1]+fields[2][:1], "*?")
	}
	wall.Location = time.UTC
	return tab
}

// sundayAsZero rewrites 7 as 0 in a day-of-week field. Both mean Sunday in a crontab, but the parser rejects 7.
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

// next returns the first scheduled time after t, or the zero time. It searches one period of constant UTC offset at a time.
func (c *crontab) next(t time.Time) time.Time {
	shown := t.Add(c.offset(t))
	if began, _ := t.In(c.zone).ZoneBounds(); c.fixed && !began.IsZero() {
		last := began.Add(-time.Nanosecond)
		shown = laterOf(shown, last.Add(c.offset(last))) // if the clocks went back, skip the repeated times
	}
	for {
		match := c.wall.Next(shown.UTC())
		if match.IsZero() {
			return match
		}
		due := laterOf(t, match.Add(-c.offset(t)))
		_, end := t.In(c.zone).ZoneBounds()
		if !end.IsZero() && !end.After(t) { // work around ZoneBounds, whose end is a day early in a leap year
			end = end.Add(24 * time.Hour)
		}
		if end.IsZero() || due.Before(end) {
			return due
		}
		if t = end; !c.fixed {
			shown = t.Add(c.offset(t) - time.Nanosecond)
		}
	}
}

func (c *crontab) offset(t time.Time) time.Duration {
	_, seconds := t.In(c.zone).Zone()
	return time.Duration(seconds) * time.Second
}

func laterOf(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
