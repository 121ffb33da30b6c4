package claimcheck

import (
	"context"
	"errors"
	"fmt"
	"io"
)

// Open streams a payload. The reader withholds the last bytes until it has verified the entire payload, by SHA-256 or by this
// process's MAC. A corrupted or truncated payload therefore ends in ErrCorrupt, and is never returned completely. If the payload
// is missing, Open itself returns ErrNotFound.
//
// A cached payload comes from memory, and needs no check.
//
// The reader must be closed. It takes constant memory.
func (r *Checkroom) Open(ctx context.Context, c Claim) (io.ReadCloser, error) {
	s, err := r.store(c.Store)
	if err == nil {
		err = c.validate()
	}
	if err == nil {
		if p := r.cache.get(&c); p != nil {
			return &cacheReader{notify: r.notify, payload: p, rest: p.data}, nil
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	var body io.ReadCloser
	if err == nil {
		body, err = s.Open(ctx, c.Object, 0, c.Size)
	}
	if err != nil {
		cancel()
		r.notify.Failed(OpFetch, err)
		return nil, fmt.Errorf("open payload of %s: %w", c.Owner, err)
	}
	held := r.macs.check(&c)
	return &stream{
		checkroom: r, claim: c, cancel: cancel, body: body, held: held, left: c.Size,
		from: newReadahead(body, c.Size, held.write),
	}, nil
}

// Hold returns a cached payload, or nil if it is not in memory. Do not modify data, and do not use it after calling release.
func (r *Checkroom) Hold(c Claim) (data []byte, release func()) {
	p := r.cache.get(&c)
	if p == nil {
		return nil, nil
	}
	r.notify.Fetched(c.Size, true)
	return p.data, p.release
}

// withheld is how many bytes at the end of a stream are held back until the entire payload has been verified.
const withheld = 32 << 10

// stream reads and verifies a payload from start to end.
//
//	payload: | all but the end: hashed and returned as it arrives | last 32 KiB: withheld until the whole payload is verified |
type stream struct {
	checkroom *Checkroom
	claim     Claim
	cancel    context.CancelFunc // interrupts a read of body
	body      io.ReadCloser
	from      *readahead // reads body
	held      check
	left      int64 // payload bytes not read yet
	rest      []byte
	done      bool // whether the payload is verified, so that Read may return the withheld last bytes
	err       error
}

func (s *stream) Read(p []byte) (int, error) {
	if s.err != nil {
		return 0, s.err
	}
	if s.left > withheld {
		return s.early(p)
	}
	if err := s.last(); err != nil {
		return 0, err
	}
	n := copy(p, s.rest)
	s.rest = s.rest[n:]
	return n, nil
}

// last makes the payload's final bytes available in s.rest, but only after verifying the whole payload. A reader thus never receives a
// corrupt payload in full. Once those bytes have been read, last returns io.EOF.
func (s *stream) last() error {
	if !s.done {
		if s.err = s.finish(); s.err != nil {
			return s.err
		}
	}
	if len(s.rest) == 0 {
		s.err = io.EOF
	}
	return s.err
}

// Next implements Chunked.
func (s *stream) Next(maxBytes int) ([]byte, error) {
	if s.err != nil {
		return nil, s.err
	}
	if s.left > withheld {
		p, err := s.from.next(int(min(int64(maxBytes), s.left-withheld)))
		s.left -= int64(len(p))
		s.checkroom.notify.Fetched(int64(len(p)), false)
		if err != nil && len(p) == 0 {
			s.err = s.fail(err)
			return nil, s.err
		}
		return p, nil
	}
	if err := s.last(); err != nil {
		return nil, err
	}
	p := s.rest[:min(maxBytes, len(s.rest))]
	s.rest = s.rest[len(p):]
	return p, nil
}

func (s *stream) early(p []byte) (int, error) {
	if int64(len(p)) > s.left-withheld {
		p = p[:s.left-withheld]
	}
	n, err := s.from.Read(p)
	s.left -= int64(n)
	s.checkroom.notify.Fetched(int64(n), false)
	if err != nil {
		s.err = s.fail(err)
		return n, s.err
	}
	return n, nil
}

func (s *stream) finish() error {
	last := make([]byte, s.left)
	if _, err := io.ReadFull(s.from, last); err != nil {
		return s.fail(err)
	}
	// Read once more to reach io.EOF, because the hash is complete only then.
	if n, err := s.from.Read(make([]byte, 1)); n > 0 {
		return s.fail(fmt.Errorf("%w: longer than it was", ErrCorrupt))
	} else if err != nil && !errors.Is(err, io.EOF) {
		return s.fail(err)
	}
	if !s.held.intact() {
		return s.fail(fmt.Errorf("%w: it is not what was hashed", ErrCorrupt))
	}
	s.left, s.rest, s.done = 0, last, true
	s.checkroom.notify.Fetched(int64(len(last)), true)
	return nil
}

func (s *stream) fail(err error) error {
	err = short(err)
	s.checkroom.notify.Failed(OpFetch, err)
	return fmt.Errorf("read payload of %s: %w", s.claim.Owner, err)
}

func (s *stream) Close() error {
	if s.err == nil || errors.Is(s.err, io.EOF) {
		s.err = errClosed
	}
	s.cancel()
	s.from.stop()
	s.held.free()
	return s.body.Close()
}

var errClosed = errors.New("payload reader is closed")
