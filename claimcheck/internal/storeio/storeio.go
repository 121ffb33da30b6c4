// Package storeio contains the code that filestore and blobstore share: it reads the source of a Put, and wraps errors as
// claimcheck.Store requires.
package storeio

import (
	"context"
	"fmt"
	"io"
	"sync"

	"github.com/sidestep-dev/sidestep/claimcheck"
)

// CopySize is the size of a Put's copy buffer.
const CopySize = 256 << 10

// Buffers is a pool of *[CopySize]byte.
var Buffers = sync.Pool{New: func() any { return new([CopySize]byte) }}

// Source wraps the reader passed to Put. It records a failure of the caller's reader or context in Err, so that the failure is
// not blamed on the store.
type Source struct {
	Ctx    context.Context
	Reader io.Reader
	Err    error
}

func (s *Source) Read(p []byte) (int, error) {
	if s.ended() {
		return 0, s.Err
	}
	n, err := s.Reader.Read(p)
	return n, s.note(err)
}

func (s *Source) ended() bool {
	if s.Ctx.Err() == nil {
		return false
	}
	s.Err = context.Cause(s.Ctx)
	return true
}

func (s *Source) note(err error) error {
	if err != nil && err != io.EOF { // not errors.Is: a wrapped io.EOF is a failure
		s.Err = err
	}
	return err
}

// CopyTo writes the whole source to w. A claimcheck.Chunked reader is written directly, without a copy buffer.
func (s *Source) CopyTo(w io.Writer) error {
	if chunks, ok := s.Reader.(claimcheck.Chunked); ok {
		return s.pass(w, chunks)
	}
	buf, _ := Buffers.Get().(*[CopySize]byte)
	defer Buffers.Put(buf)
	_, err := io.CopyBuffer(onlyWriter{w}, s, buf[:])
	return err
}

func (s *Source) pass(w io.Writer, chunks claimcheck.Chunked) error {
	for !s.ended() {
		p, err := chunks.Next(CopySize)
		if err == io.EOF { // not errors.Is: a wrapped io.EOF is a failure
			return nil
		}
		if err != nil {
			return s.note(err)
		}
		if _, err := w.Write(p); err != nil {
			return err
		}
	}
	return s.Err
}

// onlyWriter hides a writer's ReadFrom method, so that io.CopyBuffer uses our pooled buffer and nothing is allocated.
type onlyWriter struct{ io.Writer }

// Unavailable wraps a non-nil err in claimcheck.ErrUnavailable, so that callers retry. If ctx has ended, it returns ctx's cause.
func Unavailable(ctx context.Context, op, name string, err error) error {
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	}
	return fmt.Errorf("%s %q: %w: %w", op, name, claimcheck.ErrUnavailable, err)
}
