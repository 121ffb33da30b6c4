package egress

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
)

const (
	// streamWindow is the buffer size for streaming an answer that does not fit in memory. It is more than the sockets at both ends can
	// buffer. So once we have sent this much, we know that the next step is really reading.
	streamWindow = 8 << 20
	// streamPart limits a single read or write, so that reader and writer wait little for each other.
	streamPart = 512 << 10
	// streamTimeout is how long we wait for the next step to read from a full buffer before we give up and store the data. Successive waits
	// add up, but each byte transferred earns a little time back (perByte). So a step that keeps reading quickly never reaches the timeout.
	streamTimeout = 250 * time.Millisecond
)

// buffer is a Stream's ring buffer. One writer fills it with a step's answer, and one reader sends it to the next step.
//
// The next step may never start reading. We then have to store the whole answer, which requires its first bytes. So the writer does not
// wrap around until one full buffer has been sent, which proves that the step is reading.
type buffer struct {
	size int64
	data []byte

	mu       sync.Mutex
	changed  sync.Cond
	written  int64 // bytes received so far
	taken    int64 // bytes that the reader is done with
	passed   bool  // the beginning of the data has been discarded
	released bool  // the reader may read the last byte
	// If the next step reads too slowly, the data from offset storedFrom on is written to storage, and the reader continues from "stored".
	stored     event.Payload
	storedFrom int64
	reader     *bufferReader // the current reader; replaced when the request is resent after a stale connection
	ended      bool          // the forwarding attempt is over, so there is no reader
	failed     bool          // the forwarding attempt failed
}

// update calls change under the lock, and then wakes any waiting reader or writer.
func (b *buffer) update(change func()) {
	b.mu.Lock()
	change()
	b.mu.Unlock()
	b.changed.Broadcast()
}

func (b *buffer) wake() { b.update(func() {}) }

func (b *buffer) release() { b.update(func() { b.released = true }) }

// readerEnded records that the request to the next step is over, and wakes the writer. We withhold the body's last byte until Stream.Finish
// is called. The result is false if that byte was still withheld, so the step cannot have received the whole event.
func (b *buffer) readerEnded(failed bool) (released bool) {
	b.update(func() { b.ended, b.failed, released = true, failed, b.released })
	return released
}

func (b *buffer) isPassed() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.passed
}

// fill copies a step's answer into the ring buffer. When the buffer is full, it waits for the next step to read; "limit" caps the total
// wait. If that step is too slow, fill returns false, and the caller must store the data that b.unread returns.
func (b *buffer) fill(data []byte, from io.Reader, limit time.Duration) (filled bool, err error) {
	b.update(func() { b.data = data })
	timeout := streamTimeout
	for b.written < b.size { // no lock needed: only this goroutine changes b.written
		to, waited := b.awaitSpace(min(timeout, limit))
		if to == nil && b.unwanted() {
			_, err := io.CopyN(io.Discard, from, b.size-b.written) // drain the answer to check that it is complete
			return true, unexpected(err)
		}
		if to == nil {
			return false, nil
		}
		n, err := from.Read(to)
		b.update(func() { b.written += int64(n) })
		if err != nil && b.written < b.size {
			return false, unexpected(err)
		}
		timeout = min(streamTimeout, timeout-waited+time.Duration(n)*perByte)
		limit -= waited
	}
	return true, nil
}

// awaitSpace returns the part of the buffer to write to next, or nil if no space becomes free within timeout.
func (b *buffer) awaitSpace(timeout time.Duration) (to []byte, waited time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.free() == 0 {
		began := time.Now()
		defer time.AfterFunc(timeout, b.wake).Stop()
		for ; b.free() == 0; waited = time.Since(began) {
			if b.ended || waited >= timeout {
				return nil, waited
			}
			b.changed.Wait()
		}
	}
	window := int64(len(b.data))
	b.passed = b.written >= window
	at := b.written % window
	return b.data[at:min(window, at+min(b.free(), b.size-b.written, streamPart))], waited
}

// free returns how many bytes may be written.
func (b *buffer) free() int64 {
	window := int64(len(b.data))
	switch {
	case b.written < window:
		return window - b.written
	case b.ended, b.taken < window:
		return 0
	}
	return window - (b.written - b.taken)
}

// unwanted reports whether the rest of the incoming answer can be discarded, because the request to the next step is over. If that request
// failed, we still want the data for a retry, but only if its beginning has not been overwritten.
func (b *buffer) unwanted() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ended && !b.failed {
		b.passed = true
	}
	return b.ended && b.passed
}

