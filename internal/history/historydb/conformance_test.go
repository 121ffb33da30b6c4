package historydb

import (
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/sidestep-dev/sidestep/internal/history"
)

var properties = map[string]func(fixture){
	"a run comes back as it was written":   comesBack,
	"lists and counts are as in the model": agreesWithTheModel,
	"a run is found by either id":          findsByEitherID,
	"any text can be stored and found":     takesAnyText,
	"a number is found as it was sent":     findsNumbers,
	"a large run has its two ends":         cutsLargeRuns,
	"a forgotten run stays forgotten":      forgets,
	"runs expire with all that is theirs":  expires,
	"the cap takes from the largest flow":  holdsTheCap,
	"definitions count for their flow":     chargesDefinitions,
	"gaps are told to whom they concern":   tellsGaps,
	"gaps and forgotten keys are shared":   sharesGapsAndKeys,
	"the schema migrates":                  migrates,
	"a wrong query is refused":             refusesWrongQueries,
}

func TestSQLite(t *testing.T) {
	for name, holds := range properties {
		t.Run(name, func(t *testing.T) { holds(onSQLite(t)) })
	}
}

func comesBack(f fixture) {
	dead := order(1)
	dead.Status, dead.Error = history.Dead, &history.Error{Status: 402, Title: "Declined", Task: "charge", Detail: "card 4242"}
	dead.Input = &history.Data{Body: []byte{0, 0xff}, Cut: true, Size: 9}
	redriven := next(dead, history.Completed)
	redriven.Definition = "d2"
	f.must(f.db.Write(f.Context(), &history.Batch{Entries: []history.Entry{dead}, Definitions: []history.Definition{
		{Namespace: "shop", Flow: "order", Digest: "d1", Text: "old"},
		{Namespace: "shop", Flow: "order", Digest: "d2", Text: "new"},
		{Namespace: "zoo", Flow: "order", Digest: "d1", Text: "a stranger's"},
	}}))
	f.same("the error in the summary", f.run(dead.Key).Error, history.Error{Status: 402, Title: "Declined", Task: "charge"})
	f.write(redriven, dead)
	f.must(f.db.Close())

	run := f.another().run(dead.Key)
	f.same("entries", run.Entries, []history.Entry{dead, redriven})
	f.same("definitions", run.Definitions, map[string]string{"d1": "old", "d2": "new"})
	f.same("summary", []any{run.Status, run.Error, run.Calls, run.Started, run.Ended}, []any{history.Completed, nil, 2, dead.Began, redriven.Ended})
}

func findsByEitherID(f fixture) {
	var all []history.Entry
	for i := range 3 {
		e := order(i)
		later := next(e, history.Completed)
		later.ID, later.WorkflowID = uuid.NewString(), uuid.NewString()
		e.ID = later.ID
		f.write(e)
		f.write(later)
		// Skip many run numbers, so that the runs land in different blocks of the index on workflow IDs.
		f.must(f.db.writer.script(f.Context(), "UPDATE sidestep_schema SET last_run = last_run + 500000"))
		all = append(all, later)
	}
	for _, e := range all {
		f.same("by the sender's", f.ids(history.Query{ID: e.ID}), []string{e.ID})
		f.same("by the workflow's", f.ids(history.Query{ID: e.WorkflowID, Flow: "order"}), []string{e.ID})
		f.same("by a stranger", f.total(history.Query{ID: e.WorkflowID, Namespaces: []string{"zoo"}}), 0)
	}
}

func takesAnyText(f fixture) {
	long := ""
	for range 400 {
		long += rand.Text() + "é"
	}
	for i, text := range []string{"a\x00b", "a\xffb", "a?b", "'; --$1", long, long + "x"} {
		e := order(i)
		e.Key = history.Key{Namespace: text, Flow: text, Run: text}
		e.ID, e.Activation, e.Definition, e.Version, e.Labels = text, text, text, text, map[string]string{text: text}
		f.must(f.db.Write(f.Context(), &history.Batch{
			Entries:     []history.Entry{e},
			Definitions: []history.Definition{{Namespace: text, Flow: text, Digest: text, Text: text}},
			Gaps:        []history.Gap{{Namespace: text, Reason: text}},
		}))
		f.same("by id", len(f.ids(history.Query{ID: text})), 1)
		f.same("by label", len(f.ids(history.Query{Labels: e.Labels})), 1)
		f.same("definitions", len(f.run(f.run(e.Key).Key).Definitions), 1)
	}
	f.write(history.Entry{})
}

