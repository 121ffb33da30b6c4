package history

import (
	"context"
	"errors"
	"time"
)

// Store is the database of runs. It is safe for concurrent use.
type Store interface {
	// Write stores b, and does not modify it. Callers should retry after any error: Write is idempotent, and never rejects a
	// batch for its content. Batches of a few hundred entries are the most efficient.
	Write(ctx context.Context, b *Batch) error
	// List returns the runs that q chooses, the latest start first.
	List(ctx context.Context, q Query) ([]Summary, error)
	// Run returns one run with its data, or ErrNotFound.
	Run(ctx context.Context, key Key) (*Run, error)
	// RunPage is like Run, but returns one page of consecutive entries, starting at the given offset. Run.Omitted counts all
	// other entries.
	RunPage(ctx context.Context, key Key, skip int) (*Run, error)
	// Count counts the runs matching q, grouped by status and by the Grouping, earliest first. It ignores q.Limit and q.After.
	Count(ctx context.Context, q Query, by Grouping) ([]Count, error)
	// Forget erases a run. Entries that arrive for the run later are ignored, unless it has been redriven since. Forget may
	// return ErrNotFound or ErrUnfinished.
	Forget(ctx context.Context, key Key) error
	// Extent reports how complete the history is for q.Namespaces and q.Flow.
	Extent(ctx context.Context, q Query) (Extent, error)
}

// Errors returned by a Store. Any other error means that the database is unavailable, slow, full or damaged.
var (
	ErrNotFound   = errors.New("history has no such run")
	ErrUnfinished = errors.New("the run has not ended")
	// ErrQuery is wrapped by errors that say what is wrong with a Query.
	ErrQuery = errors.New("invalid query")
	// ErrOff is wrapped by errors that say why there is no database.
	ErrOff = errors.New("history is off")
)

// Source returns the current Store for a namespace; "" stands for all namespaces. If there is no Store, the error wraps ErrOff
// and nothing should be recorded. A Source is cheap and never blocks.
type Source func(namespace string) (Store, error)

// The default and the largest Query.Limit.
const (
	DefaultLimit = 100
	MaxLimit     = 10_000
)

// Query selects runs. A field with its zero value matches every run.
type Query struct {
	Namespaces []string `json:"namespaces,omitempty"`
	Flow       string   `json:"flow,omitempty"`
	// ID and Source match the sender's event. If no run has that ID, it is tried as a $workflow.id.
	ID       string   `json:"id,omitempty"`
	Source   string   `json:"source,omitempty"`
	Statuses []Status `json:"statuses,omitempty"`
	// Definition is the digest of a flow definition; see Entry.Definition.
	Definition string `json:"definition,omitempty"`
	// Since (inclusive) and Until (exclusive) bound the run's start time.
	Since time.Time `json:"since,omitzero"`
	Until time.Time `json:"until,omitzero"`
	// EndedSince (inclusive) and EndedUntil (exclusive) bound the run's end time. Setting either excludes unfinished runs.
	EndedSince time.Time `json:"endedSince,omitzero"`
	EndedUntil time.Time `json:"endedUntil,omitzero"`
	// Labels selects runs that have all these labels. If no run has a value such as "19.90", the query looks for "19.9" instead.
	Labels map[string]string `json:"labels,omitempty"`
	// SlowerThan selects finished runs that took longer than this.
	SlowerThan time.Duration `json:"slowerThanNs,omitempty"`

	Limit int `json:"limit,omitempty"`
	// After is the Cursor of the last run of the page before.
	After string `json:"after,omitempty"`
}

// Grouping selects how counts are grouped in addition to status.
type Grouping struct {
	// Every groups runs by start time into periods of this length, aligned to the Unix epoch. Whole minutes are the cheapest.
	Every time.Duration `json:"everyNs,omitempty"`
	// Version groups runs by flow and definition.
	Version bool `json:"version,omitempty"`
}

// Count is the number of runs in a group, which is never 0.
type Count struct {
	Status Status `json:"status"`
	Runs   int64  `json:"runs"`
	// From is the start of the period. It is set only if Grouping.Every is.
	From time.Time `json:"from,omitzero"`
	// These are set with Grouping.Version.
	Namespace  string `json:"namespace,omitempty"`
	Flow       string `json:"flow,omitempty"`
	Definition string `json:"definition,omitempty"`
	Version    string `json:"version,omitempty"`
}

// Extent describes how far back history reaches, and its gaps.
type Extent struct {
	// Oldest is the start of the oldest run; zero if there is none.
	Oldest time.Time `json:"oldest,omitzero"`
	// Trimmed is the start of the newest run that was deleted early to meet the size cap, or zero if there is none.
	Trimmed time.Time `json:"trimmed,omitzero"`
	// Gaps lists the latest 100 gaps, newest first.
	Gaps []Gap `json:"gaps,omitempty"`
	// Damaged is set while a damaged database file remains on disk. Forget cannot erase runs from that file.
	Damaged bool `json:"damaged,omitempty"`
	// ErasedInFiles is set while the bytes of an erased run remain in SQLite's files, because a reader blocks the WAL checkpoint.
	ErasedInFiles bool `json:"erasedInFiles,omitempty"`
	// Bytes is the size of the whole history, and MaxBytes its cap.
	Bytes    int64 `json:"bytes"`
	MaxBytes int64 `json:"maxBytes"`
}