// unread returns the data that must be stored when the next step reads too slowly. If nothing was overwritten yet, that is the whole
// answer. Otherwise it is the part that the step has not read.
func (b *buffer) unread(rest io.Reader) event.Incoming {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.passed {
		b.storedFrom = b.taken
	}
	window := int64(len(b.data))
	at, n := b.storedFrom%window, b.written-b.storedFrom
	head := b.data[at:min(window, at+n)]
	wrapped := b.data[:n-int64(len(head))]
	return event.Incoming{Head: head, Rest: io.MultiReader(bytes.NewReader(wrapped), rest), Length: b.size - b.storedFrom}
}

// continueIn makes the reader take the remaining data from p. The data was stored there because the next step read too slowly.
func (b *buffer) continueIn(p event.Payload) { b.update(func() { b.stored = p }) }

// errPassed is returned on an attempt to read data that was streamed to a step and then discarded.
var errPassed = fmt.Errorf("%w: it went to the step while it came, and was not kept", event.ErrPayloadGone)

// Size implements event.Payload.
func (b *buffer) Size() int64 { return b.size }

// Open implements event.Payload. It invalidates the previous reader.
func (b *buffer) Open(ctx context.Context) (io.ReadCloser, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.passed {
		return nil, errPassed
	}
	b.reader, b.taken = &bufferReader{of: b, ctx: ctx, stop: context.AfterFunc(ctx, b.wake)}, 0
	b.changed.Broadcast()
	return b.reader, nil
}

// bufferReader is the body of the request to the next step.
type bufferReader struct {
	of   *buffer
	ctx  context.Context
	stop func() bool
	at   int64 // bytes handed out

	rest io.ReadCloser // reads buffer.stored once the ring buffer is exhausted
	part []byte        // scratch buffer for readStored
}

func (r *bufferReader) Read(p []byte) (int, error) {
	part, err := r.Next(len(p))
	return copy(p, part), err
}

// Next implements event.Chunked.
func (r *bufferReader) Next(limit int) ([]byte, error) {
	part, stored, err := r.await(int64(limit))
	if stored > 0 {
		part, err = r.readStored(stored)
	}
	r.at += int64(len(part))
	return part, err
}

// await waits for more data and returns it. If that data is in the store instead of the buffer, it returns how many bytes to read there.
func (r *bufferReader) await(limit int64) (part []byte, stored int64, err error) {
	b := r.of
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.reader == r {
		b.taken = r.at
		b.changed.Broadcast()
	}
	for ; ; b.changed.Wait() {
		end := b.size
		if !b.released {
			end--
		}
		n := min(limit, end-r.at, streamPart)
		switch {
		case r.at == b.size:
			return nil, 0, io.EOF
		case r.ctx.Err() != nil:
			return nil, 0, r.ctx.Err()
		case b.reader != r:
			return nil, 0, context.Canceled
		case n == 0:
		case r.at < b.written:
			window := int64(len(b.data))
			at := r.at % window
			return b.data[at:min(window, at+min(n, b.written-r.at))], 0, nil
		case b.stored != nil:
			return nil, n, nil
		}
	}
}

// readStored reads up to n bytes of the stored data.
func (r *bufferReader) readStored(n int64) ([]byte, error) {
	if r.rest == nil {
		rest, err := r.of.stored.Open(r.ctx)
		if err != nil {
			return nil, err
		}
		r.rest, r.part = rest, make([]byte, copySize)
		if _, err := io.CopyN(io.Discard, rest, r.at-r.of.storedFrom); err != nil {
			return nil, unexpected(err)
		}
	}
	k, err := io.ReadAtLeast(r.rest, r.part[:min(n, copySize)], 1)
	return r.part[:k], unexpected(err)
}

func (r *bufferReader) Close() error {
	r.stop()
	r.of.update(func() {
		if r.of.reader == r {
			r.of.reader = nil
		}
	})
	if r.rest == nil {
		return nil
	}
	return r.rest.Close()
}

// passed is the Payload of an answer that was streamed and discarded. Only its size remains.
type passed int64

func (p passed) Size() int64 { return int64(p) }

func (passed) Open(context.Context) (io.ReadCloser, error) { return nil, errPassed }

// Passed reports whether e's data was streamed to the next step and discarded. To get the data again, rerun the step that produced it with
// streaming off (a nil Request.Relay). e may be nil.
func Passed(e *event.Event) bool {
	if e == nil {
		return false
	}
	_, is := e.Payload.(passed)
	return is
}
