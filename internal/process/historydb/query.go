package historydb

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/sidestep-dev/sidestep/internal/engine/history"
)

const (
	// maxMerged is how many flows are read one by one for a list. More are found among all runs.
	maxMerged = 200
	// maxGroups bounds the answer of Count.
	maxGroups = 100_000
)

// selection is the part of a query from FROM on.
type selection struct {
	from  string
	terms []string
	args  []any
	// order is the table whose columns started and n have the order of the index.
	order string
}

func (s *selection) and(term string, args ...any) {
	s.terms, s.args = append(s.terms, term), append(s.args, args...)
}

// oneOf adds a term unless there are no values.
func oneOf[T ~string](s *selection, column string, values ...T) {
	if len(values) > 0 {
		s.and(column + " IN " + marks(len(values)))
		for _, v := range values {
			s.args = append(s.args, fit(string(v)))
		}
	}
}

// equal adds a term unless the value is "".
func (s *selection) equal(column, value string) {
	if value != "" {
		s.and(column+" = ?", fit(value))
	}
}

func (s *selection) String() string {
	if len(s.terms) == 0 {
		return s.from
	}
	return s.from + " WHERE " + strings.Join(s.terms, " AND ")
}

// ofFlows selects the rows of a table r that belong to the namespaces and the flow of q.
func ofFlows(from string, q *history.Query) *selection {
	s := &selection{from: from, order: "r"}
	namespace := "r.namespace"
	if q.ID != "" {
		namespace = unindexed(namespace)
	}
	oneOf(s, namespace, q.Namespaces...)
	s.equal("r.flow", q.Flow)
	return s
}

// ofGroups adds the other terms that both sidestep_runs and sidestep_counts have columns for.
func (s *selection) ofGroups(q *history.Query) *selection {
	oneOf(s, "r.status", q.Statuses...)
	s.equal("r.definition", q.Definition)
	if !q.Since.IsZero() {
		s.and(s.order+".started >= ?", q.Since.UnixMicro())
	}
	if !q.Until.IsZero() {
		s.and(s.order+".started < ?", q.Until.UnixMicro())
	}
	return s
}

// choose selects the runs of q, by the index that is likely to leave the fewest.
func (d *dialect) choose(q *history.Query) *selection {
	s := ofFlows(d.runsBy("started"), q)
	labels := slices.Sorted(maps.Keys(q.Labels))
	switch {
	case uuid.Validate(q.ID) == nil:
		s.from = "sidestep_runs r"
		if d.hints {
			s.from += " NOT INDEXED"
		}
		s.and("r.n IN ("+d.withEitherID()+")", q.ID, q.ID)
	case q.ID != "":
		s.from = d.runsBy("id")
		s.equal("r.id", q.ID)
	case len(labels) > 0:
		s.from, s.order = "sidestep_labels l CROSS JOIN sidestep_runs r", "l"
		s.and("r.n = l.n AND l.name = ? AND l.value = ?", fit(labels[0]), fit(q.Labels[labels[0]]))
		labels = labels[1:]
	case onlyUncompleted(q):
		s.from = d.runsBy("status")
		s.and("r.status <> 'completed'")
	case q.Flow != "" && len(q.Namespaces) > 0:
		s.from = d.runsBy("flow")
	}
	for _, name := range labels {
		s.and("EXISTS (SELECT 1 FROM sidestep_labels o WHERE o.name = ? AND o.value = ? AND o.started = "+s.order+".started AND o.n = "+s.order+".n)",
			fit(name), fit(q.Labels[name]))
	}
	s.equal("r.source", q.Source)
	if q.SlowerThan > 0 {
		s.and("r.took > ?", q.SlowerThan.Microseconds())
	}
	return s.ofGroups(q)
}

// withEitherID returns the query for the runs that have a sender's id, or else a $workflow.id. The latter is random, and a plain
// index would cost each run a page to write. So runs are indexed in blocks, and this looks into each block.
func (d *dialect) withEitherID() string {
	return `WITH RECURSIVE sent AS (SELECT n FROM ` + d.runsBy("id") + ` WHERE id = ?),
		blocks (b) AS (
			SELECT (SELECT min(n) FROM sidestep_runs) / 4096 WHERE NOT EXISTS (SELECT 1 FROM sent)
			UNION ALL SELECT (SELECT min(n) FROM sidestep_runs WHERE n >= (b + 1) * 4096) / 4096 FROM blocks WHERE b IS NOT NULL)
		SELECT n FROM sent
		UNION ALL SELECT n FROM blocks CROSS JOIN ` + d.runsBy("workflow_id") + ` WHERE n / 4096 = b AND workflow_id = ?`
}

func onlyUncompleted(q *history.Query) bool {
	return len(q.Statuses) > 0 && !slices.Contains(q.Statuses, history.Completed)
}

// split divides q into queries for each of which an index has the runs in the order of their start.
func (r *reader) split(q history.Query) (parts []history.Query, err error) {
	switch {
	case q.ID != "" || len(q.Labels) > 0:
	case onlyUncompleted(&q):
		for _, status := range slices.Compact(slices.Sorted(slices.Values(q.Statuses))) {
			q.Statuses = []history.Status{status}
			parts = append(parts, q)
		}
		return parts, nil
	case q.Flow != "" || len(q.Namespaces) > 0:
		s := ofFlows("sidestep_flows r", &q)
		err := r.each("SELECT namespace, flow FROM "+s.String()+" LIMIT ?", append(s.args, maxMerged+1), func(rows *sql.Rows) error {
			part := q
			part.Namespaces = make([]string, 1)
			err := rows.Scan(&part.Namespaces[0], &part.Flow)
			parts = append(parts, part)
			return err
		})
		if len(parts) <= maxMerged {
			return parts, err
		}
	}
	return []history.Query{q}, nil
}

