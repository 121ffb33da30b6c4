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

// Open implements claimcheck.Store.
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
	// openTries is how often Open begins anew, each time because a Put has ended.
	openTries = 256
	// seekTries is how many consumers one seek may make.
	seekTries = 24
)

// errReplaced says that a Put has deleted the chunks that were being read.
var errReplaced = fmt.Errorf("%w: the object was replaced while it was read", claimcheck.ErrUnavailable)

// openObject reads the first chunk at once, so that a Put cannot take a small object from its reader.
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
	// Chunks of other writers may be of any size.
	if ours := r.size == smallChunk || r.size == largeChunk; ours && offset >= r.size {
		if err := r.seek(uint64(offset/r.size), uint64(info.Chunks), entry); err != nil {
			return nil, err
		}
	}
	return r, r.fetch()
}

// reader asks for one chunk at a time.
type reader struct {
	s     *store
	ctx   context.Context
	name  string
	nuid  string
	size  int64  // of each chunk but the last
	next  uint64 // stream sequence from which on to look for the next chunk
	skip  int64  // bytes that come before the wanted ones
	left  int64  // wanted bytes that have not been handed out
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

// message returns the first chunk at seq or after it. Chunks never change, so any replica that has one may give it, which
// spares the leader's encoding.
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

// whyGone returns the error for a chunk that the leader does not have.
func (r *reader) whyGone() error {
	switch now, _, err := r.s.info(r.ctx, r.name); {
	case err != nil:
		return err
	case now.NUID != r.nuid:
		return errReplaced
	}
	return fmt.Errorf("%w: its chunks are lost", claimcheck.ErrNotFound)
}

// seek goes to the kth of n chunks, or to one before it. entry is the sequence of the object's entry.
func (r *reader) seek(k, n, entry uint64) error {
	first, err := r.message(1)
	if err != nil {
		return err
	}
	at, index := first.Sequence, uint64(0)
	if entry == at+n { // no other message is among them
		at, index = at+k, k
	}
	// Each step is as far as it can be without going too far: every chunk takes
	// at least one message of the stream.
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

// pending returns how many chunks there are at seq or after it. The servers choose the replica that counts, and only the
// leader's count is certain.
func (r *reader) pending(seq uint64) (n uint64, certain bool, _ error) {
	ctx, cancel := context.WithTimeout(r.ctx, r.s.timeout)
	defer cancel()
	c, err := r.s.stream.CreateConsumer(ctx, jetstream.ConsumerConfig{
		FilterSubject: r.s.chunks(r.nuid),
		DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: seq,
		AckPolicy: jetstream.AckNonePolicy, MemoryStorage: true, Replicas: 1,
		InactiveThreshold: time.Minute, // in case we die before the next lines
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
