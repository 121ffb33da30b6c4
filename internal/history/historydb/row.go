package historydb

import (
	"cmp"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/history"
)

const (
	// defaultKeep is the retention of a run if none of its entries sets Keep.
	defaultKeep = 7 * 24 * time.Hour
	// longestSilence is added to the retention of an unfinished run. Such a run must still expire, as its final entry may have
	// been lost.
	longestSilence = 366 * 24 * time.Hour
)

// Approximate bytes that a row and its indexes take in PostgreSQL, excluding text columns.
const (
	runOverhead        = 700
	activationOverhead = 200
	labelOverhead      = 150
)

const (
	readColumns = "n, namespace, flow, run, id, workflow_id, source, type, kind, definition, version, status, started, took, updated, " +
		"calls, retries, error, labels, progress, stints, bytes, keep"
	runColumns = readColumns + ", expires, pace, workflow_hash"
)

var selectRuns = "SELECT r." + strings.ReplaceAll(readColumns, ", ", ", r.") + " FROM "

// paces are the bounds of the buckets by which runs' durations are indexed. They are round numbers, as in users' queries. An index of exact
// durations would cost a page write per run, and would not be ordered by start time. Never change this list: rows store positions in it.
var paces = []time.Duration{
	20 * time.Millisecond, 50 * time.Millisecond, 100 * time.Millisecond, 200 * time.Millisecond, 300 * time.Millisecond, 500 * time.Millisecond,
	time.Second, 2 * time.Second, 3 * time.Second, 5 * time.Second, 10 * time.Second, 20 * time.Second, 30 * time.Second,
	time.Minute, 2 * time.Minute, 5 * time.Minute, 10 * time.Minute, 30 * time.Minute, time.Hour, 6 * time.Hour, 24 * time.Hour,
}

func paceOf(took time.Duration) int {
	pace, _ := slices.BinarySearch(paces, took)
	return pace
}

// hashOf returns the indexed hash of a $workflow.id. It is small enough for SQLite to store in three bytes.
func hashOf(id string) int64 { return int64(crc32.ChecksumIEEE([]byte(id)) >> 9) }

// row is a row of sidestep_runs.
type row struct {
	history.Summary
	workflowID            sql.NullString
	n, activations, bytes int64
	keep                  time.Duration
}

// addTo appends the row's values to l, in the order of runColumns.
func (r *row) addTo(l *load) {
	var took, pace, hash, failure, labels any
	expires := r.Updated.Add(cmp.Or(r.keep, defaultKeep))
	if r.Status == history.Unfinished {
		expires = expires.Add(longestSilence)
	} else {
		micros := r.Ended.UnixMicro() - r.Started.UnixMicro()
		if p := paceOf(time.Duration(micros) * time.Microsecond); p > 0 {
			pace = int64(p)
		}
		took = micros
	}
	if r.workflowID.Valid {
		hash = hashOf(r.workflowID.String)
	}
	if r.Error != nil {
		failure = withoutNUL(toJSON(r.Error))
	}
	if len(r.Labels) > 0 {
		labels = toJSON(r.Labels)
	}
	l.add(r.n, r.Namespace, r.Flow, r.Run, r.ID, r.workflowID, r.Source, r.Type, r.Kind, r.Definition, r.Version,
		string(r.Status), r.Started.UnixMicro(), took, r.Updated.UnixMicro(), int64(r.Calls), int64(r.Retries), failure, labels,
		r.progress(), r.activations, r.bytes, r.keep.Microseconds(), expires.UnixMicro(), pace, hash)
}

// progress encodes r.Progress for the database, normally as JSON. For a completed run with one branch it stores only the branch's Seq,
// because the other fields can be rebuilt from other columns.
func (r *row) progress() string {
	if b := r.Progress.Branches[""]; len(r.Progress.Branches) == 1 && r.Progress.Labelled == nil && b == r.completedWith(b.Seq) {
		return strconv.FormatInt(b.Seq, 10)
	}
	return toJSON(&r.Progress)
}

