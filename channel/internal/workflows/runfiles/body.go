package runfiles

import (
	"bytes"
	"context"
	"io"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// Body returns a request's body with the files in r.Inserts spliced in.
func (s Store) Body(r *workflow.Request) (event.Payload, error) {
	var all pieces
	done := 0
	for _, insert := range r.Inserts {
		p, err := s.Payload(&insert.File, true)
		if err != nil || len(r.Body) == 0 {
			return p, err
		}
		all, done = append(all, text(r.Body[done:insert.At]), p), insert.At
	}
	return append(all, text(r.Body[done:])), nil
}

// text is a payload in memory.
type text []byte

func (t text) Size() int64 { return int64(len(t)) }

func (t text) Open(context.Context) (io.ReadCloser, error) {
	return io.NopCloser(bytes.NewReader(t)), nil
}

// pieces is a concatenation of payloads. Only one is open at a time.
type pieces []event.Payload

func (all pieces) Size() (size int64) {
	for _, p := range all {
		size += p.Size()
	}
	return size
}

func (all pieces) Open(ctx context.Context) (io.ReadCloser, error) {
	return &piecesReader{ctx: ctx, rest: all}, nil
}

type piecesReader struct {
	ctx  context.Context
	rest pieces
	open io.ReadCloser // reader for rest[0], or nil if not opened yet
}

func (r *piecesReader) Read(p []byte) (n int, err error) {
	for n == 0 && err == nil && len(p) > 0 {
		if len(r.rest) == 0 {
			return 0, io.EOF
		}
		if r.open == nil {
			if r.open, err = r.rest[0].Open(r.ctx); err != nil {
				return 0, err
			}
		}
		if n, err = r.open.Read(p); err == io.EOF { // not errors.Is: a wrapped io.EOF is an error
			err, r.rest = r.Close(), r.rest[1:]
		}
	}
	return n, err
}

func (r *piecesReader) Close() (err error) {
	if r.open != nil {
		err, r.open = r.open.Close(), nil
	}
	return err
}
