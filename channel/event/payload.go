package event

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strings"
)

// Payload is data that is not in memory: an Event has either Data or a Payload. It does not change,
// and may be opened by several readers at once.
type Payload interface {
	// Size returns the size of the data in bytes.
	Size() int64
	// Open streams the data. The reader returns io.EOF only if all data was intact. It must be closed, and
	// is unusable once ctx has ended. Errors, also while reading: ErrPayloadGone, ErrPayloadUnavailable.
	Open(ctx context.Context) (io.ReadCloser, error)
}

// PassingOn returns a copy of e, an answer without a body, with the Payload, content type and encoding of the event whose link it
// returned. The answer may name another content type, except the types that frameworks add to any response by default.
func (e *Event) PassingOn(linked *Event) *Event {
	c := e.withOwnRare()
	c.Data, c.Payload, c.rare.encoding = nil, linked.Payload, cmp.Or(linked.ContentEncoding(), e.ContentEncoding())
	media, _, _ := strings.Cut(e.DataContentType, ";")
	switch strings.ToLower(strings.TrimSpace(media)) {
	case "", "application/json", "application/octet-stream", "text/html", "text/plain":
		c.DataContentType = linked.DataContentType
	}
	return c
}

// Held is implemented by a Payload that may also be cached in memory.
type Held interface {
	// Hold returns all data, or nil if it is not in memory. Never modify the data, and do not use it after calling release.
	Hold() (data []byte, release func())
}

// Chunked may be implemented by the reader that Payload.Open returns. Its bytes are in memory, and
// can be written without a copy.
type Chunked interface {
	// Next returns at least one byte, and at most the given limit. The bytes are valid until the next call of any method. Next
	// returns the same errors as Read, but never both bytes and an error.
	Next(limit int) ([]byte, error)
}

// Incoming describes event data that is being received and is to be stored.
type Incoming struct {
	// Owner is the channel ("namespace/name") whose record will refer to the payload.
	Owner string
	// ContentType is the content type declared by the sender.
	ContentType string
	// Head is the data read so far, and Rest yields the remainder. Length is the announced length, or
	// negative. The caller may reuse Head once Store has returned.
	Head   []byte
	Rest   io.Reader
	Length int64
	// Same, if set, is a stored payload that the store can reuse if the new data turns out to be identical, as when a step echoes its
	// input.
	Same Payload
}

// PayloadStore stores event data that is too large for memory.
type PayloadStore interface {
	// Threshold returns the maximum size in bytes of data that is kept inline, in memory and in the log.
	Threshold() int
	// Limit returns the maximum size in bytes of data that the store accepts.
	Limit() int64
	// Store saves an event's data, and leaves nothing behind on failure. It returns read errors from in.Rest unchanged. Its own
	// errors are ErrPayloadTooLarge, ErrPayloadLength, ErrPayloadSlow, ErrPayloadFull and ErrPayloadUnavailable.
	Store(ctx context.Context, in Incoming) (Payload, error)
}

// Buffering is a PayloadStore that reports how much memory it needs.
type Buffering interface {
	// Memory returns the peak bytes of memory that the Store method needs for data of the given length. A negative length means
	// unknown.
	Memory(length int64) int64
}

// Payload errors that callers can act on. They are returned wrapped, so use errors.Is.
var (
	// ErrPayloadUnavailable: the store cannot be reached. Try again later.
	ErrPayloadUnavailable = errors.New("payload store unavailable")
	// ErrPayloadFull: the store is currently out of space. It wraps ErrPayloadUnavailable.
	ErrPayloadFull error = payloadFull{}
	// ErrPayloadGone: the payload was deleted, or differs from the stored data.
	ErrPayloadGone = errors.New("payload lost")
	// ErrPayloadTooLarge: the data exceeds Limit.
	ErrPayloadTooLarge = errors.New("payload too large")
	// ErrPayloadLength: the data is longer or shorter than announced.
	ErrPayloadLength = errors.New("payload has not the length that was announced")
	// ErrPayloadSlow: the upload took so long that the payload has expired, or is about to.
	ErrPayloadSlow = errors.New("payload took too long to come")
)

type payloadFull struct{}

func (payloadFull) Error() string { return "payload store full" }
func (payloadFull) Unwrap() error { return ErrPayloadUnavailable }
