package workflow

import (
	"strings"
	"testing"
	"time"
)

func TestCronWhenTheClocksChange(t *testing.T) {
	t.Parallel()
	const layout = "2006-01-02T15:04"
	// times lists consecutive firing times, in UTC.
	for _, c := range []struct{ cron, times string }{
		{"Europe/Rome 30 2 * * *", "2026-03-28T01:30 2026-03-29T01:00 2026-03-30T00:30"},
		{"Europe/Rome 0,30 2,3 * * *", "2026-03-29T00:00 2026-03-29T01:00 2026-03-29T01:30 2026-03-30T00:00"},
		{"Europe/Rome 30 2 * * *", "2026-10-24T00:30 2026-10-25T00:30 2026-10-26T01:30"},
		{"Europe/Rome 30 2 * * *", "2026-10-25T01:10 2026-10-26T01:30"},
		{"Europe/Rome 0 3 * * *", "2026-10-24T01:00 2026-10-25T02:00"},
		{"Europe/Rome 30 * * * *", "2026-10-24T23:30 2026-10-25T00:30 2026-10-25T01:30 2026-10-25T02:30"},
		{"Europe/Rome 30 * * * *", "2026-03-29T00:30 2026-03-29T01:30"},
		{"Europe/Rome @hourly", "2026-10-25T00:00 2026-10-25T01:00 2026-10-25T02:00"},
		{"America/Sao_Paulo @daily", "2018-11-03T03:00 2018-11-04T03:00 2018-11-05T02:00"},
		{"Australia/Lord_Howe 15 2 * * *", "2026-10-02T15:45 2026-10-03T15:30 2026-10-04T15:15"},
		{"Europe/Rome 0 12 * * *", "2040-12-30T11:00 2040-12-31T11:00 2041-01-01T11:00"},
		{"Europe/Rome 0 12 29 2 *", "2040-02-29T11:00 2044-02-29T11:00"},
	} {
		p, times := mustParse(t, header+"schedule: {cron: 'TZ="+c.cron+"'}\ndo: [a: {wait: PT1S}]"), strings.Fields(c.times)
		for i, want := range times[1:] {
			after, _ := time.Parse(layout, times[i])
			if got := p.Schedule.Next(after).UTC().Format(layout); got != want {
				t.Errorf("%s after %s: got %s, want %s", c.cron, times[i], got, want)
			}
		}
	}
}

func TestAComputedWaitThatIsOverEndsAtOnce(t *testing.T) {
	t.Parallel()
	p := mustParse(t, header+"do: [a: {wait: '${ . }'}]")
	for input, want := range map[string]time.Duration{
		`{"seconds": -5}`: 0, `{"days": -1e30}`: 0, `"PT-5.5S"`: 0, `"-P1D"`: 0, `{"minutes": 1, "seconds": -15}`: 45 * time.Second,
	} {
		var w world
		if step, _ := w.start(p, input); step.Fault != nil || w.now.Sub(epoch) != want {
			t.Errorf("%s: has waited %v, want %v; fault: %v", input, w.now.Sub(epoch), want, step.Fault)
		}
	}
}

func TestMistakesAboutTime(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ metadata, rest, want string }{
		{"", "schedule: {after: PT0S}", "at least 100ms"},
		{"", "schedule: {after: PT1S, every: PT1S}", "cannot be combined"},
		{"", "timeout: {after: {seconds: -1}}", "got the negative"},
		{OverlapKey + ": skip", "", "is only for schedule.cron"},
		{OverlapKey + ": never", "schedule: {every: PT1S}", "allow"},
	} {
		_, err := Parse([]byte("document: {dsl: 1.0.3, namespace: n, name: w, version: 1.0.0, metadata: {" + c.metadata + "}}\ndo: [a: {wait: PT1S}]\n" + c.rest))
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: got %v", c, err)
		}
	}
}
