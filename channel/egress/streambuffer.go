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
	// streamWindow is the buffer for an answer that is not kept. It is larger than the buffers of two sockets: a step
	// that has taken so much has begun to read.
	streamWindow = 8 << 20
	// streamPart is the most that is read or written at once, so that both sides take turns with little waiting.
	streamPart = 512 << 10
	// streamPatience is how long a full window waits for the next step. Each byte that the step takes gives back perByte
	// of that time, so a slow step uses it up like a stalled step.
	streamPatience = 250 * time.Millisecond
)

// buffer has the data of a Stream between its one writer and its one reader. Byte i is in data[i%len(data)].
// The writer overwrites nothing until the reader has taken a whole window: until then the answer can still be
// stored whole.
type buffer struct {
	size int64
	data []byte

	mu       sync.Mutex
	changed  sync.Cond
	written  int64 // bytes that have come
	taken    int64 // bytes that the reader is done with
	passed   bool  // the beginning is no longer kept
	released bool  // the reader may have the last byte
	// stored has the data from byte storedFrom on, if the reader did not keep up.
	stored     event.Payload
	storedFrom int64
	reader     *bufferReader // the current reader: a request is sent anew if a kept connection was closed
	ended      bool          // the attempt is over: nobody reads any more
	failed     bool          // and it has failed
}

// update changes the state, and wakes the other side.
func (b *buffer) update(change func()) {
	b.mu.Lock()
	change()
	b.mu.Unlock()
	b.changed.Broadcast()
}

func (b *buffer) wake() { b.update(func() {}) }

func (b *buffer) release() { b.update(func() { b.released = true }) }

// readerEnded tells the writer that nobody reads any more. It reports whether the last byte was released before.
func (b *buffer) readerEnded(failed bool) (released bool) {
	b.update(func() { b.ended, b.failed, released = true, failed, b.released })
	return released
}

func (b *buffer) isPassed() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.passed
}

// fill reads the answer through data, and waits for the reader for most in all. It returns false if the reader does
// not keep up: the caller then stores unread.
func (b *buffer) fill(data []byte, from io.Reader, most time.Duration) (filled bool, err error) {
	b.update(func() { b.data = data })
	patience := streamPatience
	for b.written < b.size { // only this goroutine changes written
		to, waited := b.room(min(patience, most))
		if to == nil && b.unwanted() {
			_, err := io.CopyN(io.Discard, from, b.size-b.written) // only to see that the answer is complete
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
		patience = min(streamPatience, patience-waited+time.Duration(n)*perByte)
		most -= waited
	}
	return true, nil
}

// room returns where the next bytes go, or nil if there is no room within patience.
func (b *buffer) room(patience time.Duration) (to []byte, waited time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.free() == 0 {
		began := time.Now()
		defer time.AfterFunc(patience, b.wake).Stop()
		for ; b.free() == 0; waited = time.Since(began) {
			if b.ended || waited >= patience {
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

// unwanted reports whether the rest of the answer is of no use, and gives up its beginning if so. That is when the
// attempt is over, unless it has failed and the next attempt can still have the whole answer.
func (b *buffer) unwanted() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ended && !b.failed {
		b.passed = true
	}
	return b.ended && b.passed
}

// unread returns the data that the reader may still need: the whole answer, if its beginning is kept.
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

// continueIn has the reader go on in p, the stored result of unread.
func (b *buffer) continueIn(p event.Payload) { b.update(func() { b.stored = p }) }

// errPassed is the error of reading data that went to a step and was not kept.
var errPassed = fmt.Errorf("%w: it went to the step while it came, and was not kept", event.ErrPayloadGone)

// Size implements event.Payload.
func (b *buffer) Size() int64 { return b.size }

// Open implements event.Payload. The previous reader ends.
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

	rest io.ReadCloser // of buffer.stored, once the buffer has no more
	part []byte        // for reading rest
}

func (r *bufferReader) Read(p []byte) (int, error) {
	part, err := r.Next(len(p))
	return copy(p, part), err
}

// Next implements event.Chunked.
func (r *bufferReader) Next(most int) ([]byte, error) {
	part, stored, err := r.await(int64(most))
	if stored > 0 {
		part, err = r.readStored(stored)
	}
	r.at += int64(len(part))
	return part, err
}

// await returns the next bytes in the buffer, or how many are to be read from the store.
func (r *bufferReader) await(most int64) (part []byte, stored int64, err error) {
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
		n := min(most, end-r.at, streamPart)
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

// Close ends the reader.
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

// passed is the Payload of an answer that was not kept.
type passed int64

func (p passed) Size() int64 { return int64(p) }

func (passed) Open(context.Context) (io.ReadCloser, error) { return nil, errPassed }

// Passed reports whether the data of e went to the next step while it came, and was not kept. To get the data
// again, the caller runs the answering step again, without a Relay. e may be nil.
func Passed(e *event.Event) bool {
	if e == nil {
		return false
	}
	_, is := e.Payload.(passed)
	return is
}
