//go:build !lean

package historydb

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/testing/postgrestest"
)

// copyFirstBlock copies the first block of runs, several times faster than fill. Copies get new ids, times and customers, and
// empty entries.
func (f fixture) copyFirstBlock(block int) {
	r := strings.NewReplacer("{n}", strconv.Itoa(block*blockRuns), "{t}", fmt.Sprint(int64(block)*blockTime.Microseconds()),
		"{own}", fmt.Sprintf("'copy%04d-' ||", block), "{first}", fmt.Sprint("n <= ", blockRuns),
		"{status}", "replace(status, 'cancelled', 'completed')", "{flow}", "replace(flow, 'rare', 'other')")
	f.must(f.db.writer.script(f.Context(), r.Replace(`BEGIN;
		INSERT INTO sidestep_runs SELECT n + {n}, namespace, {flow}, {own} run, {own} id, {own} workflow_id, source, type, kind, definition, version,
			{status}, started + {t}, took % 1000000, updated + {t}, calls, retries, error, labels, progress, stints, bytes, keep, expires + {t},
			CASE WHEN took < 1000000 THEN pace END, (workflow_hash + {n}) % 8388608
			FROM sidestep_runs WHERE {first};
		INSERT INTO sidestep_stints SELECT n + {n}, stint, 0, 0, '{}' FROM sidestep_stints WHERE {first};
		INSERT INTO sidestep_labels SELECT 'customer', CASE WHEN flow LIKE 'flow-%' THEN 'large' ELSE {own} (n / 20) END, started + {t}, n + {n},
			namespace, {flow}
			FROM sidestep_runs WHERE {first};
		INSERT INTO sidestep_counts SELECT started + {t}, namespace, {flow}, definition, version, {status}, runs
			FROM sidestep_counts WHERE started < `+fmt.Sprint(noon.Add(blockTime).UnixMicro())+`;
		UPDATE sidestep_schema SET last_run = (SELECT max(n) FROM sidestep_runs);
		COMMIT`)))
}

func onBoth(b *testing.B, measure func(*testing.B, fixture)) {
	b.Run("SQLite", func(b *testing.B) { measure(b, onSQLite(b)) })
	b.Run("PostgreSQL", func(b *testing.B) { measure(b, onPostgres(b, postgrestest.New(b))) })
}

// BenchmarkWrite measures writing a workflow run with five calls. The ids are random, which is the worst case.
func BenchmarkWrite(b *testing.B) {
	onBoth(b, func(b *testing.B, f fixture) {
		b.ResetTimer()
		f.fill(b.N, func(i int) history.Entry {
			e := oneOfMany(i)
			e.ID = uuid.NewString()
			e.Steps = append(e.Steps, e.Steps[0], e.Steps[0], e.Steps[0], e.Steps[0])
			return e
		})
		b.ReportMetric(float64(f.extent(history.Query{}).Bytes)/float64(b.N), "stored-B/op")
	})
}

// BenchmarkAmongMany measures queries on a large database. Run it with "make bench-history".
func BenchmarkAmongMany(b *testing.B) {
	runs, _ := strconv.Atoi(os.Getenv("SIDESTEP_RUNS"))
	if runs < 2*blockRuns || runs%blockRuns != 0 {
		b.Skip("needs SIDESTEP_RUNS=200000, or a higher multiple of 100000")
	}
	onBoth(b, func(b *testing.B, f fixture) {
		f.fill(blockRuns, oneOfMany)
		fmt.Println("after the first block:", peakMemory())
		for block := 1; block < runs/blockRuns-1; block++ {
			f.copyFirstBlock(block)
		}
		f.fill(blockRuns, func(i int) history.Entry { return oneOfMany(runs - blockRuns + i) })
		fmt.Println("after the last:", peakMemory(), "with", f.extent(history.Query{}).Bytes>>20, "MiB stored")
		if f.db.dialect == postgres { // Vacuum now, as autovacuum would have done in a database that grew over a week.
			f.must(f.db.writer.script(f.Context(), "VACUUM ANALYZE"))
		}
		f.must(f.db.Close())
		f = f.another()
		f.db.SetMaxBytes(1 << 40)
		measure := func(name string, want int, ask func(fixture) int) {
			b.Run(name, func(b *testing.B) {
				for f := (fixture{b, f.db}); b.Loop(); {
					f.same(name, ask(f), want)
				}
			})
		}
		list := func(name string, want int, q history.Query) {
			measure(name, want, func(f fixture) int { return len(f.ids(q)) })
		}
		large, cancelled := map[string]string{"customer": "large"}, []history.Status{history.Cancelled}
		list("id", 1, history.Query{ID: "25", Namespaces: []string{"shop"}, Flow: "order"})
		list("workflow id", 1, history.Query{ID: oneOfMany(runs - 1).WorkflowID})
		measure("run", 1, func(f fixture) int { return f.run(order(25).Key).Calls })
		list("all", 100, history.Query{})
		list("busy flow", 100, history.Query{Flow: "order"})
		list("rare flow", 10, history.Query{Flow: "rare"})
		list("busy namespace", 100, history.Query{Namespaces: []string{"shop"}})
		list("completed", 100, history.Query{Statuses: []history.Status{history.Completed}})
		list("faulted or dead", 100, history.Query{Flow: "order", Statuses: []history.Status{history.Faulted, history.Dead}})
		list("rare status", 10, history.Query{Statuses: cancelled})
		list("time", 100, history.Query{Since: noon.Add(time.Hour), Until: noon.Add(48 * time.Hour)})
		list("late page", 100, history.Query{Flow: "order", After: fmt.Sprint(noon.Add(time.Hour).UnixMicro(), "_0")})
		list("rare label", 18, history.Query{Labels: map[string]string{"customer": "7"}})
		list("common label", 100, history.Query{Labels: large})
		list("common label and rare status", 0, history.Query{Labels: large, Statuses: cancelled})
		list("few are slow", 10, history.Query{SlowerThan: time.Minute})
		list("common label and common status", 0, history.Query{Labels: large, Statuses: []history.Status{history.Faulted}})
		list("common label in another busy flow", 0, history.Query{Labels: large, Flow: "order"})
		list("common label and few are slow", 0, history.Query{Labels: large, SlowerThan: time.Second})
		list("many are slow", 100, history.Query{Flow: "order", SlowerThan: 150 * time.Millisecond})
		measure("count the few slow", 10, func(f fixture) int { return int(f.total(history.Query{SlowerThan: time.Second})) })
		measure("count", runs, func(f fixture) int { return int(f.total(history.Query{})) })
		measure("count a common label", runs/10-runs/blockRuns+1, func(f fixture) int { return int(f.total(history.Query{Labels: large})) })
		measure("chart of a common label", runs/blockRuns, func(f fixture) int {
			counts, err := f.db.Count(f.Context(), history.Query{Namespaces: []string{"shop"}, Labels: large}, history.Grouping{Every: blockTime})
			f.must(err)
			return len(counts)
		})
		measure("sweep and extent", 0, func(f fixture) int { f.sweepAfter(0); return len(f.extent(history.Query{}).Gaps) })
		fmt.Println(peakMemory())
	})
}

// peakMemory returns the process's peak memory use on Linux, and "" elsewhere.
func peakMemory() string {
	status, _ := os.ReadFile("/proc/self/status")
	return regexp.MustCompile("VmHWM.*").FindString(string(status))
}
