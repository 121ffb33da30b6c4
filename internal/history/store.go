package history

import (
	"context"
	"errors"
	"time"
)

// Store is the database of runs. It is safe for concurrent use.
type Store interface {
	// Write stores a batch, and does not change it. After an error, write it again: nothing is counted twice. No
	// content makes it fail for ever. Batches of some hundred entries cost least.
	Write(ctx context.Context, b *Batch) error
	// List returns the runs that q chooses, the latest start first.
	List(ctx context.Context, q Query) ([]Summary, error)
	// Run returns one run with its data, or ErrNotFound.
	Run(ctx context.Context, key Key) (*Run, error)
	// RunPage is Run with one page of consecutive entries, after the first skip. Omitted counts the entries before and after it.
	RunPage(ctx context.Context, key Key, skip int) (*Run, error)
	// Count counts the runs that q chooses, whatever its Limit and After: by status, and as by says. The earliest come first.
	Count(ctx context.Context, q Query, by Grouping) ([]Count, error)
	// Forget erases a run, and ignores its entries from then on, but for those of a later redrive. It returns ErrNotFound or ErrUnfinished.
	Forget(ctx context.Context, key Key) error
	// Extent says how complete the history of the Namespaces and the Flow of q is.
	Extent(ctx context.Context, q Query) (Extent, error)
}

// Errors of a Store. Any other means that the database is away, slow, full or damaged.
var (
	ErrNotFound   = errors.New("history has no such run")
	ErrUnfinished = errors.New("the run has not ended")
	// ErrQuery is wrapped by errors that say what is wrong with a Query.
	ErrQuery = errors.New("invalid query")
	// ErrOff is wrapped by errors that say why there is no database.
	ErrOff = errors.New("history is off")
)

// Source returns the Store that has the runs of a namespace now; for "", that of all. If there is none, the error wraps
// ErrOff, and nothing is to be recorded. It is cheap, and never waits.
type Source func(namespace string) (Store, error)

// The default and the largest Query.Limit.
const (
	DefaultLimit = 100
	MaxLimit     = 10_000
)

// Query chooses runs. A field with its zero value chooses all.
type Query struct {
	Namespaces []string `json:"namespaces,omitempty"`
	Flow       string   `json:"flow,omitempty"`
	// ID and Source are the sender's. If no run has that ID, it may be a $workflow.id.
	ID       string   `json:"id,omitempty"`
	Source   string   `json:"source,omitempty"`
	Statuses []Status `json:"statuses,omitempty"`
	// Definition is a digest.
	Definition string `json:"definition,omitempty"`
	// The run has started at or after Since, and before Until.
	Since time.Time `json:"since,omitzero"`
	Until time.Time `json:"until,omitzero"`
	// Labels must all match.
	Labels map[string]string `json:"labels,omitempty"`
	// SlowerThan chooses runs that have ended more than this after their start.
	SlowerThan time.Duration `json:"slowerThanNs,omitempty"`

	Limit int `json:"limit,omitempty"`
	// After is the Cursor of the last run of the page before.
	After string `json:"after,omitempty"`
}

// Grouping says what is counted apart, beside each status.
type Grouping struct {
	// Every is the length of the periods, counted from 1970 in UTC, into which runs fall by their start. Whole minutes cost least.
	Every time.Duration `json:"everyNs,omitempty"`
	// Version counts each definition of each flow apart.
	Version bool `json:"version,omitempty"`
}

// Count is the number of runs in a group, which is never 0.
type Count struct {
	Status Status `json:"status"`
	Runs   int64  `json:"runs"`
	// From is the start of the period, with Grouping.Every.
	From time.Time `json:"from,omitzero"`
	// These are set with Grouping.Version.
	Namespace  string `json:"namespace,omitempty"`
	Flow       string `json:"flow,omitempty"`
	Definition string `json:"definition,omitempty"`
	Version    string `json:"version,omitempty"`
}

// Extent is how far back history reaches, and what it lacks.
type Extent struct {
	// Oldest is the start of the oldest run; zero if there is none.
	Oldest time.Time `json:"oldest,omitzero"`
	// Trimmed is the latest start of a run that the cap has deleted before its time; zero if there is none.
	Trimmed time.Time `json:"trimmed,omitzero"`
	// Gaps are the latest hundred, the latest first.
	Gaps []Gap `json:"gaps,omitempty"`
	// Damaged: a damaged file was set aside and is still there, out of the reach of Forget.
	Damaged bool `json:"damaged,omitempty"`
	// ErasedInFiles: SQLite's files still have the bytes of a forgotten run, because a reader has been using them.
	ErasedInFiles bool `json:"erasedInFiles,omitempty"`
	// Bytes is the size of the whole history, and MaxBytes its cap.
	Bytes    int64 `json:"bytes"`
	MaxBytes int64 `json:"maxBytes"`
}
