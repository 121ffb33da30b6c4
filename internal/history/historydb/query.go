package historydb

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/internal/history"
)

// maxGroups is the maximum number of groups that Count returns.
const maxGroups = 100_000

func validate(q *history.Query) error {
	for _, status := range q.Statuses {
		if !slices.Contains(history.Statuses(), status) {
			return fmt.Errorf("%w: the status is %q: want one of %v", history.ErrQuery, status, history.Statuses())
		}
	}
	if len(q.Labels) > history.MaxLabels+1 { // one more for history.CaughtLabel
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
		spans, err := r.plan(&q)
		if err != nil {
			return err
		}
		for _, p := range spans {
			if len(page) == limit {
				q.Since = page[limit-1].Started
			}
			s := r.choose(p, q)
			if q.After != "" {
				s.and(fmt.Sprintf("(%[1]s.started, %[1]s.n) < (?, ?)", s.order), started, n)
			}
			rows, err := r.runs(s.page(limit), s.args...)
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

// page returns the query for the latest runs of a selection.
func (s *selection) page(limit int) string {
	return fmt.Sprintf("%s%s ORDER BY %[3]s.started DESC, %[3]s.n DESC LIMIT %d", selectRuns, s, s.order, limit)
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
			if err := r.count(sums, rest[i], by); err != nil {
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
		if c.Runs = runs; runs > 0 {
			counts = append(counts, c)
		}
	}
	slices.SortFunc(counts, func(a, b history.Count) int {
		return cmp.Or(a.From.Compare(b.From), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Flow, b.Flow),
			cmp.Compare(a.Version, b.Version), cmp.Compare(a.Definition, b.Definition), cmp.Compare(a.Status, b.Status))
	})
	return counts, nil
}

// asksAboutEnd reports whether q filters by end time or duration. The tables sidestep_counts and sidestep_labels have neither, so they
// cannot answer it.
func asksAboutEnd(q *history.Query) bool {
	return q.SlowerThan > 0 || !q.EndedSince.IsZero() || !q.EndedUntil.IsZero()
}

// wholeMinutes splits q by time range. The first result, which may be nil, can be answered from the per-minute totals in
// sidestep_counts. The remaining queries must be answered by counting the runs' rows.
func wholeMinutes(q history.Query, by history.Grouping) (minutes *history.Query, rest []history.Query) {
	inner, before, after := q, q, q
	inner.Since, inner.Until = q.Since.Add(time.Minute-1).Truncate(time.Minute), q.Until.Truncate(time.Minute)
	if q.ID != "" || q.Source != "" || len(q.Labels) > 0 || asksAboutEnd(&q) || by.Every%time.Minute != 0 ||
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

// count adds the number of runs matching q to sums.
func (r *reader) count(sums map[history.Count]int64, q history.Query, by history.Grouping) error {
	spans, err := r.plan(&q)
	if err != nil {
		return err
	}
	for _, p := range spans {
		withCompleted := len(q.Statuses) == 0 || slices.Contains(q.Statuses, history.Completed)
		if p.index == byLabel && withCompleted && q.Source+q.Definition == "" && !asksAboutEnd(&q) && !by.Version {
			return r.countLabelled(sums, p, q, by)
		}
		if err := r.sum(sums, "count(*)", r.choose(p, q), by); err != nil {
			return err
		}
	}
	return nil
}

// countLabelled counts the runs that have a label. The label index lacks the status, and reading each run's row would be slow. So it first
// counts all matches as completed, which most are. It then looks up the few other runs and corrects the counts.
func (r *reader) countLabelled(sums map[history.Count]int64, label span, q history.Query, by history.Grouping) error {
	for rest := q; len(sums) <= maxGroups; { // Query each time period separately, because GROUP BY would sort all label rows.
		c, period := history.Count{Status: history.Completed}, rest
		if every := by.Every.Microseconds(); every > 0 {
			var first sql.NullInt64
			s := r.inSpan(label, &rest)
			if err := r.one("SELECT min(l.started) FROM "+s.String(), s.args, &first); err != nil {
				return err
			}
			if !first.Valid {
				break
			}
			c.From = timeOf(first.Int64 / every * every)
			if rest.Since = c.From.Add(by.Every); q.Until.IsZero() || rest.Since.Before(q.Until) {
				period.Until = rest.Since
			}
		}
		var runs int64
		s := r.inSpan(label, &period).inFlows(&q).withLabels(label, &q)
		if err := r.one("SELECT count(*) FROM "+s.String(), s.args, &runs); err != nil {
			return err
		}
		if sums[c] += runs; c.From.IsZero() {
			break
		}
	}
	others, wanted := make(map[history.Count]int64), q.Statuses
	q.Statuses = slices.DeleteFunc(history.Statuses(), func(s history.Status) bool { return s == history.Completed })
	err := r.count(others, q, by)
	for c, runs := range others {
		if sums[history.Count{Status: history.Completed, From: c.From}] -= runs; len(wanted) == 0 || slices.Contains(wanted, c.Status) {
			sums[c] += runs
		}
	}
	return err
}

// sum groups the rows of s and evaluates the SQL aggregate "total" for each group. It adds the results to the map "sums".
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