func validate(q *history.Query) error {
	for _, status := range q.Statuses {
		if !slices.Contains(history.Statuses(), status) {
			return fmt.Errorf("%w: the status is %q: want one of %v", history.ErrQuery, status, history.Statuses())
		}
	}
	if len(q.Labels) > history.MaxLabels {
		return fmt.Errorf("%w: %d labels: want at most %d", history.ErrQuery, len(q.Labels), history.MaxLabels)
	}
	return nil
}

// List implements history.Store.
func (db *DB) List(ctx context.Context, q history.Query) ([]history.Summary, error) {
	if err := validate(&q); err != nil {
		return nil, err
	}
	var started, n int64
	if _, err := fmt.Sscanf(q.After, "%d_%d", &started, &n); q.After != "" && err != nil {
		return nil, fmt.Errorf("%w: %q is no cursor: want that of a listed run", history.ErrQuery, q.After)
	}
	if db.Unused() {
		return nil, nil
	}
	limit := min(cmp.Or(max(q.Limit, 0), history.DefaultLimit), history.MaxLimit)
	var page []*row
	err := db.view(ctx, func(r *reader) error {
		parts, err := r.split(q)
		if err != nil {
			return err
		}
		for _, part := range parts {
			if len(page) == limit {
				part.Since = page[limit-1].Started
			}
			s := r.choose(&part)
			if q.After != "" {
				s.and(fmt.Sprintf("(%[1]s.started, %[1]s.n) < (?, ?)", s.order), started, n)
			}
			rows, err := r.runs(fmt.Sprintf("%s%s ORDER BY %[3]s.started DESC, %[3]s.n DESC LIMIT %d", selectRuns, s, s.order, limit), s.args...)
			if err != nil {
				return err
			}
			page = append(page, rows...)
			slices.SortFunc(page, func(a, b *row) int { return cmp.Or(b.Started.Compare(a.Started), cmp.Compare(b.n, a.n)) })
			page = page[:min(len(page), limit)]
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	var list []history.Summary
	for _, r := range page {
		r.Cursor, r.Progress = r.cursor(), history.Progress{}
		list = append(list, r.Summary)
	}
	return list, nil
}

// Count implements history.Store.
func (db *DB) Count(ctx context.Context, q history.Query, by history.Grouping) ([]history.Count, error) {
	if err := validate(&q); err != nil || db.Unused() {
		return nil, err
	}
	sums := make(map[history.Count]int64)
	err := db.view(ctx, func(r *reader) error {
		minutes, rest := wholeMinutes(q, by)
		if minutes != nil {
			if err := r.sum(sums, "CAST(sum(r.runs) AS BIGINT)", ofFlows("sidestep_counts r", minutes).ofGroups(minutes), by); err != nil {
				return err
			}
		}
		for i := range rest {
			if err := r.sum(sums, "count(*)", r.choose(&rest[i]), by); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	if len(sums) > maxGroups {
		return nil, fmt.Errorf("%w: more than %d counts: ask for longer periods, or a shorter time", history.ErrQuery, maxGroups)
	}
	var counts []history.Count
	for c, runs := range sums {
		c.Runs = runs
		counts = append(counts, c)
	}
	slices.SortFunc(counts, func(a, b history.Count) int {
		return cmp.Or(a.From.Compare(b.From), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Flow, b.Flow),
			cmp.Compare(a.Version, b.Version), cmp.Compare(a.Definition, b.Definition), cmp.Compare(a.Status, b.Status))
	})
	return counts, nil
}

// wholeMinutes divides q into the part that sidestep_counts can answer, if any, and those for which runs have to be counted.
func wholeMinutes(q history.Query, by history.Grouping) (minutes *history.Query, rest []history.Query) {
	inner, before, after := q, q, q
	inner.Since, inner.Until = q.Since.Add(time.Minute-1).Truncate(time.Minute), q.Until.Truncate(time.Minute)
	if q.ID != "" || q.Source != "" || len(q.Labels) > 0 || q.SlowerThan > 0 || by.Every%time.Minute != 0 ||
		!q.Until.IsZero() && !inner.Since.Before(inner.Until) {
		return nil, []history.Query{q}
	}
	if before.Until = inner.Since; q.Since.Before(inner.Since) {
		rest = append(rest, before)
	}
	if after.Since = inner.Until; q.Until.After(inner.Until) {
		rest = append(rest, after)
	}
	return &inner, rest
}

// sum adds the total of each group of a selection to sums.
func (r *reader) sum(sums map[history.Count]int64, total string, s *selection, by history.Grouping) error {
	var c history.Count
	var runs, period int64
	groups, into := "r.status", []any{&runs, (*string)(&c.Status)}
	every := by.Every.Microseconds()
	if every > 0 {
		groups, into = fmt.Sprintf("%s, r.started / %d", groups, every), append(into, &period)
	}
	if by.Version {
		groups, into = groups+", r.namespace, r.flow, r.definition, r.version", append(into, &c.Namespace, &c.Flow, &c.Definition, &c.Version)
	}
	return r.each(fmt.Sprintf("SELECT %s, %s FROM %s GROUP BY %s LIMIT %d", total, groups, s, groups, maxGroups+1), s.args, func(rows *sql.Rows) error {
		err := rows.Scan(into...)
		if every > 0 {
			c.From = timeOf(period * every)
		}
		sums[c] += runs
		return err
	})
}