func (r *row) completedWith(seq int64) history.Standing {
	return history.Standing{Seq: seq, At: r.Ended.UnixMicro(), Status: history.Completed}
}

func scanRow(rows *sql.Rows) (*row, error) {
	r := new(row)
	var started, updated, keep int64
	var took sql.NullInt64
	var failure, labels, progress []byte
	err := rows.Scan(&r.n, &r.Namespace, &r.Flow, &r.Run, &r.ID, &r.workflowID, &r.Source, &r.Type, &r.Kind, &r.Definition, &r.Version,
		(*string)(&r.Status), &started, &took, &updated, &r.Calls, &r.Retries, &failure, &labels, &progress, &r.activations, &r.bytes, &keep)
	r.Started, r.Updated, r.keep = timeOf(started), timeOf(updated), time.Duration(keep)*time.Microsecond
	if took.Valid {
		r.Ended = timeOf(started + took.Int64)
	}
	if seq, err := strconv.ParseInt(string(progress), 10, 64); err == nil {
		r.Progress.Branches, progress = map[string]history.Standing{"": r.completedWith(seq)}, nil
	}
	// Treat damaged JSON like NULL and leave the field empty. An error here would stop every sweep at this row.
	_ = errors.Join(fromJSON(failure, &r.Error), fromJSON(labels, &r.Labels), fromJSON(progress, &r.Progress))
	return r, err
}

// runs returns the rows of a query that begins with selectRuns.
func (r *reader) runs(query string, args ...any) (all []*row, err error) {
	err = r.each(query, args, func(rows *sql.Rows) error {
		one, err := scanRow(rows)
		all = append(all, one)
		return err
	})
	return all, err
}

func (r *reader) find(key history.Key) (*row, error) {
	key = fitKey(key)
	found, err := r.runs(selectRuns+r.runsBy("run")+" WHERE run = ? AND "+unindexed("namespace")+" = ? AND flow = ?",
		key.Run, key.Namespace, key.Flow)
	if err != nil || len(found) == 0 {
		return nil, cmp.Or(err, history.ErrNotFound)
	}
	return found[0], nil
}

func (r *row) cursor() string { return fmt.Sprintf("%d_%d", r.Started.UnixMicro(), r.n) }

func timeOf(micros int64) time.Time { return time.UnixMicro(micros).UTC() }

// toJSON encodes v. It returns "null" if v cannot be encoded, as with a time after the year 9999.
func toJSON(v any) string {
	b, err := json.Marshal(v)
	if err != nil {
		return "null"
	}
	return string(b)
}

// withoutNUL replaces each NUL in a JSON text. PostgreSQL's JSON operators fail a whole query if one row has a NUL.
func withoutNUL(text string) string {
	if !strings.Contains(text, `\u0000`) {
		return text
	}
	return strings.NewReplacer(`\\`, `\\`, `\u0000`, "?").Replace(text)
}

func fromJSON(text []byte, v any) error {
	if text == nil {
		return nil
	}
	return json.Unmarshal(text, v)
}

func fitKey(k history.Key) history.Key {
	return history.Key{Namespace: history.Fit(k.Namespace), Flow: history.Fit(k.Flow), Run: history.Fit(k.Run)}
}

// fitEntry applies fit to every string of e that is stored in a column.
func fitEntry(e history.Entry) history.Entry {
	e.Key = fitKey(e.Key)
	for _, s := range [...]*string{&e.Activation, &e.ID, &e.WorkflowID, &e.Source, &e.Type, &e.Kind, &e.Definition, &e.Version, (*string)(&e.Status)} {
		*s = history.Fit(*s)
	}
	if labels := e.Labels; len(labels) > 0 {
		e.Labels = make(map[string]string, len(labels))
		for name, value := range labels {
			e.Labels[history.Fit(name)] = history.Fit(value)
		}
	}
	return e
}
