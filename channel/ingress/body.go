package ingress

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/base/disk"
)

// overhead estimates the memory that a request needs in addition to its body, for the header, the event and the record.
const overhead = 4 << 10

// Sizes of the buffers that bodies are read into.
const (
	firstBuffer = 2 << 10
	keepBuffer  = 64 << 10 // larger buffers are not reused
)

var bodies = sync.Pool{New: func() any { return &body{bytes: make([]byte, 0, firstBuffer)} }}

// body is the part of a request's body that is in memory, and is charged to the budget. Its bytes
// may be used until free is called.
type body struct {
	bytes       []byte
	upload      budget.Upload // the body's charge against the memory budget
	x           *exchange
	from        paced
	maxInMemory int  // in bytes
	stream      bool // a body over maxInMemory is streamed to the payload store
	more        bool // more of the body is still unread

	forStoring int64  // bytes charged for the payload store's buffers, which the events of a batch use in turn
	endStoring func() // called by free(); nil unless the payload is stored in the background
}

func (b *body) free() {
	if b.endStoring != nil {
		b.endStoring()
	}
	b.upload.End()
	if cap(b.bytes) <= keepBuffer {
		*b = body{bytes: b.bytes[:0]}
		bodies.Put(b)
	}
}

// GiveWay implements budget.Holder. It interrupts the read in progress.
func (b *body) GiveWay() { b.x.request.ReadUntil(longAgo) }

var longAgo = time.Unix(1, 0)

// begin makes the request's first reservation, of n bytes, in the memory budget. It waits if the budget is used up.
func (b *body) begin(n int64) error {
	x := b.x
	b.upload.Holder, b.upload.Patience = b, cmp.Or(x.BodyYield, DefaultBodyYield)
	if b.upload.Begin(x.Budget, x.channel.Namespace, x.start, n) {
		return nil
	}
	return b.wait(n)
}

// charge reserves n more bytes in the memory budget. It waits if the budget is used up.
func (b *body) charge(n int64) error {
	if b.upload.Take(n) {
		return nil
	}
	return b.wait(n)
}

func (b *body) wait(n int64) error {
	ctx, cancel := context.WithTimeout(b.x.request.Context(), cmp.Or(b.x.BudgetWait, DefaultBudgetWait))
	defer cancel()
	if b.upload.WaitForRoom(ctx, n) == nil {
		return nil
	}
	return refusal{
		status:     http.StatusServiceUnavailable,
		text:       fmt.Sprintf("busy: no memory for %d more bytes; send the event again", n),
		retryAfter: retryAfter,
	}
}

// read reads the body, up to the in-memory limit. The budget is charged before memory is allocated: once if the client has
// declared the length, and otherwise each time the buffer doubles.
func (x *exchange) read() (whole *body, _ error) {
	length := x.request.Length()
	memory, limit := x.limits()
	if length > limit {
		return nil, tooLarge(x.bodyName(), length, limit)
	}
	b, _ := bodies.Get().(*body)
	b.x, b.maxInMemory, b.stream = x, memory, limit > int64(memory)
	b.pace()
	b.more = length > int64(b.maxInMemory)
	if b.more {
		length = 0 // allocate nothing for a large body, which is streamed to the payload store later
	}
	defer func() {
		if whole == nil { // free the body only after an error or a panic
			b.free()
		}
	}()
	if err := b.begin(max(length, firstBuffer) + overhead); err != nil {
		return nil, err
	}
	// Allocate one extra byte, so that EOF is detected without growing the buffer.
	if need := int(max(length, 0)) + 1; cap(b.bytes) < need {
		b.bytes = make([]byte, 0, need)
	}
	if !b.more {
		if err := b.fill(); err != nil {
			x.unread = true
			return nil, err
		}
	}
	x.bytes, x.unread = len(b.bytes), b.more
	return b, nil
}

// fill reads to the end of the body, or to one byte past maxInMemory.
func (b *body) fill() error {
	for {
		if len(b.bytes) == cap(b.bytes) {
			if err := b.charge(int64(cap(b.bytes))); err != nil {
				return err
			}
			grown := make([]byte, len(b.bytes), 2*cap(b.bytes))
			copy(grown, b.bytes)
			b.bytes = grown
		}
		// One byte past the limit is enough to detect an oversized body. Do not ask for more: on a chunked body, net/http waits until it
		// can fill the whole slice.
		n, err := b.from.Read(b.bytes[len(b.bytes):min(cap(b.bytes), b.maxInMemory+1)])
		b.bytes = b.bytes[:len(b.bytes)+n]
		if len(b.bytes) > b.maxInMemory {
			if b.stream {
				b.more = true
				return nil
			}
			return refusal{
				status: http.StatusRequestEntityTooLarge,
				text:   fmt.Sprintf("%s is larger than %d bytes, the most that is accepted", b.x.bodyName(), b.maxInMemory),
			}
		}
		switch {
		case errors.Is(err, io.EOF):
			// fasthttp also returns EOF when the connection closes early, so check the length.
			if want := b.x.request.Length(); want >= 0 && int64(len(b.bytes)) != want {
				return brokenOff(int64(len(b.bytes)), want)
			}
			return nil
		case err != nil:
			return unreadable(err)
		}
	}
}