func findsNumbers(f fixture) {
	all := orders(0, 3, 0)
	all[0].Labels["x"], all[1].Labels["x"], all[2].Labels["x"] = "100", "1.1", "1.10"
	f.write(all...)
	for i, value := range []string{"100.00", "1.100", "1.10"} {
		f.same(value, f.ids(history.Query{Labels: map[string]string{"x": value}}), []string{all[i].ID})
	}
}

func cutsLargeRuns(f fixture) {
	f.db.activationsAtEachEnd = 20
	all := []history.Entry{order(1)}
	for i := range 44 {
		all = append(all, next(all[i], ""))
	}
	f.write(all...)
	run := f.run(all[0].Key)
	f.same("entries", run.Entries, slices.Concat(all[:20], all[25:]))
	f.same("omitted stints, and calls", []int{run.Omitted, run.Calls}, []int{5, 45})
	page, err := f.db.RunPage(f.Context(), all[0].Key, 20)
	f.must(err)
	f.same("the second page", page.Entries, all[20:40])
}

func forgets(f fixture) {
	done, waiting := order(1), order(2)
	waiting.Status = history.Unfinished
	f.write(done, waiting)
	if err := f.db.Forget(f.Context(), waiting.Key); !errors.Is(err, history.ErrUnfinished) {
		f.Errorf("forgetting an unfinished run: %v", err)
	}
	f.must(f.db.Forget(f.Context(), done.Key))
	f.write(done) // a repeated write, as after a crash, must not bring the erased run back
	if err := f.db.Forget(f.Context(), done.Key); !errors.Is(err, history.ErrNotFound) {
		f.Errorf("forgetting it again: %v", err)
	}
	f.wantRows(1, "runs", "stints", "labels", "counts")
}

func expires(f fixture) {
	const day = 24 * time.Hour
	kept, waiting := order(1000), order(1001)
	kept.Keep, waiting.Status = 7*day, history.Unfinished
	f.must(f.db.Write(f.Context(), &history.Batch{
		Entries:     append(orders(0, 20, 0), kept, waiting),
		Definitions: []history.Definition{{Namespace: "shop", Flow: "order", Digest: "d1", Text: "text"}},
		Gaps:        []history.Gap{{From: noon, Until: noon}},
	}))
	f.must(f.db.Forget(f.Context(), order(0).Key))
	f.sweepAfter(time.Hour)
	f.same("within the hour", f.total(history.Query{}), 21)
	f.sweepAfter(2 * time.Hour)
	f.same("after it", f.ids(history.Query{}), []string{"1001", "1000"})
	f.sweepAfter(60 * day)
	f.same("after two months", f.ids(history.Query{}), []string{"1001"})
	f.same("its definition", f.run(waiting.Key).Definitions["d1"], "text")
	f.sweepAfter(400 * day)
	f.wantRows(0, "runs", "stints", "labels", "counts", "flows", "definitions", "gaps", "forgotten")
}

func holdsTheCap(f fixture) {
	const limit = 512 << 10
	f.db.SetMaxBytes(limit)
	rare := order(-1)
	rare.Flow = "refund"
	f.write(rare)
	for i := 0; i < 100; i += 10 {
		f.write(orders(i, i+10, 8000)...)
		if x := f.extent(history.Query{}); x.Bytes > limit {
			f.Fatalf("%d bytes after %d runs, want at most %d", x.Bytes, i+10, limit)
		}
	}
	busy := history.Query{Flow: "order"}
	left := int(f.total(busy))
	if left < 25 {
		f.Errorf("only %d runs are left", left)
	}
	x := f.extent(busy)
	f.same("oldest and trimmed", []any{x.Oldest, x.Trimmed}, []any{order(100 - left).Began, order(99 - left).Began})

	f.db.SetMaxBytes(limit / 2)
	f.sweepAfter(0)
	if x = f.extent(history.Query{Flow: "refund"}); x.Bytes > limit/2 || !x.Trimmed.IsZero() || !x.Oldest.Equal(rare.Began) {
		f.Errorf("the quiet flow, under half the cap: %+v", x)
	}
}

