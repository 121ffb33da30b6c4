package historydb

import (
	"path/filepath"
	"time"
)

// flowSizes is a subquery for the bytes that each flow's runs and definitions use. It adds 200 bytes for each definition's key. We keep no
// running total for definitions, because older releases would not update it. Measuring is cheap: octet_length does not read the text.
const flowSizes = `(SELECT namespace, flow, bytes FROM sidestep_flows
	UNION ALL SELECT namespace, flow, octet_length(text) + 200 FROM sidestep_definitions) AS sizes`

// graceAtCap is how long unused flow definitions are kept while the database is over its size cap, in place of history.DefinitionGrace. It
// is long enough, because a definition in use is rewritten every minute.
const graceAtCap = 10 * time.Minute

// trim deletes runs and their definitions while history exceeds its cap. It stops after freeing about the given number of bytes.
// It deletes the oldest runs of the largest flow in the largest namespace, so that a busy flow does not evict the history of a
// quiet one.
func (db *DB) trim(t *tx, budget int64) (more bool, err error) {
	for budget > 0 {
		if err := t.writeTotals(); err != nil {
			return false, err
		}
		size, limit, err := db.size(&t.reader)
		if err != nil || size <= limit {
			return false, err
		}
		var largest flowName
		var bytes int64
		err = t.one(`SELECT namespace, flow, CAST(sum(bytes) AS BIGINT) FROM `+flowSizes+` GROUP BY namespace, flow
			ORDER BY sum(sum(bytes)) OVER (PARTITION BY namespace) DESC, sum(bytes) DESC LIMIT 1`, nil, &largest.namespace, &largest.flow, &bytes)
		if err != nil || bytes <= 0 {
			return false, err
		}
		freed, err := t.trimRuns(largest, min(limit/64, sweepBytes))
		if err != nil {
			return false, err
		}
		err = t.exec(`DELETE FROM sidestep_definitions AS d WHERE namespace = ? AND flow = ? AND NOT EXISTS (SELECT 1 FROM `+t.runsBy("flow")+`
			WHERE r.namespace = d.namespace AND r.flow = d.flow AND r.started < d.written + ?)`, largest.namespace, largest.flow, graceAtCap.Microseconds())
		if err != nil {
			return false, err
		}
		if freed == 0 { // The flow had no runs, so count the size of its definitions as freed.
			freed = bytes
		}
		budget -= freed
	}
	return true, nil
}

// trimRuns deletes a flow's oldest runs, freeing roughly the given number of bytes.
func (t *tx) trimRuns(f flowName, bytes int64) (freed int64, _ error) {
	oldest, err := t.runs(selectRuns+t.runsBy("flow")+" WHERE namespace = ? AND flow = ? ORDER BY started LIMIT ?", f.namespace, f.flow, sweepRuns)
	if err != nil {
		return 0, err
	}
	if len(oldest) == 0 { // The flow has no runs, perhaps after a manual delete, so reset its recorded size.
		return 0, t.exec("UPDATE sidestep_flows SET bytes = 0 WHERE namespace = ? AND flow = ?", f.namespace, f.flow)
	}
	oldest, freed = upTo(oldest, bytes)
	if err := t.remove(oldest); err != nil {
		return 0, err
	}
	last := oldest[len(oldest)-1].Started.UnixMicro()
	return freed, t.exec("UPDATE sidestep_flows SET trimmed = ? WHERE namespace = ? AND flow = ? AND coalesce(trimmed, 0) < ?", last, f.namespace, f.flow, last)
}

// size returns the bytes in use and the effective size cap.
func (db *DB) size(r *reader) (size, limit int64, err error) {
	limit = db.maxBytes.Load()
	if db.file == "" { // PostgreSQL's files do not shrink after deletes, so use our own accounting
		err = r.one("SELECT CAST(coalesce(sum(bytes), 0) AS BIGINT) FROM "+flowSizes, nil, &size)
		return size, limit, err
	}
	var file int64
	err = r.one(`SELECT page_count * page_size, (page_count - freelist_count) * page_size
		FROM pragma_page_count, pragma_freelist_count, pragma_page_size`, nil, &file, &size)
	if _, free, err := db.space(filepath.Dir(db.file)); err == nil && free < diskReserve {
		limit = min(limit, max(minFile, file-file/16)) // The disk is nearly full: lower the cap, so that the file stops growing.
	}
	return size, limit, err
}
