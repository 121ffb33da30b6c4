package historydb

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/sidestep-dev/sidestep/internal/history"
)

const (
	// sweepRuns and sweepBytes bound what is deleted in one turn, so that writes get theirs in between.
	sweepRuns  = 500
	sweepBytes = 16 << 20
	// sweepFor bounds one Sweep.
	sweepFor = 20 * time.Second
	// diskReserve is left free on the disk of a file, which may also hold events. A file may always have leastFile.
	diskReserve = 512 << 20
	leastFile   = 16 << 20
	// rememberFor is how long gaps, and the keys of forgotten runs, are kept at least, unless they are too many.
	rememberFor = 30 * 24 * time.Hour
	// There may be one of each for every bytesPerRemembered of the cap, which takes a few percent of it, and always leastRemembered.
	bytesPerRemembered = 8 << 10
	leastRemembered    = 1000
)

// Forget implements history.Store.
func (db *DB) Forget(ctx context.Context, key history.Key) error {
	var refusal error
	err := db.update(ctx, func(t *tx) error {
		r, err := t.find(key)
		switch {
		case errors.Is(err, history.ErrNotFound):
			refusal = err
			return nil
		case err != nil:
			return err
		case r.Status == history.Unfinished:
			refusal = history.ErrUnfinished
			return nil
		}
		if err := t.remove([]*row{r}); err != nil {
			return err
		}
		through := int64(math.MaxInt64)
		if r.Status == history.Dead || r.Status == history.Unknown { // it may be redriven
			through = r.Updated.UnixMicro()
		}
		return t.exec(`INSERT INTO sidestep_forgotten (run, namespace, flow, through, expires) VALUES (?, ?, ?, ?, ?)
			ON CONFLICT (run, namespace, flow) DO UPDATE SET through = excluded.through, expires = excluded.expires`,
			r.Run, r.Namespace, r.Flow, through, db.now().Add(rememberFor).UnixMicro())
	})
	if err != nil || refusal != nil || db.file == "" {
		return errors.Join(err, refusal)
	}
	return db.eraseFromFiles(ctx)
}

func (t *tx) remove(rows []*row) error {
	labels := load{bulk: deleteLabels}
	numbers := make([]any, len(rows))
	for i, r := range rows {
		numbers[i] = r.n
		r.addLabelsTo(&labels)
		t.count(r, -1)
	}
	from := func(table string) load {
		return load{bulk{"DELETE FROM " + table + " WHERE n IN (", "?", ",", ")"}, numbers}
	}
	return t.send(labels, from("sidestep_stints"), from("sidestep_runs"))
}

// upTo returns the first rows that together have so many bytes, or all, and their bytes.
func upTo(rows []*row, bytes int64) (_ []*row, sum int64) {
	for i, r := range rows {
		if sum += r.bytes; sum >= bytes {
			return rows[:i+1], sum
		}
	}
	return rows, sum
}

// Sweep deletes the runs that have expired or exceed the cap, and what only they have needed. If there are very many, it
// leaves some for the next time.
func (db *DB) Sweep(ctx context.Context) error {
	now := db.now()
	for more := !db.Unused(); more && db.now().Sub(now) < sweepFor; {
		err := db.update(ctx, func(t *tx) error {
			expired, err := t.runs(selectRuns+t.runsBy("expires")+" WHERE expires <= ? ORDER BY expires LIMIT ?", now.UnixMicro(), sweepRuns)
			if err != nil {
				return err
			}
			if expired, _ = upTo(expired, sweepBytes); len(expired) > 0 {
				return t.remove(expired)
			}
			if more, err = db.trim(t, sweepBytes); more || err != nil {
				return err
			}
			return t.tidy(now, max(leastRemembered, db.maxBytes.Load()/bytesPerRemembered))
		})
		if err != nil {
			return err
		}
	}
	return db.finishErasing(ctx)
}

func (t *tx) tidy(now time.Time, mostRemembered int64) error {
	grace := history.DefinitionGrace.Microseconds()
	// A run that has started after a definition's grace cannot follow it: the definition would have been written again.
	err := t.exec(`DELETE FROM sidestep_definitions AS d WHERE written < ? AND NOT EXISTS (SELECT 1 FROM `+t.runsBy("flow")+`
		WHERE r.namespace = d.namespace AND r.flow = d.flow AND r.started < d.written + ?)`, now.UnixMicro()-grace, grace)
	if err != nil {
		return err
	}
	old := now.Add(-rememberFor).UnixMicro()
	if err := t.exec("DELETE FROM sidestep_gaps WHERE ended < ? AND ended <= coalesce((SELECT min(started) FROM sidestep_runs), ended)", old); err != nil {
		return err
	}
	if err := t.exec("DELETE FROM sidestep_flows WHERE bytes = 0 AND coalesce(trimmed, 0) < ?", old); err != nil {
		return err
	}
	if err := t.exec("DELETE FROM sidestep_forgotten WHERE expires < ?", now.UnixMicro()); err != nil {
		return err
	}
	if err := t.keepAtMost(mostRemembered, "sidestep_gaps", "began, namespace, flow", "began"); err != nil {
		return err
	}
	return t.keepAtMost(mostRemembered, "sidestep_forgotten", "run, namespace, flow", "expires")
}

// keepAtMost deletes the oldest rows of the namespaces that have the most in a table.
func (t *tx) keepAtMost(most int64, table, key, timeColumn string) error {
	var rows int64
	if err := t.one("SELECT count(*) FROM "+table, nil, &rows); err != nil || rows <= most {
		return err
	}
	return t.exec("DELETE FROM "+table+" WHERE ("+key+") IN (SELECT "+key+" FROM "+table+
		" ORDER BY row_number() OVER (PARTITION BY namespace ORDER BY "+timeColumn+" DESC) DESC LIMIT ?)", rows-most)
}
