package payload

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/disk"
)

// A step need not wait for the payload store if this process has a local copy of the data:
//
//	incoming data --Claims.Begin--> local copy --> first step
//	                                     '-------> payload store, in the background
//	a step's answer --Local.Keep--> local copy --> next step
//	                                     '-------> payload store, only if the answer is written to a log (Claims.Rehome)

// Spool returns the spool that buffers payloads on the local disk.
func (c *Claims) Spool() *disk.Spool { return c.spool }

// Begin is like Store, but may return while the upload is still running. Call AwaitStored before publishing a record that refers
// to the payload. Call the returned function after publishing the record or giving up.
func (c *Claims) Begin(ctx context.Context, in event.Incoming) (_ event.Payload, end func(), _ error) {
	claim, upload, err := c.room.Begin(ctx, payloadOf(in, c.Limit()), c.spool)
	if err != nil {
		return nil, nil, Error(err)
	}
	p := &claimed{claims: c, claim: claim, upload: upload}
	return p, func() {
		if upload == nil {
			return
		}
		if upload.End(); !p.adopted.Load() {
			upload.Release()
		}
	}, nil
}

func uploadOf(p event.Payload) *claimcheck.Upload {
	if c, ok := p.(*claimed); ok {
		return c.upload
	}
	return nil
}

// Begun reports whether p is, or was, uploaded in the background by Claims.Begin.
func Begun(p event.Payload) bool { return uploadOf(p) != nil }

// AwaitStored waits until p's background upload, if any, has finished.
func AwaitStored(ctx context.Context, p event.Payload) error {
	if u := uploadOf(p); u != nil {
		return Error(u.Wait(ctx))
	}
	return nil
}

// Local holds the local payload copies made while processing one record. The zero value is empty. Keep is safe for concurrent use.
type Local struct {
	upload *claimcheck.Upload // the upload of the record's own payload
	input  event.Payload      // the most recent step's input

	mu    sync.Mutex
	files []*disk.SpoolFile
}

// Adopt takes ownership of the local copy that exists while p is uploaded in the background, if any. Release will free the copy.
func (l *Local) Adopt(p event.Payload) {
	if c, ok := p.(*claimed); ok {
		l.upload = c.upload
		c.adopted.Store(true)
	}
}

// Attach redirects reads of the record's payload to the local copy, so that they need not wait for the upload. Call Adopt first.
func (l *Local) Attach(own event.Payload) {
	if c, ok := own.(*claimed); ok {
		c.upload = l.upload
	}
}

// Keep writes incoming data to a temporary file on the local disk. If there is no space, it uses the payload store.
func (l *Local) Keep(ctx context.Context, c *Claims, in event.Incoming) (event.Payload, error) {
	f := c.spool.Create(in.Length, 1)
	if f == nil {
		return c.Store(ctx, in)
	}
	kept := false
	defer func() {
		if !kept {
			f.Release()
		}
	}()
	var src io.Reader = bytes.NewReader(in.Head)
	if in.Rest != nil {
		src = io.MultiReader(src, in.Rest)
	}
	switch err := f.Fill(io.LimitReader(src, max(c.Limit(), c.Limit()+1))); {
	case errors.Is(err, disk.ErrOverflow):
		all, _ := spooled{f}.Open(ctx) // opening a new spool file cannot fail
		defer all.Close()
		in.Head, in.Rest = nil, all
		return c.Store(ctx, in)
	case err != nil:
		return nil, err
	case f.Size() > c.Limit():
		return nil, event.ErrPayloadTooLarge
	case in.Length >= 0 && f.Size() != in.Length:
		return nil, event.ErrPayloadLength
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.files, kept = append(l.files, f), true
	return spooled{f}, nil
}

// Enters frees the local copy of the previous step's input, unless the next step gets the same payload. Call it before each step with the
// payload of that step's input, which may be nil.
func (l *Local) Enters(p event.Payload) {
	switch before := l.input.(type) {
	case spooled:
		if p != l.input {
			before.file.Release()
		}
	case *claimed:
		if p != l.input && before.upload != nil {
			before.upload.Release()
		}
	}
	l.input = p
}

// Release frees all local copies of payloads that l holds.
func (l *Local) Release() {
	if l.upload != nil {
		l.upload.Release()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, f := range l.files {
		f.Release()
	}
}

// spooled is the data of a step's answer that is only on the local disk, not in the payload store.
type spooled struct{ file *disk.SpoolFile }

// Spooled reports whether e's data is only on the local disk, not in the payload store.
func Spooled(e *event.Event) bool {
	_, is := e.Payload.(spooled)
	return is
}

// Unreadable reports whether the spool has lost e's data, so that the step that produced it must run again. e may be nil.
func Unreadable(e *event.Event) bool {
	return e != nil && Spooled(e) && e.Payload.(spooled).file.Unreadable()
}

func (p spooled) Size() int64 { return p.file.Size() }

func (p spooled) Open(context.Context) (io.ReadCloser, error) {
	r, err := p.file.Open()
	if err != nil {
		return nil, Error(err)
	}
	return &opened{r}, nil
}
