package claimcheck

import (
	"errors"
	"io"
	"sync"

	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// readahead reads and hashes a stream in the background, while the caller writes out earlier chunks. Reading, hashing and writing each take
// about the same time, so it pays to run them in parallel.
//
//	src --> reading --> hashing --> Read
//	           ^                     |
//	           '------ buffers <-----'
//
// Two goroutines run from newReadahead until stop returns. Chunks stay in order, so the entire stream has been hashed when Read
// returns io.EOF. A stream that is known to be short is read synchronously, which is faster than waking goroutines.
type readahead struct {
	src  io.Reader
	hash func([]byte)

	free, read, hashed chan *chunk
	end                chan struct{} // closed by stop
	once               sync.Once
	running            sync.WaitGroup

	at   *chunk // the chunk being consumed
	rest []byte // unread bytes of the current chunk
}

// chunk is a part of a stream, with the error that ended the stream right after it, if any.
type chunk struct {
	buf [chunkSize]byte
	n   int
	err error
}

// The size and number of buffers per stream.
const (
	chunkSize       = 64 << 10
	readaheadChunks = 8
)

var chunks = sync.Pool{New: func() any { return new(chunk) }}

// shortStream is the size up to which a stream is read without goroutines: hashing it takes less
// than a tenth of a millisecond.
const shortStream = 128 << 10

// newReadahead starts reading src, and calls hash with all bytes in order. length is the expected size, or negative if unknown.
func newReadahead(src io.Reader, length int64, hash func([]byte)) *readahead {
	if length >= 0 && length <= shortStream {
		return &readahead{src: src, hash: hash}
	}
	a := &readahead{
		src: src, hash: hash, end: make(chan struct{}),
		free: make(chan *chunk, readaheadChunks), read: make(chan *chunk, readaheadChunks), hashed: make(chan *chunk, readaheadChunks),
	}
	for range readaheadChunks {
		a.free <- nil // nil is a placeholder: the reading goroutine allocates the chunk on first use
	}
	a.running.Go(a.reading)
	a.running.Go(a.hashing)
	return a
}

func (a *readahead) reading() {
	defer close(a.read)
	for {
		var c *chunk
		select {
		case <-a.end:
			return
		case c = <-a.free:
		}
		if c == nil {
			c, _ = chunks.Get().(*chunk)
		}
		c.n, c.err = a.readInto(c)
		last := c.err != nil
		a.read <- c // never blocks: the channel has room for all chunks
		if last {
			return
		}
	}
}

func (a *readahead) readInto(c *chunk) (n int, err error) {
	defer panics.AsError(&err)
	return a.src.Read(c.buf[:])
}

func (a *readahead) hashing() {
	defer close(a.hashed)
	for c := range a.read {
		a.hash(c.buf[:c.n])
		a.hashed <- c
	}
}

// Read returns bytes that have been read and hashed.
func (a *readahead) Read(p []byte) (int, error) {
	if a.end == nil {
		n, err := a.src.Read(p)
		a.hash(p[:n])
		return n, err
	}
	if err := a.load(); err != nil {
		return 0, err
	}
	n := copy(p, a.rest)
	a.rest = a.rest[n:]
	if len(a.rest) == 0 && a.at.err != nil && errors.Is(a.at.err, io.EOF) {
		return n, a.at.err
	}
	return n, nil
}

// load waits until a.rest has data, or returns the error that ended the stream.
func (a *readahead) load() error {
	for len(a.rest) == 0 {
		if a.at != nil {
			if a.at.err != nil {
				return a.at.err
			}
			a.free <- a.at
			a.at = nil
		}
		c, ok := <-a.hashed
		if !ok {
			return errClosed
		}
		a.at, a.rest = c, c.buf[:c.n]
	}
	return nil
}

// next returns up to maxBytes bytes without copying them. They are valid until the next call.
func (a *readahead) next(maxBytes int) ([]byte, error) {
	if a.end == nil {
		if a.at == nil {
			a.at, _ = chunks.Get().(*chunk)
		}
		n, err := a.Read(a.at.buf[:min(maxBytes, chunkSize)])
		return a.at.buf[:n], err
	}
	if err := a.load(); err != nil {
		return nil, err
	}
	p := a.rest[:min(maxBytes, len(a.rest))]
	a.rest = a.rest[len(p):]
	return p, nil
}

// stop ends the goroutines and frees the buffers. If a Read of src is in progress, stop cannot interrupt that call and waits for
// it. No more data is returned afterwards.
func (a *readahead) stop() {
	if a.end == nil {
		if a.at != nil {
			chunks.Put(a.at)
			a.at = nil
		}
		return
	}
	a.once.Do(func() { close(a.end) })
	a.running.Wait()
	if a.at != nil && a.at.err == nil {
		chunks.Put(a.at)
	}
	a.at, a.rest = nil, nil
	for c := range a.hashed {
		chunks.Put(c)
	}
	for {
		select {
		case c := <-a.free:
			if c != nil {
				chunks.Put(c)
			}
		default:
			return
		}
	}
}
