package natsstore

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nuid"

	"github.com/sidestep-dev/sidestep/claimcheck"
)

// inFlight limits the unacknowledged bytes of one upload.
const inFlight = 2 * largeChunk

// PutMemory implements claimcheck.Buffering.
func (s *store) PutMemory(length int64) int64 {
	if length < 0 {
		return inFlight
	}
	return min(max(3*length, smallChunk), inFlight) // 3x: while a buffer grows, both the old and the new buffer exist
}

// upload writes an object in the client library's format, which any NATS tool can read. It avoids the library's Put, which
// sometimes leaks a goroutine (nats.go 1.55, jetstream.resetPendingAcksOnReconnect) and leaves chunks behind when cancelled.
func (s *store) upload(ctx context.Context, name string, r io.Reader) error {
	former, _, err := s.info(ctx, name)
	if err != nil && !errors.Is(err, claimcheck.ErrNotFound) {
		return err
	}
	u := s.newUploader(ctx)
	if err := u.run(name, r); err != nil {
		return err
	}
	if former != nil {
		return s.purge(ctx, name, s.chunks(former.NUID))
	}
	return nil
}

// Create implements claimcheck.Creator.
func (s *store) Create(ctx context.Context, name string, data []byte) error {
	if err := claimcheck.ValidName(name); err != nil {
		return fmt.Errorf("create %q: %w", name, err)
	}
	if err := s.create(ctx, name, data); err != nil {
		return fmt.Errorf("create %q: %w", name, err)
	}
	return nil
}

func (s *store) create(ctx context.Context, name string, data []byte) error {
	if isMessage(name) {
		return s.replace(ctx, s.messageSubject(name), data, true)
	}
	u := s.newUploader(ctx)
	u.mustBeNew, u.slots[0].buffer = true, make([]byte, min(len(data)+1, u.chunk))
	return u.run(name, bytes.NewReader(data))
}

func (s *store) newUploader(ctx context.Context) *uploader {
	chunk := s.chunkSize()
	return &uploader{s: s, ctx: ctx, id: nuid.Next(), chunk: chunk, slots: make([]slot, inFlight/chunk)}
}

// uploader sends one object's chunks.
type uploader struct {
	s      *store
	ctx    context.Context
	id     string
	chunk  int // size of every chunk except the last
	slots  []slot
	size   uint64
	chunks uint32

	mustBeNew bool
}

// slot holds a chunk in flight. The client may resend the chunk, so its buffer is not reused until it is acknowledged.
type slot struct {
	buffer []byte
	ack    jetstream.PubAckFuture
}

func (u *uploader) run(name string, r io.Reader) error {
	var digest func() []byte
	if hashed, ok := r.(claimcheck.Hashed); ok {
		digest = hashed.SHA256
	} else {
		h := sha256.New()
		r, digest = io.TeeReader(r, h), func() []byte { return h.Sum(nil) }
	}
	if err := u.sendAll(r); err != nil {
		u.undo(name)
		return err
	}
	err := u.complete(name, digest())
	// Delete the chunks only if the metadata was definitely not stored. After other errors the object may exist and need them.
	if errors.Is(err, claimcheck.ErrExists) || errors.Is(err, claimcheck.ErrFull) {
		u.undo(name)
	}
	return err
}

func (u *uploader) sendAll(r io.Reader) error {
	for more := true; more; {
		slot := &u.slots[int(u.chunks)%len(u.slots)]
		err := u.wait(slot)
		if err != nil {
			return err
		}
		var n int
		if n, more, err = u.fill(slot, r); err != nil {
			return err
		}
		if err := u.send(slot, n); err != nil {
			return err
		}
	}
	for i := range u.slots {
		if err := u.wait(&u.slots[i]); err != nil {
			return err
		}
		if done := u.slots[i].buffer; len(done) == largeChunk {
			largeBuffers.Put((*[largeChunk]byte)(done))
		}
	}
	return context.Cause(u.ctx)
}

// undo deletes the chunks of a failed upload. If that fails too, List reports them as Partial, and a later sweep deletes them.
func (u *uploader) undo(name string) {
	u.ctx = context.WithoutCancel(u.ctx)
	for i := range u.slots {
		// Wait for the chunks in flight. Otherwise they could arrive after the purge and be left behind.
		if err := u.wait(&u.slots[i]); err != nil && u.s.reachable() != nil {
			return
		}
	}
	_ = u.s.purge(u.ctx, name, u.s.chunks(u.id))
}

