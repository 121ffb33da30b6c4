package historydb

import (
	"database/sql"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/sidestep-dev/sidestep/internal/history"
)

const (
	// maxMerged is the most flows that a query may cover and still use the flow index, which needs a separate scan for each flow.
	maxMerged = 200
	// To find the most selective index, reader.plan counts each index's matches up to fewRuns. If all indexes reach that number, it counts
	// again, up to manyRuns.
	fewRuns  = 4000
	manyRuns = 200_000
)

// selection is the part of a query from FROM on.
type selection struct {
	from  string
	terms []string
	args  []any
	// order is the alias of the table whose index the query scans. Prefix the columns namespace, flow, started and n with this alias, so
	// that the database reads them from the index and need not fetch the row.
	order string
}

func (s *selection) and(term string, args ...any) {
	s.terms, s.args = append(s.terms, term), append(s.args, args...)
}

// oneOf adds the condition "column IN (values)", unless there are no values.
func oneOf[T ~string](s *selection, column string, values ...T) {
	if len(values) > 0 {
		s.and(column + " IN " + placeholders(len(values)))
		for _, v := range values {
			s.args = append(s.args, history.Fit(string(v)))
		}
	}
}

// equal adds the condition "column = value", unless value is "".
func (s *selection) equal(column, value string) {
	if value != "" {
		s.and(column+" = ?", history.Fit(value))
	}
}

func (s *selection) String() string {
	if len(s.terms) == 0 {
		return s.from
	}
	return s.from + " WHERE " + strings.Join(s.terms, " AND ")
}

// ofFlows selects the rows that belong to q's namespaces and flow. The given FROM clause must alias its table as r.
func ofFlows(from string, q *history.Query) *selection {
	return (&selection{from: from, order: "r"}).inFlows(q)
}

func (s *selection) inFlows(q *history.Query) *selection {
	namespace := s.order + ".namespace"
	if q.ID != "" {
		namespace = unindexed(namespace)
	}
	oneOf(s, namespace, q.Namespaces...)
	s.equal(s.order+".flow", q.Flow)
	return s
}

func (s *selection) inTime(q *history.Query) *selection {
	if !q.Since.IsZero() {
		s.and(s.order+".started >= ?", q.Since.UnixMicro())
	}
	if !q.Until.IsZero() {
		s.and(s.order+".started < ?", q.Until.UnixMicro())
	}
	return s
}

// ofGroups adds q's conditions on status, definition and time. It works on both sidestep_runs and sidestep_counts.
func (s *selection) ofGroups(q *history.Query) *selection {
	oneOf(s, "r.status", q.Statuses...)
	s.equal("r.definition", q.Definition)
	return s.inTime(q)
}

// span is a part of an index to scan, such as all runs with one status. Within that part, the runs are ordered by start time.
type span struct {
	// index names the index to use. It is the part of the name after "sidestep_runs_", or one of the constants byLabel and byNumber.
	index, term string
	args        []any
}

const (
	byLabel  = "label"
	byNumber = "number"
)

// inSpan builds an index-only query for the index range p, narrowed to q's time range.
func (d *dialect) inSpan(p span, q *history.Query) *selection {
	s := &selection{from: d.runsBy(p.index), order: "r"}
	if p.index == byLabel {
		s.from, s.order = "sidestep_labels l", "l"
	}
	s.and(p.term, p.args...)
	return s.inTime(q)
}

// choose builds the FROM and WHERE clauses that scan the index range p for runs that match q.
func (d *dialect) choose(p span, q history.Query) *selection {
	s := d.inSpan(p, &q)
	switch p.index { // drop the filter that the index range p already applies; repeating it could force a sort
	case "flow":
		q.Namespaces, q.Flow = nil, ""
	case "status":
		q.Statuses = nil
	case byLabel:
		s.from += " CROSS JOIN sidestep_runs r"
		s.and("r.n = l.n")
	}
	s.inFlows(&q).withLabels(p, &q)
	oneOf(s, "r.status", q.Statuses...)
	s.equal("r.definition", q.Definition)
	s.equal("r.source", q.Source)
	if q.SlowerThan > 0 {
		s.and("r.took > ?", q.SlowerThan.Microseconds())
	}
	if !q.EndedSince.IsZero() {
		s.and("r.started + r.took >= ?", q.EndedSince.UnixMicro())
	}
	if until := q.EndedUntil.UnixMicro(); !q.EndedUntil.IsZero() {
		s.and(s.order+".started < ? AND r.started + r.took < ?", until, until) // the condition on "started" alone is redundant, but narrows the index scan
	}
	return s
}

