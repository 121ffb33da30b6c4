package historydb

import (
	"context"
	"database/sql"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/history"
)

var (
	insertRuns        = insert("sidestep_runs", runColumns, "")
	insertActivations = insert("sidestep_stints", "n, stint, began, seq, entry", "")
	insertLabels      = insert("sidestep_labels", "name, value, started, n, namespace, flow", "ON CONFLICT DO NOTHING")
	deleteLabels      = bulk{"DELETE FROM sidestep_labels WHERE ", "(name = ? AND value = ? AND started = ? AND n = ? AND namespace = ? AND flow = ?)", " OR ", ""}
	// updateRuns is the cheap update. It skips the columns that seldom change, so that SQLite need not touch their indexes.
	updateRuns  = replaceRuns("source, type, kind, definition, version, status, took, pace, updated, calls, retries, error, labels, progress, stints, bytes, keep, expires")
	rewriteRuns = replaceRuns(strings.TrimPrefix(runColumns, "n, "))
	addCounts   = insert("sidestep_counts", "started, namespace, flow, definition, version, status, runs",
		"ON CONFLICT (started, namespace, flow, definition, version, status) DO UPDATE SET runs = sidestep_counts.runs + excluded.runs")
	addSizes = insert("sidestep_flows", "namespace, flow, bytes",
		"ON CONFLICT (namespace, flow) DO UPDATE SET bytes = sidestep_flows.bytes + excluded.bytes")
)

func replaceRuns(columns string) bulk {
	return insert("sidestep_runs", runColumns,
		"ON CONFLICT (n) DO UPDATE SET ("+columns+") = (excluded."+strings.ReplaceAll(columns, ", ", ", excluded.")+")")
}

// Write implements history.Store.
func (db *DB) Write(ctx context.Context, b *history.Batch) error {
	runs := gather(b.Entries)
	return db.update(ctx, func(t *tx) error {
		for i := range b.Definitions {
			if err := t.addDefinition(&b.Definitions[i], db.now()); err != nil {
				return err
			}
		}
		for i := range b.Gaps {
			if err := t.addGap(&b.Gaps[i]); err != nil {
				return err
			}
		}
		added, err := t.addRuns(runs)
		if err != nil {
			return err
		}
		for i := range b.Definitions {
			added += int64(len(b.Definitions[i].Text))
		}
		// If the database is over its size cap, delete up to twice as much as this write added, so that writes cannot outrun deletion.
		_, err = db.trim(t, 2*added)
		return err
	})
}

// activation is a history entry, with the JSON text that is stored for it in the table sidestep_stints.
type activation struct {
	history.Entry
	text string
}

// gather groups entries by run and drops duplicates. It does not need the write lock.
func gather(entries []history.Entry) (runs [][]*activation) {
	type identity struct {
		run        int
		activation string
	}
	places := make(map[history.Key]int, len(entries))
	seen := make(map[identity]bool, len(entries))
	for i := range entries {
		s := &activation{Entry: fitEntry(entries[i])}
		place, known := places[s.Key]
		if !known {
			place, runs = len(runs), append(runs, nil)
			places[s.Key] = place
		}
		if id := (identity{place, s.Activation}); !seen[id] {
			seen[id] = true
			bare := s.Entry // omit the fields that have their own columns
			bare.Key, bare.Activation, bare.ID, bare.Source, bare.Type, bare.Kind = history.Key{}, "", "", "", "", ""
			s.text = withoutNUL(toJSON(&bare))
			runs[place] = append(runs[place], s)
		}
	}
	return runs
}

// known holds the database's existing data about the runs in a batch.
type known struct {
	rows        map[history.Key]*row
	forgotten   map[history.Key]int64 // for runs erased by Forget: ignore entries that began up to this time (Unix µs)
	activations map[activationKey]bool
}

type activationKey struct {
	n          int64
	activation string
}