// fill reads a full chunk unless r ends. Equal chunk sizes let Open compute which chunk contains an offset.
func (u *uploader) fill(s *slot, r io.Reader) (n int, more bool, err error) {
	for n < u.chunk {
		if u.ctx.Err() != nil {
			return n, false, context.Cause(u.ctx)
		}
		if n == len(s.buffer) {
			s.grow(u.chunk)
		}
		k, err := r.Read(s.buffer[n:])
		n += k
		if err == io.EOF { // not errors.Is: a wrapped io.EOF is a failure
			return n, false, nil
		}
		if err != nil {
			return n, false, err
		}
	}
	return n, true, nil
}

// largeBuffers pools chunk buffers. Return a buffer only after the server has acked its chunk: until then the NATS client may use it.
var largeBuffers sync.Pool

// grow enlarges the buffer, up to maxBytes. Buffers start small, because many objects are smaller than a large chunk.
func (s *slot) grow(maxBytes int) {
	if s.buffer == nil && maxBytes == largeChunk {
		if used, ok := largeBuffers.Get().(*[largeChunk]byte); ok {
			s.buffer = used[:]
			return
		}
	}
	size := max(2*len(s.buffer), smallChunk)
	if 2*size > maxBytes {
		size = maxBytes
	}
	larger := make([]byte, size)
	copy(larger, s.buffer)
	s.buffer = larger
}

func (u *uploader) send(slot *slot, n int) (err error) {
	if n == 0 {
		return nil
	}
	if err := u.s.reachable(); err != nil {
		return err
	}
	data := slot.buffer[:n]
	u.size += uint64(n)
	u.chunks++
	slot.ack, err = u.s.js.PublishAsync(u.s.chunks(u.id), data)
	return fault(err)
}

func (u *uploader) wait(slot *slot) error {
	if slot.ack == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(u.ctx, u.s.timeout)
	defer cancel()
	defer func() { slot.ack = nil }()
	select {
	case <-slot.ack.Ok():
		return nil
	case err := <-slot.ack.Err():
		return fault(err)
	case <-ctx.Done():
		if u.ctx.Err() != nil {
			return context.Cause(u.ctx)
		}
		return fmt.Errorf("%w: no answer in %v", claimcheck.ErrUnavailable, u.s.timeout)
	}
}

// complete writes the object's entry (its metadata message), which makes the object visible.
func (u *uploader) complete(name string, digest []byte) error {
	info, err := json.Marshal(&jetstream.ObjectInfo{
		ObjectMeta: jetstream.ObjectMeta{Name: name, Opts: &jetstream.ObjectMetaOptions{ChunkSize: uint32(u.chunk)}},
		Bucket:     u.s.bucket, NUID: u.id, Size: u.size, Chunks: u.chunks,
		Digest: "SHA-256=" + base64.URLEncoding.EncodeToString(digest),
	})
	if err != nil {
		return err
	}
	return u.s.replace(u.ctx, u.s.entry(name), info, u.mustBeNew)
}

// replace stores data as a subject's only message. If mustBeNew is set and a message exists, it returns claimcheck.ErrExists.
func (s *store) replace(ctx context.Context, subject string, data []byte, mustBeNew bool) error {
	if err := s.reachable(); err != nil {
		return err
	}
	m := nats.NewMsg(subject)
	if m.Data = data; mustBeNew {
		m.Header.Set(jetstream.ExpectedLastSubjSeqHeader, "0")
	} else {
		m.Header.Set(jetstream.MsgRollup, jetstream.MsgRollupSubject)
	}
	limited, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	_, err := s.js.PublishMsg(limited, m)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if api := (*jetstream.APIError)(nil); errors.As(err, &api) && (api.ErrorCode == codeWrongLastSequence || api.ErrorCode == codeEntryInFlight) {
		return claimcheck.ErrExists
	}
	return fault(err)
}

// A publish can require that its subject has no message yet. JetStream rejects it with one of these codes if a message exists, or is still
// being replicated.
const (
	codeWrongLastSequence = 10071
	codeEntryInFlight     = 10164
)
