package natsstore

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/sidestep-dev/sidestep/claimcheck"
)

// Deduplication notes (see claimcheck.IsOnceNote) are tiny and numerous, so each is a plain stream message instead of a NATS object.
// Objects cost the server two subjects each, and this many would slow down every listing.

// isMessage reports whether the named object is stored as a single message. Names with a dot are excluded, because they may not
// form a valid subject.
func isMessage(name string) bool { return claimcheck.IsOnceNote(name) && !strings.Contains(name, ".") }

// messageSubject returns a note's subject. It has one more token than a chunk subject, so that List does not mistake the note for
// a partial object.
func (s *store) messageSubject(name string) string { return s.chunks("once." + name) }

func (s *store) putMessage(ctx context.Context, name string, r io.Reader) error {
	data, err := io.ReadAll(io.LimitReader(r, smallChunk+1))
	if err != nil {
		return err
	}
	if len(data) > smallChunk {
		return fmt.Errorf("such a note may have %d bytes at most", smallChunk)
	}
	return s.replace(ctx, s.messageSubject(name), data, false)
}

func (s *store) openMessage(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	m, err := s.get(ctx, query{Last: s.messageSubject(name)})
	if err != nil {
		return nil, fmt.Errorf("open %q: %w", name, err)
	}
	if length < 0 {
		length = int64(len(m.Data))
	}
	return io.NopCloser(io.NewSectionReader(bytes.NewReader(m.Data), offset, length)), nil
}

func (s *store) listMessages(ctx context.Context, prefix string, yield func(claimcheck.Object, error) bool) error {
	all := scan{s: s, subjects: s.messageSubject("*"), sizeOnly: true, show: func(m *message) error {
		name := strings.TrimPrefix(m.Subject, s.messageSubject(""))
		if strings.HasPrefix(name, prefix) && !yield(claimcheck.Object{Name: name, Size: m.size, Modified: m.Time}, nil) {
			return errStop
		}
		return nil
	}}
	return all.run(ctx)
}
