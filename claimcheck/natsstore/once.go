package natsstore

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/sidestep-dev/sidestep/claimcheck"
)

// To recognize duplicate events, Sidestep may store millions of tiny objects (see claimcheck.IsOnceNote). A NATS object needs two subjects,
// for its data and its metadata, and each object slows down every listing. So this file stores them as plain stream messages.

// isMessage reports whether name is stored as a plain message instead of a NATS object. The name becomes part of the message's subject, so
// it must not contain dots, which could make the subject invalid.
func isMessage(name string) bool { return claimcheck.IsOnceNote(name) && !strings.Contains(name, ".") }

// messageSubject returns the subject for an object that is stored as a plain message. List searches the subjects s.chunks("*") for
// unfinished uploads. "*" matches only one token, so the extra "once." keeps these messages out of that search.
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
