package claimcheck

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/sidestep-dev/sidestep/internal/base/disk"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// A sender usually uploads faster than the store can write. So we buffer the payload locally. This process can then hash the payload and
// start to use it before Store.Put has finished:
//
//	sender --> hash --> cache or spool --> Store.Put
//	                          '----------> Checkroom.Open, Upload.Open

// Upload is a fully received payload that is still being written to the store. Do not pass its claim to another process until Wait returns
// nil, since the object may not exist yet.
type Upload struct {
	checkroom *Checkroom
	claim     Claim
	file      *disk.SpoolFile // nil if the payload is cached
	cancel    context.CancelFunc
	done      chan struct{}
	err       error // set before done is closed
}

// Uploads may use only 1/uploadShare of the temporary disk space (disk.Spool), so that slow senders cannot take all of it.
const uploadShare = 2

// Begin is like Store, but may return while the payload is still being written, so that the event's first step can start early. It then
// returns an Upload, on which the caller must call End and Release. Payload.Same is ignored.
//
// While the store is failing, Begin waits for the write. Otherwise the first step would run for an event that we then reject, and would run
// again each time the sender retries.
func (r *Checkroom) Begin(ctx context.Context, p Payload, disk *disk.Spool) (Claim, *Upload, error) {
	p.Same = nil
	u := &Upload{checkroom: r, done: make(chan struct{})}
	var cached *cachedPayload
	if !r.failing.Load() {
		if cached = r.cache.begin(p.Length); cached == nil {
			u.file = disk.Create(p.Length, uploadShare)
		}
	}
	if cached == nil && u.file == nil {
		c, err := r.Store(ctx, p)
		return c, nil, err
	}
	ctx, u.cancel = context.WithCancel(ctx)
	if u.receive(ctx, &p, cached) {
		return u.claim, u, nil
	}
	defer u.Release()
	if <-u.done; u.err != nil {
		return Claim{}, nil, u.err
	}
	return u.claim, nil, nil
}

// receive copies the payload to the cache or a local file, and starts storing it in the background. It returns true if the copy is
// complete.
func (u *Upload) receive(ctx context.Context, p *Payload, cached *cachedPayload) bool {
	r := u.checkroom
	storage, end := r.begin()
	c, err := r.newClaim(storage, p)
	if err != nil {
		cached.release()
		end()
		u.finish(p.Owner, err)
		return false
	}
	pr := newPayloadReader(p.reader(), p.Limit, p.Length, nil, cached)
	pr.late, pr.charge = r.lateFor(&c), charge{usage: &r.usage, namespace: c.Namespace()}
	start, received, whole := r.now(), make(chan struct{}), false
	defer close(received)
	put := func(from io.ReadCloser, err error) {
		defer func() { u.finish(p.Owner, err) }()
		defer end()
		defer panics.AsError(&err)
		defer from.Close()
		if err == nil {
			err = r.putObject(ctx, storage.stores[storage.current], c.Object, hashed{from, pr})
		}
		u.cancel() // stop reading from the sender if the put failed
		<-received
		if pr.close(); err == nil && pr.late() {
			err = ErrSlow
		}
		if err != nil {
			r.cache.delete(c.Store, c.Object)
			return
		}
		if !whole {
			u.claim = pr.complete(c)
		}
		r.countStored(&u.claim, start)
	}
	if cached == nil {
		from, _ := u.file.Open() // cannot fail for a new spool file
		go put(spooled{from, from}, nil)
		if whole = u.file.Fill(untilDone{ctx, pr}) == nil; whole {
			u.claim = pr.complete(c)
		}
		return whole
	}
	if err = pr.drain(); err != nil {
		go put(io.NopCloser(nil), err)
		return false
	}
	u.claim, whole = pr.complete(c), true
	r.cache.add(&u.claim, cached)
	go put(io.NopCloser(io.MultiReader(bytes.NewReader(cached.data), pr.trailer)), nil)
	return true
}

func (u *Upload) finish(owner string, err error) {
	defer close(u.done)
	if u.cancel(); err != nil {
		u.err = fmt.Errorf("store payload of %s: %w", owner, err)
		u.checkroom.notify.Failed(OpStore, err)
	}
}

// Wait blocks until the payload is stored. It returns the same errors as Checkroom.Store.
func (u *Upload) Wait(ctx context.Context) error {
	select {
	case <-u.done:
		return u.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// End cancels the put if it is still running, and waits for it to return.
func (u *Upload) End() {
	u.cancel()
	<-u.done
}

// Release frees the local copy once the put and all readers are done with it. Release is idempotent.
func (u *Upload) Release() {
	if u.file != nil {
		u.file.Release()
	}
}

// Open reads the local copy. If the copy is gone, Open waits for the put and reads from the store.
func (u *Upload) Open(ctx context.Context) (io.ReadCloser, error) {
	if u.file != nil {
		if from, err := u.file.Open(); err == nil {
			u.checkroom.notify.Fetched(u.claim.Size, true)
			return spooled{io.LimitReader(from, u.claim.Size), from}, nil
		}
		if err := u.Wait(ctx); err != nil {
			return nil, err
		}
	}
	return u.checkroom.Open(ctx, u.claim)
}

// spooled reads a spool file, and reports disk failures as ErrUnavailable.
type spooled struct {
	from io.Reader
	io.Closer
}

func (s spooled) Read(p []byte) (int, error) {
	n, err := s.from.Read(p)
	if errors.Is(err, disk.ErrUnreadable) {
		err = fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	return n, err
}

// hashed is a reader for Store.Put that also provides the hash of its data, so that the store need not compute the hash again.
type hashed struct {
	io.Reader
	Hashed
}

// untilDone is a reader that fails once ctx is done.
type untilDone struct {
	ctx  context.Context
	from io.Reader
}

func (r untilDone) Read(p []byte) (int, error) {
	if r.ctx.Err() != nil {
		return 0, context.Cause(r.ctx)
	}
	return r.from.Read(p)
}
