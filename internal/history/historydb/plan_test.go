package historydb

import (
	"database/sql"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/history"
)

func TestAPageIsReadFromTheIndexWithTheFewestRunsAndInItsOrder(t *testing.T) {
	f := onSQLite(t)
	f.fill(300, oneOfMany)
	large, faulted := map[string]string{"customer": "large"}, []history.Status{history.Faulted}
	for want, q := range map[string]history.Query{
		"sidestep_runs_status (status=?":            {Labels: large, Statuses: faulted},
		"SEARCH l USING PRIMARY KEY":                {Labels: map[string]string{"customer": "none"}, Statuses: faulted},
		"sidestep_runs_pace (pace=?":                {Labels: large, SlowerThan: time.Second},
		"sidestep_runs_flow (namespace=? AND flow=": {Labels: large, Flow: "rare"},
		"sidestep_runs_started (started>?":          {Since: noon},
	} {
		plan := ""
		f.must(f.db.view(t.Context(), func(r *reader) error {
			spans, err := r.plan(&q)
			f.must(err)
			s := r.choose(spans[0], q)
			return r.each("EXPLAIN QUERY PLAN "+s.page(1), s.args, func(rows *sql.Rows) error {
				var line string
				err := rows.Scan(new(int), new(int), new(int), &line)
				plan += line + "\n"
				return err
			})
		}))
		if first, _, _ := strings.Cut(plan, "\n"); !strings.Contains(first, want) || strings.Contains(plan, "TEMP B-TREE") {
			t.Errorf("the plan of %s is\n%swant %q first, and no sorting", toJSON(q), plan, want)
		}
	}
}
