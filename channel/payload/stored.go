package payload

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/disk"
)

// claimed is a payload in a store.
type claimed struct {
	claims   *Claims
	claim    claimcheck.Claim
	lent     bool                 // a workflow run still needs the payload, so events must not delete it
	shared   atomic.Bool          // other records may refer to the payload
	retained atomic.Bool          // a retained event will still refer to the payload after this record is acked
	link     atomic.Pointer[link] // the most recent link

	upload  *claimcheck.Upload // set if Begin returned before the upload had finished
	adopted atomic.Bool        // a Local is responsible for releasing upload
}

func (p *claimed) Size() int64 { return p.claim.Size }

func (p *claimed) SHA256() [sha256.Size]byte { return p.claim.SHA256 }

// Hold implements event.Held.
func (p *claimed) Hold() (data []byte, release func()) { return p.claims.room.Hold(p.claim) }

func (p *claimed) Open(ctx context.Context) (r io.ReadCloser, err error) {
	if p.upload != nil {
		r, err = p.upload.Open(ctx)
	} else {
		r, err = p.claims.room.Open(ctx, p.claim)
	}
	if err != nil {
		return nil, Error(err)
	}
	if at, ok := r.(event.Chunked); ok {
		return &openedChunks{opened{r}, at}, nil
	}
	return &opened{r}, nil
}

type opened struct{ io.ReadCloser }

func (o *opened) Read(p []byte) (int, error) {
	n, err := o.ReadCloser.Read(p)
	if err != nil && err != io.EOF { // compare with !=, because a wrapped io.EOF is a real failure
		err = Error(err)
	}
	return n, err
}

// openedChunks is an opened payload whose bytes can be written without a copy.
type openedChunks struct {
	opened
	chunks event.Chunked
}

func (o *openedChunks) Next(most int) ([]byte, error) {
	p, err := o.chunks.Next(most)
	if err != nil && err != io.EOF { // compare with !=, because a wrapped io.EOF is a real failure
		err = Error(err)
	}
	return p, err
}

// Error wraps an error of claimcheck in the matching error of package event.
func Error(err error) error {
	kind := error(nil)
	switch {
	case errors.Is(err, claimcheck.ErrNotFound), errors.Is(err, claimcheck.ErrCorrupt):
		kind = event.ErrPayloadGone
	case errors.Is(err, claimcheck.ErrTooLarge):
		kind = event.ErrPayloadTooLarge
	case errors.Is(err, claimcheck.ErrLength):
		kind = event.ErrPayloadLength
	case errors.Is(err, claimcheck.ErrSlow):
		kind = event.ErrPayloadSlow
	case errors.Is(err, claimcheck.ErrFull):
		kind = event.ErrPayloadFull
	case errors.Is(err, claimcheck.ErrUnavailable), errors.Is(err, disk.ErrUnreadable):
		kind = event.ErrPayloadUnavailable
	default:
		return err
	}
	return fmt.Errorf("%w: %w", kind, err)
}

// lost stands in for an event's data if the record's reference to that data cannot be used. Reading it fails.
type lost struct {
	why    error
	header string // the raw claim, if the only problem is an unknown key; see otherkey.go
}

func (lost) Size() int64 { return 0 }

func (l lost) Open(context.Context) (io.ReadCloser, error) { return nil, l.why }

// Share marks e's payload as possibly referenced by other records, so that only the sweeper deletes it.
func Share(e *event.Event) {
	if p, ok := e.Payload.(*claimed); ok {
		p.shared.Store(true)
	}
}

// With returns e with its data in the stored payload p.
func With(e *event.Event, p event.Payload) *event.Event {
	stored := *e
	stored.Data, stored.Payload = nil, p
	return &stored
}

// Lost returns the error of a payload whose claim is unusable, and nil for any other payload.
func Lost(p event.Payload) error {
	gone, _ := p.(lost)
	return gone.why
}

// Object returns the name of p in its store, or "" if p is not stored.
func Object(p event.Payload) string {
	if stored, ok := p.(*claimed); ok {
		return stored.claim.Object
	}
	return ""
}

// Retainable reports whether an event with payload p can be kept for replay. A stored payload must be protected from early deletion, and
// gets that protection when its record is read. It may lack the protection if Retain was turned on only afterwards.
func Retainable(p event.Payload) bool {
	stored, ok := p.(*claimed)
	return !ok || stored.shared.Load() || stored.retained.Load()
}