func (t *tx) lookUp(runs [][]*activation) (*known, error) {
	k := &known{make(map[history.Key]*row), make(map[history.Key]int64), make(map[activationKey]bool)}
	names := make([]any, len(runs))
	for i, activations := range runs {
		names[i] = activations[0].Run
	}
	err := t.eachIn(selectRuns+t.runsBy("run")+" WHERE run IN ", names, func(rows *sql.Rows) error {
		r, err := scanRow(rows)
		k.rows[r.Key] = r
		return err
	})
	if err != nil {
		return nil, err
	}
	var anyForgotten bool
	if err := t.one("SELECT 1 FROM sidestep_forgotten LIMIT 1", nil, &anyForgotten); err != nil {
		return nil, err
	}
	if !anyForgotten {
		names = nil
	}
	err = t.eachIn("SELECT namespace, flow, run, through FROM sidestep_forgotten WHERE run IN ", names, func(rows *sql.Rows) error {
		var key history.Key
		var through int64
		err := rows.Scan(&key.Namespace, &key.Flow, &key.Run, &through)
		k.forgotten[key] = through
		return err
	})
	if err != nil {
		return nil, err
	}
	stored := load{bulk: bulk{"SELECT n, stint FROM sidestep_stints WHERE ", "(n = ? AND stint = ?)", " OR ", ""}}
	for _, activations := range runs {
		if r := k.rows[activations[0].Key]; r != nil {
			for _, s := range activations {
				stored.add(r.n, s.Activation)
			}
		}
	}
	for query, args := range stored.statements(t.rows) {
		err := t.each(query, args, func(rows *sql.Rows) error {
			var key activationKey
			err := rows.Scan(&key.n, &key.activation)
			k.activations[key] = true
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return k, nil
}

// wanted filters one run's new entries, so that a deleted run does not reappear in history. If Forget erased the run, it drops the entries
// that the erasure covers. Entries that only report a drop, an expiry or a cancellation do not recreate an erased run either. That second
// rule also applies if the first new entry has the status Unknown.
func (k *known) wanted(activations []*activation) []*activation {
	key := activations[0].Key
	through, forgotten := k.forgotten[key]
	if !forgotten && activations[0].Status != history.Unknown {
		return activations
	}
	activations = slices.DeleteFunc(slices.Clone(activations), func(s *activation) bool { return s.Began.UnixMicro() <= through })
	if k.rows[key] == nil && !slices.ContainsFunc(activations, (*activation).works) {
		return nil
	}
	return activations
}

func (s *activation) works() bool {
	return slices.ContainsFunc(s.Steps, func(step history.Step) bool {
		return step.Kind != history.Dropped && step.Kind != history.Expired && step.Kind != history.Cancel
	})
}

// addRuns stores each run's new history entries, and returns their approximate size in bytes.
func (t *tx) addRuns(runs [][]*activation) (added int64, err error) {
	k, err := t.lookUp(runs)
	if err != nil {
		return 0, err
	}
	fresh, updated, rewritten := load{bulk: insertRuns}, load{bulk: updateRuns}, load{bulk: rewriteRuns}
	texts, oldLabels, labels := load{bulk: insertActivations}, load{bulk: deleteLabels}, load{bulk: insertLabels}
	fresh.values = slices.Grow(fresh.values, len(runs)*strings.Count(fresh.item, "?"))
	for _, activations := range runs {
		if activations = k.wanted(activations); len(activations) == 0 {
			continue
		}
		r := k.rows[activations[0].Key]
		if r == nil {
			t.lastRun++
			r = &row{n: t.lastRun}
		}
		was := *r
		was.Labels = maps.Clone(r.Labels)
		for _, s := range activations {
			if !k.activations[activationKey{r.n, s.Activation}] {
				r.add(s)
				texts.add(r.n, s.Activation, s.Began.UnixMicro(), s.Seq, s.text)
			}
		}
		switch {
		case r.activations == was.activations:
			continue
		case was.activations == 0:
			r.addTo(&fresh)
		case r.ID == was.ID && r.workflowID == was.workflowID && r.Started.Equal(was.Started):
			r.addTo(&updated)
		default:
			r.addTo(&rewritten)
		}
		if !r.Started.Equal(was.Started) || !maps.Equal(r.Labels, was.Labels) {
			was.addLabelsTo(&oldLabels)
			r.addLabelsTo(&labels)
		}
		if was.activations > 0 {
			t.count(&was, -1)
		}
		t.count(r, +1)
		added += r.bytes - was.bytes
	}
	if err := t.send(fresh, updated, rewritten, texts, oldLabels, labels); err != nil {
		return 0, err
	}
	return added, t.exec("UPDATE sidestep_schema SET last_run = ?", t.lastRun)
}

func (r *row) add(s *activation) {
	if r.activations == 0 {
		r.bytes = int64(runOverhead + 2*(len(s.Namespace)+len(s.Flow)+len(s.Run)+len(s.ID)) + len(s.Source) + len(s.Type) + len(s.Definition))
	}
	for name, value := range s.Labels {
		if _, has := r.Labels[name]; !has {
			r.bytes += int64(labelOverhead + 3*(len(name)+len(value)) + 2*(len(s.Namespace)+len(s.Flow)))
		}
	}
	r.Add(&s.Entry)
	if s.WorkflowID != "" {
		r.workflowID = sql.NullString{String: s.WorkflowID, Valid: true}
	}
	r.activations++
	r.bytes += int64(activationOverhead + len(s.text))
	r.keep = max(r.keep, s.Keep)
}

func (r *row) addLabelsTo(l *load) {
	for name, value := range r.Labels {
		l.add(name, value, r.Started.UnixMicro(), r.n, r.Namespace, r.Flow)
	}
}

type flowName struct{ namespace, flow string }

// group is the key of sidestep_counts.
type group struct {
	flowName
	minute              int64
	definition, version string
	status              history.Status
}

// count adds a run to the totals, or subtracts it if sign is -1.
func (t *tx) count(r *row, sign int64) {
	name := flowName{r.Namespace, r.Flow}
	t.counts[group{name, r.Started.Truncate(time.Minute).UnixMicro(), r.Definition, r.Version, r.Status}] += sign
	t.sizes[name] += sign * r.bytes
}

func (t *tx) writeTotals() error {
	counts, sizes, fewer := load{bulk: addCounts}, load{bulk: addSizes}, false
	for g, runs := range t.counts {
		if runs != 0 {
			counts.add(g.minute, g.namespace, g.flow, g.definition, g.version, string(g.status), runs)
			fewer = fewer || runs < 0
		}
	}
	for name, bytes := range t.sizes {
		sizes.add(name.namespace, name.flow, bytes)
	}
	clear(t.counts)
	clear(t.sizes)
	if err := t.send(counts, sizes); err != nil || !fewer {
		return err
	}
	return t.exec("DELETE FROM sidestep_counts WHERE runs = 0")
}

func (t *tx) addDefinition(d *history.Definition, now time.Time) error {
	return t.exec(`INSERT INTO sidestep_definitions (namespace, flow, definition, written, text) VALUES (?, ?, ?, ?, ?)
		ON CONFLICT (namespace, flow, definition) DO UPDATE SET written = excluded.written`,
		history.Fit(d.Namespace), history.Fit(d.Flow), history.Fit(d.Digest), now.UnixMicro(), history.Storable(d.Text))
}

func (t *tx) addGap(g *history.Gap) error {
	return t.exec(`INSERT INTO sidestep_gaps AS g (began, namespace, flow, ended, entries, reason) VALUES (?, ?, ?, ?, ?, ?)
		ON CONFLICT (began, namespace, flow) DO UPDATE SET ended = excluded.ended, entries = excluded.entries
		WHERE excluded.ended >= g.ended AND excluded.entries >= g.entries`,
		g.From.UnixMicro(), history.Fit(g.Namespace), history.Fit(g.Flow), g.Until.UnixMicro(), g.Entries, history.Fit(g.Reason))
}
