package claimcheck

import (
	"context"
	"errors"
	"io"
	"iter"
	"time"
)

// The errors of a Store and of the code built on it. They are wrapped: use errors.Is.
var (
	// ErrNotFound means that the object does not exist. Callers treat this as final, so a store that is not sure must return
	// ErrUnavailable instead.
	ErrNotFound = errors.New("payload not found")
	// ErrUnavailable means that the store is unreachable or refuses the request. Try again later.
	ErrUnavailable = errors.New("payload store unavailable")
	// ErrFull means that the store is out of space. Try again when space is available.
	ErrFull = errors.New("payload store full")
	// ErrTooLarge means that the payload exceeds its size limit.
	ErrTooLarge = errors.New("payload too large")
	// ErrCorrupt means that the stored data differs from the data that was put.
	ErrCorrupt = errors.New("stored payload corrupted")
	// ErrName means that an object name is invalid. See ValidName.
	ErrName = errors.New("invalid object name")
)

// Object describes one object of a store.
type Object struct {
	Name     string
	Size     int64
	Modified time.Time
	// Partial is true for the leftovers of an interrupted Put. They cannot be opened, but can be deleted by Name.
	Partial bool
}

// Chunked is a reader that exposes its own buffer, which saves the caller a copy. The reader passed to Store.Put and the reader
// that Checkroom.Open returns may implement it.
type Chunked interface {
	// Next returns between 1 and maxBytes bytes, which are valid until the next call of any method. It returns the same errors as
	// Read, but never both bytes and an error.
	Next(maxBytes int) ([]byte, error)
}

// Buffering is a Store whose Put buffers data. It reports how much, so that callers can budget their memory.
type Buffering interface {
	// PutMemory returns the peak memory of one Put of length bytes, not counting buffers shared with other Puts. A negative length means
	// that the size is unknown.
	PutMemory(length int64) int64
}

// Store keeps objects under names. An object is never changed, only replaced as a whole. A read or a list sees every Put
// and Delete that had returned when it began, in any process.
//
// All methods may be called by many goroutines at once. They use memory that does not grow with the
// size of an object. They do not retry for long: the caller knows how long the event can wait.
//
// A store's own errors wrap ErrNotFound, ErrUnavailable or ErrFull, and the cause. Errors from the caller's reader or context are
// returned unchanged.
type Store interface {
	// Put stores the content of r. The object becomes visible only when it is complete. If r fails or ctx ends, nothing is left
	// behind. An existing object is replaced atomically: it is never missing, though a reader of the old bytes may get
	// ErrUnavailable. If the store's final response is lost, the complete object may exist despite an error.
	//
	// Put checks ctx only between reads, so it cannot interrupt a blocked read from r.
	Put(ctx context.Context, name string, r io.Reader) error

	// Open reads length bytes starting at offset, or up to the end if length is negative. A range that extends past the end is
	// truncated. Open itself returns ErrNotFound; other errors may also occur while reading. The reader must be closed, and
	// cannot be used after ctx ends.
	Open(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error)

	// Delete removes an object. A missing object is not an error.
	Delete(ctx context.Context, name string) error

	// List yields, in any order, the objects whose names begin with prefix. Objects that are put or deleted during the listing may or may
	// not appear. The sequence ends after an error.
	//
	// List also yields the data that an interrupted Put left behind. If the store does not know which name that Put was writing, it lists
	// the data only when prefix is empty.
	List(ctx context.Context, prefix string) iter.Seq2[Object, error]

	// Close closes the store and stops its goroutines.
	Close() error
}