func chargesDefinitions(f fixture) {
	const limit = 1 << 20
	f.db.SetMaxBytes(limit)
	f.write(orders(0, 50, 0)...)
	for i := range 24 {
		e := order(100 + i)
		e.Namespace, e.Flow, e.Definition = "noisy", e.ID[:2], e.ID // three flows with several definitions each
		d := history.Definition{Namespace: e.Namespace, Flow: e.Flow, Digest: e.Definition, Text: strings.Repeat("x", 200_000)}
		f.must(f.db.Write(f.Context(), &history.Batch{Entries: []history.Entry{e}[:i%2], Definitions: []history.Definition{d}}))
		var texts int64
		f.must(f.db.pool.Load().QueryRow("SELECT coalesce(sum(length(text)), 0) FROM sidestep_definitions").Scan(&texts))
		if x := f.extent(history.Query{}); x.Bytes > limit || x.Bytes < texts {
			f.Fatalf("history counts %d of %d bytes, and its definitions have %d", x.Bytes, limit, texts)
		}
	}
	f.sweepAfter(0)
	f.same("runs of the other namespace", f.total(history.Query{Namespaces: []string{"shop"}}), 50)
}

func tellsGaps(f fixture) {
	all := history.Gap{From: noon.Add(-time.Hour), Until: noon}
	short := history.Gap{Namespace: "shop", Flow: "order", From: noon, Until: noon, Entries: 1}
	long := short
	long.Until, long.Entries = noon.Add(time.Minute), 9
	f.must(f.db.Write(f.Context(), &history.Batch{Gaps: []history.Gap{all, short, long, short}}))
	f.same("of the flow", f.extent(history.Query{Namespaces: []string{"shop"}, Flow: "order"}).Gaps, []history.Gap{long, all})
	f.same("of a stranger", f.extent(history.Query{Namespaces: []string{"zoo"}}).Gaps, []history.Gap{all})
}

func migrates(f fixture) {
	release := func(more ...string) fixture {
		g := f.another()
		g.db.migrations = slices.Concat(migrations, more)
		return g
	}
	const addColumn = "ALTER TABLE sidestep_runs ADD COLUMN note TEXT"
	f.write(order(1))
	if err := release(addColumn, "nonsense").db.Write(f.Context(), new(history.Batch)); err == nil {
		f.Error("a migration that fails went unnoticed")
	}
	release(addColumn).write(order(2))
	f.write(order(3))
	f.same("an older release beside a newer", f.another().ids(history.Query{}), []string{"3", "2", "1"})

	release(addColumn, "UPDATE sidestep_schema SET compatible = version + 1").write(order(4))
	for _, older := range []fixture{f, f.another()} {
		if err := older.db.Write(f.Context(), new(history.Batch)); err == nil || !strings.Contains(err.Error(), "upgrade") {
			f.Errorf("a release that is too old: %v", err)
		}
	}
}

func refusesWrongQueries(f fixture) {
	for _, q := range []history.Query{{After: "x"}, {Statuses: []history.Status{"done"}}} {
		if _, err := f.db.List(f.Context(), q); !errors.Is(err, history.ErrQuery) {
			f.Errorf("%+v: %v", q, err)
		}
	}
}

func TestADroppedLetterKeepsItsLastDeathInEveryOrder(t *testing.T) {
	first := next(order(1), history.Dead)
	last := next(first, history.Dead)
	drop := next(last, history.Faulted)
	first.Error, last.Error = &history.Error{Title: "first"}, &history.Error{Title: "last"}
	for _, entries := range [][]history.Entry{{first, last, drop}, {first, drop, last}, {drop, first, last}, {drop, last, first}} {
		f := onSQLite(t)
		for _, e := range entries {
			f.write(e)
		}
		r := f.run(first.Key)
		f.same("its end", []any{r.Status, r.Ended, r.Error}, []any{history.Faulted, last.Ended, last.Error})
	}
}

func sharesGapsAndKeys(f fixture) {
	const limit = 1000
	f.db.SetMaxBytes(1 << 20)
	gaps := []history.Gap{{Namespace: "quiet", From: noon.Add(-time.Hour), Until: noon}}
	for n := range time.Duration(limit + 10) {
		gaps = append(gaps, history.Gap{Namespace: "noisy", From: noon.Add(-n * time.Second), Until: noon})
	}
	f.must(f.db.Write(f.Context(), &history.Batch{Gaps: gaps}))
	f.must(f.db.writer.script(f.Context(), "INSERT INTO sidestep_forgotten SELECT CAST(began AS TEXT), namespace, flow, 0, 2 * began FROM sidestep_gaps"))
	f.sweepAfter(0)
	f.wantRows(limit, "gaps", "forgotten")
	f.wantRows(1, "gaps WHERE namespace = 'quiet'", "forgotten WHERE namespace = 'quiet'", "gaps WHERE began = ended")
}