// withLabels adds a condition for each of q's labels. If p scans the index for one of the labels, that label needs no condition.
func (s *selection) withLabels(p span, q *history.Query) *selection {
	for _, name := range slices.Sorted(maps.Keys(q.Labels)) {
		if p.index != byLabel || p.args[0] != history.Fit(name) {
			s.and("EXISTS (SELECT 1 FROM sidestep_labels o WHERE o.name = ? AND o.value = ? AND o.started = "+s.order+".started AND o.n = "+s.order+".n)",
				history.Fit(name), history.Fit(q.Labels[name]))
		}
	}
	return s
}

// plan chooses an index for q, and returns the ranges of it to scan. It picks the most selective index by counting rows, because
// SQLite has no statistics, and one label value may match three runs while another matches a million.
func (r *reader) plan(q *history.Query) ([]span, error) {
	if err := r.resolveNumbers(q); err != nil {
		return nil, err
	}
	if q.ID != "" {
		return r.spansOfID(q.ID)
	}
	plans := plansOf(q)
	flows, narrows, err := r.spansOfFlows(q)
	switch {
	case err != nil, narrows && len(plans) == 0:
		return flows, err
	case len(plans) == 0:
		return []span{{index: "started", term: "TRUE"}}, nil
	}
	all := plans
	// The other indexes can filter by flow too, so the flow index is better only for a flow with few runs. Consider it in the first
	// comparison below, but not in the second.
	if narrows {
		all = append(all, flows)
	}
	best, found, err := r.shortest(all, q, fewRuns)
	if !found && err == nil {
		best, _, err = r.shortest(plans, q, manyRuns)
	}
	return best, err
}

var trailingZeros = regexp.MustCompile(`^-?\d+\.\d*0$`)

// resolveNumbers lets a query for the label value 19.90 find the number recorded as 19.9, by stripping trailing zeros in q. A value that
// some run has exactly is left alone, since version 1.10 is not version 1.1.
func (r *reader) resolveNumbers(q *history.Query) error {
	q.Labels = maps.Clone(q.Labels)
	for name, value := range q.Labels {
		if !trailingZeros.MatchString(value) {
			continue
		}
		s, isText := ofFlows("sidestep_labels r", q), false
		s.and("r.name = ? AND r.value = ?", history.Fit(name), history.Fit(value))
		if err := r.one("SELECT 1 FROM "+s.String()+" LIMIT 1", s.args, &isText); err != nil {
			return err
		}
		if !isText {
			q.Labels[name] = strings.TrimSuffix(strings.TrimRight(value, "0"), ".")
		}
	}
	return nil
}

// spansEndedSince returns the index ranges to scan for runs that ended since the given time. End times are not indexed, but start times and
// duration buckets are. For example, a run that took at most a minute and ended after 12:00 must have started after 11:59.
func spansEndedSince(since time.Time) []span {
	recent := since.Add(-paces[0]).UnixMicro()
	spans := []span{{"started", "r.started >= ?", []any{recent}}}
	for pace := 1; pace < len(paces); pace++ {
		spans = append(spans, span{"pace", "r.pace = ? AND r.started >= ? AND r.started < ?", []any{pace, since.Add(-paces[pace]).UnixMicro(), recent}})
	}
	return append(spans, span{"pace", "r.pace = ? AND r.started < ?", []any{len(paces), recent}})
}

