package disk

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
)

var (
	// ErrOverflow means that the spool or the disk filled up during Fill, so the file has only the start of the data. A single reader can
	// still get everything: when it reaches the end of the file, it reads the rest straight from the io.Reader that was passed to Fill.
	ErrOverflow = errors.New("the spool is full")
	// ErrUnreadable means that the file was released or the disk failed.
	ErrUnreadable = errors.New("cannot read the spool")
)

// SpoolFile is a temporary file that is written once, and can be read while it is being written.
type SpoolFile struct {
	spool    *Spool
	file     *os.File
	limit    int64 // the file may grow only while Spool.used stays within this limit
	reserved int64
	broken   atomic.Bool
	released atomic.Bool

	mu      sync.Mutex
	changed sync.Cond
	size    int64
	after   io.Reader // read once the file's data is exhausted; nil until Fill returns
	users   int       // reference count: the owner plus each open SpoolReader
}

// reserve claims spool space for the file to grow to size bytes. It returns false if there is not enough.
func (f *SpoolFile) reserve(size int64) bool {
	more := size - f.reserved
	if more <= 0 {
		return true
	}
	if more > f.limit {
		return false
	}
	if f.spool.used.Add(more) > f.limit {
		f.spool.used.Add(-more)
		return false
	}
	f.reserved = size
	return true
}

// PartSize is the size of Fill's copy buffer, in bytes.
const PartSize = 256 << 10

var parts = sync.Pool{New: func() any { return new([PartSize]byte) }}

// Fill copies all of src to the file. It may return ErrOverflow or a read error from src. Readers also get the read error.
func (f *SpoolFile) Fill(src io.Reader) error {
	var after io.Reader = ending{io.ErrUnexpectedEOF} // readers get this error if Fill panics
	defer f.update(func() { f.after = after })
	part, _ := parts.Get().(*[PartSize]byte)
	defer parts.Put(part)
	for {
		n, err := readPart(src, part[:])
		if !f.write(part[:n]) {
			if err != nil {
				src = ending{err}
			}
			after = io.MultiReader(bytes.NewReader(bytes.Clone(part[:n])), src)
			f.spool.misses.Add(1)
			return ErrOverflow
		}
		if err == nil {
			continue
		}
		if after = (ending{err}); err == io.EOF { // not errors.Is: a wrapped io.EOF is a failure
			return nil
		}
		return err
	}
}

// readPart reads until p is full or src returns an error, because the file is cheapest to write in large, aligned blocks. It
// avoids io.ReadFull, which would turn a clean EOF into io.ErrUnexpectedEOF.
func readPart(src io.Reader, p []byte) (n int, err error) {
	for k := 0; n < len(p) && err == nil; n += k {
		k, err = src.Read(p[n:])
	}
	return n, err
}

func (f *SpoolFile) write(p []byte) bool {
	if !f.reserve(f.size + int64(len(p))) {
		return false
	}
	if _, err := f.file.WriteAt(p, f.size); err != nil {
		return false
	}
	f.update(func() { f.size += int64(len(p)) })
	return true
}

func (f *SpoolFile) update(change func()) {
	f.mu.Lock()
	change()
	f.mu.Unlock()
	f.changed.Broadcast()
}

// ending is a reader that always returns err.
type ending struct{ err error }

func (e ending) Read([]byte) (int, error) { return 0, e.err }

// Size returns the bytes in the file, once Fill has returned.
func (f *SpoolFile) Size() int64 { return f.size }

// Unreadable reports whether the file has been released or has had a read error. If so, Open fails.
func (f *SpoolFile) Unreadable() bool { return f.broken.Load() || f.released.Load() }

// Release frees the file once its readers are closed. It may be called more than once, but not during Fill.
func (f *SpoolFile) Release() {
	if !f.released.Swap(true) {
		f.leave()
	}
}

func (f *SpoolFile) leave() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.users--; f.users == 0 {
		f.spool.used.Add(-f.reserved)
		go f.file.Close() // close in the background, because freeing the file's cached pages is slow
	}
}

// Open returns a reader, which the caller must close. It may fail with ErrUnreadable.
func (f *SpoolFile) Open() (*SpoolReader, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.Unreadable() {
		return nil, ErrUnreadable
	}
	f.users++
	return &SpoolReader{of: f}, nil
}

// SpoolReader reads a SpoolFile from the start. It blocks when it catches up with Fill.
type SpoolReader struct {
	of     *SpoolFile
	at     int64
	closed atomic.Bool
}

func (r *SpoolReader) Read(p []byte) (int, error) {
	f := r.of
	f.mu.Lock()
	for r.at == f.size && f.after == nil {
		f.changed.Wait()
	}
	left, after := f.size-r.at, f.after
	f.mu.Unlock()
	if left == 0 {
		return after.Read(p)
	}
	n, err := f.file.ReadAt(p[:min(int64(len(p)), left)], r.at)
	if r.at += int64(n); err != nil {
		f.broken.Store(true)
		f.spool.misses.Add(1)
		return n, fmt.Errorf("%w: %v", ErrUnreadable, err) // do not wrap err: an io.EOF would look like a clean end
	}
	return n, nil
}

// Close may be called more than once.
func (r *SpoolReader) Close() error {
	if !r.closed.Swap(true) {
		r.of.leave()
	}
	return nil
}
