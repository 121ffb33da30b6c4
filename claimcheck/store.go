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
	// ErrNotFound: there is no such object, or it is no longer there. Callers make final answers of it, so a
	// store that cannot be sure says ErrUnavailable.
	ErrNotFound = errors.New("payload not found")
	// ErrUnavailable: the store cannot be reached, or refuses. Try again later.
	ErrUnavailable = errors.New("payload store unavailable")
	// ErrFull: the store has no room. Try again when it has been given some.
	ErrFull = errors.New("payload store full")
	// ErrTooLarge: the payload is larger than its limit.
	ErrTooLarge = errors.New("payload too large")
	// ErrCorrupt: the stored data differs from the data that was put.
	ErrCorrupt = errors.New("stored payload corrupted")
	// ErrName: not a name for an object, see ValidName.
	ErrName = errors.New("invalid object name")
)

// Object describes one object of a store.
type Object struct {
	Name     string
	Size     int64
	Modified time.Time
	// Partial marks the leftovers of a killed Put. They cannot be opened, but Delete takes their name.
	Partial bool
}

// Chunked is a reader whose bytes are in memory, so they can be written without a copy. The reader
// passed to Store.Put and the reader that Checkroom.Open returns may implement it.
type Chunked interface {
	// Next returns the next 1 to most bytes. They are valid until the next call of any method. It
	// returns the same errors as Read, and no bytes with an error.
	Next(most int) ([]byte, error)
}

// Buffering is a Store whose Put needs enough memory to count against a budget.
type Buffering interface {
	// PutMemory returns the most memory that a Put of length bytes needs for itself, without shared
	// buffers. length is negative if it is not known.
	PutMemory(length int64) int64
}

// Store keeps objects under names. An object is never changed, only replaced as a whole. A read or a list sees every Put
// and Delete that had returned when it began, in any process.
//
// All methods may be called by many goroutines at once. They use memory that does not grow with the
// size of an object. They do not retry for long: the caller knows how long the event can wait.
//
// Errors of the store itself are ErrNotFound, ErrUnavailable or ErrFull, with
// the cause wrapped; errors of a reader that was handed in, and of a context that
// ended, are handed back as they are.
type Store interface {
	// Put stores the content of r. The object is there, whole, when Put returns nil, and not before; if r
	// fails, or ctx ends, nothing is left of it. An existing object of that name is replaced atomically:
	// it is never missing meanwhile, though a reader of the old bytes may get ErrUnavailable. If the store's last answer is
	// lost, the whole object may be there after an error.
	//
	// Put looks at ctx between two reads: a read from r must end by itself.
	Put(ctx context.Context, name string, r io.Reader) error

	// Open reads length bytes from offset on, or all from there if length is negative. A range beyond
	// the end of the object is cut short. ErrNotFound comes from Open; other faults may come while
	// reading. The reader must be closed, and is of no use when ctx has ended.
	Open(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error)

	// Delete removes an object. A missing one is no error.
	Delete(ctx context.Context, name string) error

	// List yields the objects whose names begin with prefix, in no order, and the leftovers of interrupted
	// Puts of such names. (If a store's leftovers have no name, it lists them only for an empty prefix.)
	// Objects put or deleted meanwhile may be in it or not. After an error nothing more is yielded.
	List(ctx context.Context, prefix string) iter.Seq2[Object, error]

	// Close ends the use of the store, and the goroutines that served it.
	Close() error
}