// plansOf returns one candidate plan for each indexed filter in q: the statuses, the duration, the end, and each label.
func plansOf(q *history.Query) (plans [][]span) {
	if len(q.Statuses) > 0 && !slices.Contains(q.Statuses, history.Completed) {
		var spans []span
		for _, status := range slices.Compact(slices.Sorted(slices.Values(q.Statuses))) {
			spans = append(spans, span{"status", "r.status <> 'completed' AND r.status = ?", []any{string(status)}})
		}
		plans = append(plans, spans)
	}
	if least := paceOf(q.SlowerThan.Truncate(time.Microsecond) + 1); least > 0 {
		var spans []span
		// Scan the fastest duration bucket last, because it alone may contain runs that are too fast to match. If the slower buckets have
		// already filled the page, we can skip most of that bucket.
		for pace := len(paces); pace >= least; pace-- {
			spans = append(spans, span{"pace", "r.pace = ?", []any{pace}})
		}
		plans = append(plans, spans)
	}
	if !q.EndedSince.IsZero() {
		plans = append(plans, spansEndedSince(q.EndedSince))
	}
	for _, name := range slices.Sorted(maps.Keys(q.Labels)) {
		plans = append(plans, []span{{byLabel, "l.name = ? AND l.value = ?", []any{history.Fit(name), history.Fit(q.Labels[name])}}})
	}
	return plans
}

// shortest returns the plan that scans the fewest index entries, counting each only up to limit. If none stays below limit, it returns the
// first plan and false.
func (r *reader) shortest(plans [][]span, q *history.Query, limit int) (best []span, found bool, _ error) {
	if best = plans[0]; len(plans) == 1 {
		return best, true, nil
	}
	for _, spans := range plans {
		sum := 0
		for i := 0; i < len(spans) && sum < limit; i++ {
			s, n := r.inSpan(spans[i], q), 0
			query := fmt.Sprintf("SELECT count(*) FROM (SELECT 1 FROM %s ORDER BY %s.started DESC LIMIT %d) AS latest", s, s.order, limit-sum)
			if err := r.one(query, s.args, &n); err != nil {
				return nil, false, err
			}
			sum += n
		}
		if sum < limit {
			best, found, limit = spans, true, sum
		}
	}
	return best, found, nil
}

func (r *reader) spansOfFlows(q *history.Query) (spans []span, narrows bool, _ error) {
	if q.Flow == "" && len(q.Namespaces) == 0 {
		return nil, false, nil
	}
	s := ofFlows("sidestep_flows r", q)
	err := r.each("SELECT namespace, flow FROM "+s.String()+" LIMIT ?", append(s.args, maxMerged+1), func(rows *sql.Rows) error {
		var f flowName
		err := rows.Scan(&f.namespace, &f.flow)
		spans = append(spans, span{"flow", "r.namespace = ? AND r.flow = ?", []any{f.namespace, f.flow}})
		return err
	})
	return spans, len(spans) <= maxMerged, err
}

// spansOfID returns the index ranges of the runs with this event ID. If there are none, it looks the ID up as a $workflow.id. Workflow IDs
// are random, so a plain index would cost a page write per run. Our index is therefore sorted by block (12000 consecutive runs) first, and
// the query looks for the ID in every block. At every 64th block, it jumps to the next block that has any runs.
func (r *reader) spansOfID(id string) (spans []span, err error) {
	sent := uuid.Validate(id) != nil
	if !sent {
		err = r.one("SELECT 1 FROM "+r.runsBy("id")+" WHERE id = ? ORDER BY id, started LIMIT 1", []any{id}, &sent)
	}
	if sent || err != nil {
		return []span{{"id", "r.id = ?", []any{history.Fit(id)}}}, err
	}
	err = r.each(`WITH RECURSIVE blocks (b) AS (
			SELECT min(n) / 12000 FROM sidestep_runs
			UNION ALL SELECT CASE WHEN b % 64 > 0 THEN b + 1 ELSE (SELECT min(n) FROM sidestep_runs WHERE n >= (b + 1) * 12000) / 12000 END
			FROM blocks WHERE b IS NOT NULL)
		SELECT n FROM blocks CROSS JOIN `+r.runsBy("workflow_id")+` WHERE n / 12000 = b AND workflow_hash = ? AND workflow_id = ?`,
		[]any{hashOf(id), id}, func(rows *sql.Rows) error {
			var n int64
			err := rows.Scan(&n)
			spans = append(spans, span{byNumber, "r.n = ?", []any{n}})
			return err
		})
	return spans, err
}