// errGaveWay means that a stalled upload was evicted because other requests were waiting for its memory.
var errGaveWay = errors.New("gave way")

// unreadable returns the answer to a client whose body could not be read.
func unreadable(err error) refusal {
	if errors.Is(err, errGaveWay) {
		return refusal{
			status: http.StatusServiceUnavailable, retryAfter: retryAfter, cut: true,
			text: "busy: no more of the body came while others waited for its memory; send the event again",
		}
	}
	var timeout interface{ Timeout() bool }
	if errors.As(err, &timeout) && timeout.Timeout() {
		return refusal{status: http.StatusRequestTimeout, cut: true, text: "the body came too slowly, or no more of it came"}
	}
	return refusal{status: http.StatusBadRequest, text: "the body broke off: " + err.Error()}
}

func brokenOff(got, want int64) refusal {
	return refusal{
		status: http.StatusBadRequest,
		text:   fmt.Sprintf("the body broke off after %d of %d bytes", got, want),
	}
}

// store streams e's data to the payload store as it arrives.
func (x *exchange) store(e *event.Event, b *body) error {
	length := x.request.Length()
	if !b.more {
		length = int64(len(e.Data))
	}
	if err := x.Dispatcher.PayloadRoom(x.channel, length); err != nil {
		return err
	}
	in := event.Incoming{Owner: x.channel.Namespace + "/" + x.channel.Name, ContentType: e.DataContentType}
	rest := counted{from: &b.from}
	if b.more {
		in.Head, in.Rest, in.Length = b.bytes, &rest, length
	} else {
		in.Head, in.Length = e.Data, length
	}
	if claims, ok := x.Payloads.(*channel.Claims); ok && !b.more {
		// Count the data before it is stored, or concurrent requests would all find the same room.
		metered := claims.Room().Meter(x.channel.Namespace, bytes.NewReader(e.Data), 1)
		defer metered.Close()
		if _, err := io.Copy(io.Discard, metered); err != nil {
			return err
		}
	} else if ok {
		metered := claims.Room().Meter(x.channel.Namespace, &rest, 1)
		defer metered.Close()
		in.Rest = metered
	}
	if s, ok := x.Payloads.(event.Buffering); ok && s.Memory(in.Length) > b.forStoring {
		if err := b.charge(s.Memory(in.Length) - b.forStoring); err != nil {
			return err
		}
		b.forStoring = s.Memory(in.Length)
	}
	p, err := x.beginStoring(e, b, in)
	x.bytes = len(b.bytes) + int(rest.n)
	switch {
	case err == nil:
		e.Data, e.Payload = nil, p
		x.unread = false
		return nil
	case rest.err != nil:
		return unreadable(rest.err)
	case errors.Is(err, event.ErrPayloadLength):
		return brokenOff(int64(x.bytes), in.Length)
	case errors.Is(err, event.ErrPayloadSlow):
		return refusal{status: http.StatusRequestTimeout, text: "the body took longer to come than payloads are kept"}
	case errors.Is(err, event.ErrPayloadTooLarge) && !errors.As(err, new(*claimcheck.QuotaError)):
		return refusal{
			status: http.StatusRequestEntityTooLarge,
			text:   fmt.Sprintf("the event is larger than %d bytes, the most that is accepted", x.Payloads.Limit()),
		}
	}
	return err
}

// beginStoring writes the data to the payload store. If the first step can start early, beginStoring returns as soon as the data
// has been read, and the write finishes in the background.
func (x *exchange) beginStoring(e *event.Event, b *body, in event.Incoming) (p event.Payload, err error) {
	claims, ok := x.Payloads.(*channel.Claims)
	if !ok || x.atLink || x.inBatch || !x.Dispatcher.BeginsEarly(x.channel, e) || !b.upload.Take(disk.PartSize) {
		return x.Payloads.Store(x.request.Context(), in)
	}
	p, b.endStoring, err = claims.Begin(x.request.Context(), in)
	return p, err
}

// counted counts the bytes read from the client and remembers the read error, because the store's error does not show whether the
// client or the store failed.
type counted struct {
	from io.Reader
	n    int64
	err  error
}

func (c *counted) Read(p []byte) (int, error) {
	n, err := c.from.Read(p)
	c.n += int64(n)
	if err != nil && !errors.Is(err, io.EOF) {
		c.err = err
	}
	return n, err
}
