package historydb

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/sidestep-dev/sidestep/internal/history"
)

const (
	// sweepRuns and sweepBytes limit how much one transaction deletes, so that writes can run in between.
	sweepRuns  = 500
	sweepBytes = 16 << 20
	// sweepFor limits the duration of one Sweep.
	sweepFor = 20 * time.Second
	// diskReserve is the space to leave free on SQLite's disk, which may also hold events. With less free space, the database's
	// size cap is lowered, but never below minFile.
	diskReserve = 512 << 20
	minFile     = 16 << 20
	// rememberFor is the minimum time that rows of sidestep_gaps and sidestep_forgotten are kept, unless their table is full.
	rememberFor = 30 * 24 * time.Hour
	// These keep the tables sidestep_gaps and sidestep_forgotten to a few percent of the database's size cap. Each may have
	// max(cap/bytesPerRemembered, minRemembered) rows.
	bytesPerRemembered = 8 << 10
	minRemembered      = 1000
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
		// An erased run must not reappear, so we normally ignore all entries that arrive for it later. But a dead letter can be redriven,
		// and history should show that new work. So if the run may be a dead letter, ignore only entries up to its last update.
		if r.Status == history.Dead || r.Status == history.Unknown {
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

// upTo returns the shortest prefix of rows that reaches the given size, and the prefix's size. If none does, it returns all rows.
func upTo(rows []*row, bytes int64) (_ []*row, sum int64) {
	for i, r := range rows {
		if sum += r.bytes; sum >= bytes {
			return rows[:i+1], sum
		}
	}
	return rows, sum
}

// Sweep deletes the runs that have expired or exceed the size cap, along with data that only they used. If there are very many,
// it leaves some for the next call.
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
			return t.tidy(now, max(minRemembered, db.maxBytes.Load()/bytesPerRemembered))
		})
		if err != nil {
			return err
		}
	}
	return db.finishErasing(ctx)
}

func (t *tx) tidy(now time.Time, maxRemembered int64) error {
	grace := history.DefinitionGrace.Microseconds()
	// Delete the flow definitions that no stored run needs. Dispatchers rewrite a definition at least once per grace period while they use
	// it. So a run cannot need a definition that was last written more than a grace period before the run started.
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
	if err := t.keepAtMost(maxRemembered, "sidestep_gaps", "began, namespace, flow", "began"); err != nil {
		return err
	}
	return t.keepAtMost(maxRemembered, "sidestep_forgotten", "run, namespace, flow", "expires")
}

// keepAtMost trims a table to limit rows, deleting the oldest rows of the namespaces that have the most.
func (t *tx) keepAtMost(limit int64, table, key, timeColumn string) error {
	var rows int64
	if err := t.one("SELECT count(*) FROM "+table, nil, &rows); err != nil || rows <= limit {
		return err
	}
	return t.exec("DELETE FROM "+table+" WHERE ("+key+") IN (SELECT "+key+" FROM "+table+
		" ORDER BY row_number() OVER (PARTITION BY namespace ORDER BY "+timeColumn+" DESC) DESC LIMIT ?)", rows-limit)
}
