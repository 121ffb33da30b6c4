package natsstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/claimcheck"
)

// A note of claimcheck.IsOnceNote is no object of the bucket, but a single message in its stream. As an object it would
// cost the server two subjects, and every list of payloads, links or notices would have to read it.

// isMessage leaves out names with a dot, which may not be valid in a subject.
func isMessage(name string) bool { return claimcheck.IsOnceNote(name) && !strings.Contains(name, ".") }

// messageSubject has one more part than that of chunks, so that no list takes it for a partial object.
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
	m, err := lookUp(ctx, s, jetstream.ErrMsgNotFound, func(ctx context.Context) (*jetstream.RawStreamMsg, error) {
		return s.stream.GetLastMsgForSubject(ctx, s.messageSubject(name))
	})
	if err != nil {
		return nil, fmt.Errorf("open %q: %w", name, err)
	}
	if length < 0 {
		length = int64(len(m.Data))
	}
	return io.NopCloser(io.NewSectionReader(bytes.NewReader(m.Data), offset, length)), nil
}

const (
	// listBatch is how many messages a list asks for at a time, and listPause how long its reader may take for them.
	listBatch = 1024
	listPause = 10 * time.Minute
)

// errGap says that messages of a list have not come in time, and will not come again.
var errGap = fmt.Errorf("%w: a part of the list was lost on its way", claimcheck.ErrUnavailable)

// listMessages goes on behind a gap for as long as it gets further.
func (s *store) listMessages(ctx context.Context, prefix string, yield func(claimcheck.Object, error) bool) error {
	for next := uint64(1); ; {
		from := next
		err := s.eachMessage(ctx, from, func(seq uint64, o claimcheck.Object) bool {
			next = seq + 1
			return !strings.HasPrefix(o.Name, prefix) || yield(o, nil)
		})
		if !errors.Is(err, errGap) || next == from {
			return err
		}
	}
}

// eachMessage shows the messages from a sequence of the stream on, until show returns false: then the error is errStop.
func (s *store) eachMessage(ctx context.Context, from uint64, show func(seq uint64, o claimcheck.Object) bool) error {
	c, err := s.stream.CreateConsumer(ctx, jetstream.ConsumerConfig{
		FilterSubject: s.messageSubject("*"), HeadersOnly: true, DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: from,
		AckPolicy: jetstream.AckNonePolicy, MemoryStorage: true, Replicas: 1, InactiveThreshold: listPause,
	})
	if err != nil {
		return fault(err)
	}
	first := c.CachedInfo()
	defer func() { _ = s.stream.DeleteConsumer(context.WithoutCancel(ctx), first.Name) }() // else the server does
	for seen := uint64(0); seen < first.NumPending; {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		batch, err := c.Fetch(int(min(listBatch, first.NumPending-seen)), jetstream.FetchMaxWait(s.timeout))
		if err != nil {
			return fault(err)
		}
		var all []jetstream.Msg // so that no goroutine of the client is left if show stops
		for m := range batch.Messages() {
			all = append(all, m)
		}
		if len(all) == 0 {
			if now, err := c.Info(ctx); err == nil && now.NumPending == 0 && now.Delivered.Consumer == seen {
				return nil // the rest was deleted meanwhile
			}
			return errGap
		}
		for _, m := range all {
			about, err := m.Metadata()
			if seen++; err != nil || about.Sequence.Consumer != seen {
				return errGap
			}
			size, _ := strconv.ParseInt(m.Headers().Get(nats.MsgSize), 10, 64) // the server has written it
			name := strings.TrimPrefix(m.Subject(), s.messageSubject(""))
			if !show(about.Sequence.Stream, claimcheck.Object{Name: name, Size: size, Modified: about.Timestamp}) {
				return errStop
			}
		}
	}
	return nil
}
