package natsstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/claimcheck"
)

func (s *store) Open(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if err := claimcheck.ValidName(name); err != nil {
		return nil, fmt.Errorf("open %q: %w", name, err)
	}
	if isMessage(name) {
		return s.openMessage(ctx, name, offset, length)
	}
	var r *reader
	err := errReplaced
	for tries := 0; errors.Is(err, errReplaced) && tries < openTries; tries++ {
		r, err = s.openObject(ctx, name, offset, length)
	}
	if err != nil {
		return nil, fmt.Errorf("open %q: %w", name, err)
	}
	return r, nil
}

const (
	// openTries limits how often Open starts over because a concurrent Put replaced the object.
	openTries = 256
	// seekTries limits the search steps of one seek. Each step creates a JetStream consumer.
	seekTries = 24
)

// errReplaced says that a Put has deleted the chunks that were being read.
var errReplaced = fmt.Errorf("%w: the object was replaced while it was read", claimcheck.ErrUnavailable)

// openObject opens a byte range of an object, and fetches the first chunk right away. A one-chunk object is then entirely in memory, and
// stays readable even if a concurrent Put replaces it.
func (s *store) openObject(ctx context.Context, name string, offset, length int64) (*reader, error) {
	info, entry, err := s.info(ctx, name)
	if err != nil {
		return nil, err
	}
	size := int64(info.Size)
	offset = min(offset, size)
	if length < 0 || length > size-offset {
		length = size - offset
	}
	r := &reader{s: s, ctx: ctx, name: name, nuid: info.NUID, left: length, next: 1, skip: offset}
	if length == 0 {
		return r, nil
	}
	if info.Opts != nil {
		r.size = int64(info.Opts.ChunkSize)
	}
	// Jumping straight to offset needs chunks of equal size. Other tools may write unequal chunks, so jump only if the object has a chunk
	// size that this package writes.
	if ours := r.size == smallChunk || r.size == largeChunk; ours && offset >= r.size {
		if err := r.seek(uint64(offset/r.size), uint64(info.Chunks), entry); err != nil {
			return nil, err
		}
	}
	return r, r.fetch()
}

// reader fetches an object one chunk at a time.
type reader struct {
	s     *store
	ctx   context.Context
	name  string
	nuid  string
	size  int64  // size of every chunk except the last
	next  uint64 // stream sequence at which the search for the next chunk starts
	skip  int64  // bytes to discard before the requested range
	left  int64  // bytes of the requested range not yet returned
	chunk []byte // the unread part of the current chunk
}

func (r *reader) Read(p []byte) (int, error) {
	if r.left == 0 {
		return 0, io.EOF
	}
	for len(r.chunk) == 0 {
		if err := r.fetch(); err != nil {
			return 0, fmt.Errorf("read %q: %w", r.name, err)
		}
	}
	n := copy(p, r.chunk[:min(int64(len(r.chunk)), r.left)])
	r.chunk = r.chunk[n:]
	r.left -= int64(n)
	return n, nil
}

func (r *reader) fetch() error {
	m, err := r.message(r.next)
	if err != nil {
		return err
	}
	r.next = m.Sequence + 1
	n := min(r.skip, int64(len(m.Data)))
	r.chunk, r.skip = m.Data[n:], r.skip-n
	return nil
}

// message returns the first chunk at or after seq. It asks any replica first, because the leader's answer needs costly JSON encoding. A
// replica's copy is safe to use, since chunks never change.
func (r *reader) message(seq uint64) (*message, error) {
	if err := r.s.reachable(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.ctx, r.s.timeout)
	defer cancel()
	subject := r.s.chunks(r.nuid)
	if m, err := r.s.stream.GetMsg(ctx, seq, jetstream.WithGetMsgSubject(subject)); err == nil {
		return &message{Sequence: m.Sequence, Data: m.Data}, nil
	}
	m, err := r.s.get(r.ctx, query{Next: subject, From: seq})
	if errors.Is(err, claimcheck.ErrNotFound) {
		err = r.whyGone()
	}
	return m, err
}

// whyGone returns an error that explains a missing chunk: the object was deleted, was replaced, or has lost its chunks.
func (r *reader) whyGone() error {
	switch now, _, err := r.s.info(r.ctx, r.name); {
	case err != nil:
		return err
	case now.NUID != r.nuid:
		return errReplaced
	}
	return fmt.Errorf("%w: its chunks are lost", claimcheck.ErrNotFound)
}

// seek moves the reader to chunk k of the object's n chunks, without downloading the chunks before it. The search may give up at an earlier
// chunk, and reads then discard the bytes in between. The last argument is the stream sequence of the object's metadata message.
func (r *reader) seek(k, n, entry uint64) error {
	first, err := r.message(1)
	if err != nil {
		return err
	}
	at, index := first.Sequence, uint64(0)
	if entry == at+n { // the chunks are contiguous in the stream
		at, index = at+k, k
	}
	// Guess chunk k's stream sequence by assuming that the chunks are contiguous. If other messages lie between them, the guess lands
	// before chunk k, never after it. In that case, guess again from the new position.
	for tries := 0; index < k && tries < seekTries; tries++ {
		to := at + k - index
		switch pending, certain, err := r.pending(to); {
		case err != nil:
			return err
		case !certain:
		case pending > n:
			return fmt.Errorf("%w: more chunks than its entry says", claimcheck.ErrCorrupt)
		case pending < n-k:
			return r.whyGone()
		default:
			at, index = to, n-pending
		}
	}
	r.next = at
	r.skip -= int64(index) * r.size
	return nil
}

// pending returns the number of chunks at or after seq. The bool is false if the count came from a follower replica, which may lag.
func (r *reader) pending(seq uint64) (n uint64, certain bool, _ error) {
	ctx, cancel := context.WithTimeout(r.ctx, r.s.timeout)
	defer cancel()
	c, err := r.s.stream.CreateConsumer(ctx, jetstream.ConsumerConfig{
		FilterSubject: r.s.chunks(r.nuid),
		DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: seq,
		AckPolicy: jetstream.AckNonePolicy, MemoryStorage: true, Replicas: 1,
		InactiveThreshold: time.Minute, // cleans up if we die before deleting the consumer
	})
	if err != nil {
		return 0, false, fault(err)
	}
	info := c.CachedInfo()
	if err := r.s.stream.DeleteConsumer(ctx, info.Name); err != nil || info.Cluster == nil {
		return info.NumPending, true, fault(err)
	}
	leader, err := r.s.leader(r.ctx)
	return info.NumPending, leader != "" && leader == info.Cluster.Leader, err
}

func (r *reader) Close() error {
	r.left, r.chunk = 0, nil
	return nil
}
