package adminapi

import (
	"cmp"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// RunFilter adds filters for runs in history to a Choice. Its fields are documented on history.Query.
type RunFilter struct {
	Statuses               []history.Status
	Since, Until           time.Time
	EndedSince, EndedUntil time.Time
	Labels                 map[string]string
	SlowerThan             time.Duration
	Definition             string
}

const (
	runParameter   = "run"
	labelParameter = "label" // the only parameter that may be repeated
)

func filterParameters() []string {
	return []string{"status", "since", "until", "ended-since", "ended-until", "caught", labelParameter, "slower-than", "definition"}
}

// RunStatuses returns the valid values of the "status" parameter.
func RunStatuses() []string {
	return []string{"completed", "faulted", "dead", "cancelled", "unfinished", "unknown", "all"}
}

// ParseRunFilter reads the parameters of a RunFilter. Each error begins with the name of a parameter.
func ParseRunFilter(q url.Values) (f RunFilter, err error) {
	if text := q.Get("status"); text != "" && text != "all" {
		for name := range strings.SplitSeq(text, ",") {
			if !slices.Contains(history.Statuses(), history.Status(name)) {
				return f, bad("status is %.64q: want one of %s; or several, as in faulted,dead", text, strings.Join(RunStatuses(), ", "))
			}
			if !slices.Contains(f.Statuses, history.Status(name)) {
				f.Statuses = append(f.Statuses, history.Status(name))
			}
		}
	}
	if f.Since, f.Until, err = parsePeriod(q, "", "started"); err != nil {
		return f, err
	}
	if f.EndedSince, f.EndedUntil, err = parsePeriod(q, "ended-", "ended"); err != nil {
		return f, err
	}
	if text := q.Get("slower-than"); text != "" {
		if f.SlowerThan, err = notation.ParseDuration(text); err != nil || f.SlowerThan < 0 {
			return f, bad("slower-than is %.32q: want a duration such as 500ms, 2s or 1d", text)
		}
	}
	f.Definition = q.Get("definition")
	if f.Labels, err = parseLabels(q[labelParameter]); err != nil || !q.Has("caught") {
		return f, err
	}
	if f.Labels[history.CaughtLabel] = "true"; q.Get("caught") != "true" {
		return f, bad("caught is %.32q: want true, or leave it out", q.Get("caught"))
	}
	return f, nil
}

func parsePeriod(q url.Values, prefix, verb string) (since, until time.Time, err error) {
	if since, err = parseMoment(q, prefix+"since"); err == nil {
		until, err = parseMoment(q, prefix+"until")
	}
	if err == nil && !until.IsZero() && !until.After(since) {
		err = bad("%[1]suntil is not after %[1]ssince: no run can have %s between them", prefix, verb)
	}
	return since, until, err
}

// parseMoment is like ParseTime, but also accepts "today", "yesterday", and dates and times in the local zone.
func parseMoment(q url.Values, name string) (time.Time, error) {
	text, now := q.Get(name), time.Now()
	if text == "" {
		return time.Time{}, nil
	}
	if ago := slices.Index([]string{"today", "yesterday"}, text); ago >= 0 {
		text = now.AddDate(0, 0, -ago).Format(time.DateOnly)
	}
	for _, layout := range []string{time.DateOnly, "2006-01-02 15:04", time.DateTime} {
		if t, err := time.ParseInLocation(layout, strings.Replace(text, "T", " ", 1), time.Local); err == nil {
			return t, nil
		}
	}
	t, err := ParseTime(text, now)
	if err != nil {
		return t, bad("%s is %.40q: want how long ago, such as 2h or 7d; today or yesterday; or a time such as 2026-01-31 or 2026-01-31T12:00:00Z", name, text)
	}
	return t, nil
}

func parseLabels(pairs []string) (map[string]string, error) {
	if len(pairs) > history.MaxLabels {
		return nil, bad("label is there %d times: a run has %d labels at most", len(pairs), history.MaxLabels)
	}
	labels := make(map[string]string)
	for _, pair := range pairs {
		name, value, found := strings.Cut(pair, "=")
		if !found || name == "" {
			return nil, bad("label is %.64q: want NAME=VALUE, as in customer=7", pair)
		}
		if other, twice := labels[name]; twice && other != value {
			return nil, bad("label %.64q has two values: all labels must match, so ask for one value at a time", name)
		}
		labels[name] = value
	}
	return labels, nil
}

func (f *RunFilter) addTo(q url.Values) url.Values {
	for _, s := range f.Statuses {
		q.Set("status", strings.TrimPrefix(q.Get("status")+","+string(s), ","))
	}
	for name, t := range map[string]time.Time{"since": f.Since, "until": f.Until, "ended-since": f.EndedSince, "ended-until": f.EndedUntil} {
		if !t.IsZero() {
			q.Set(name, t.Format(time.RFC3339Nano))
		}
	}
	for name, value := range f.Labels {
		if name == history.CaughtLabel { // so that an older release rejects the query, instead of finding no run
			q.Set("caught", value)
		} else {
			q.Add(labelParameter, name+"="+value)
		}
	}
	if f.SlowerThan != 0 {
		q.Set("slower-than", f.SlowerThan.String())
	}
	if f.Definition != "" {
		q.Set("definition", f.Definition)
	}
	return q
}

func parseGrouping(q url.Values, f *RunFilter) (by history.Grouping, err error) {
	if by.Version = q.Has("by"); by.Version && q.Get("by") != "version" {
		return by, bad("by is %.32q: want version", q.Get("by"))
	}
	if !q.Has("every") {
		return by, nil
	}
	if by.Every, err = notation.ParseDuration(q.Get("every")); err != nil || by.Every < time.Second {
		return by, bad("every is %.32q: want a duration from 1s on, such as 5m or 1d", q.Get("every"))
	}
	if cmp.Or(f.Until, time.Now()).Sub(f.Since)/by.Every > MaxListed {
		return by, bad("every is %s: give a since that is %d such periods ago at most", by.Every, MaxListed)
	}
	return by, nil
}

// HistoryQuery returns the query for the chosen runs. History treats a standalone channel as a flow.
func (c *Choice) HistoryQuery(f RunFilter) history.Query {
	flow, _ := FlowOf(c.Channel)
	flow = cmp.Or(c.Flow, flow, c.Channel)
	q := history.Query{
		Flow: flow[strings.IndexByte(flow, '/')+1:], ID: c.ID, Source: c.Source, Limit: c.Limit, After: c.After,
		Statuses: f.Statuses, Since: f.Since, Until: f.Until, Labels: f.Labels, SlowerThan: f.SlowerThan, Definition: f.Definition,
		EndedSince: f.EndedSince, EndedUntil: f.EndedUntil,
	}
	if c.Namespace != "" {
		q.Namespaces = []string{c.Namespace}
	}
	return q
}
