package compare

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// Digest is the SHA-256 of data.
type Digest = [sha256.Size]byte

// digested is a payload whose digest is known without reading it.
type digested interface{ SHA256() Digest }

func digestOf(e *event.Event) (Digest, bool) {
	if e.Payload == nil {
		return sha256.Sum256(e.Data), true
	}
	if d, ok := e.Payload.(digested); ok {
		return d.SHA256(), true
	}
	return Digest{}, false
}

// Digests is a payload store for large answers that keeps only their digest and size.
type Digests struct {
	// InMemory returns the size in bytes above which only an answer's digest is kept. Most returns the size of the largest answer
	// accepted.
	InMemory func() int
	Most     func() int64
}

var _ event.PayloadStore = Digests{}

// Threshold implements event.PayloadStore.
func (d Digests) Threshold() int { return d.InMemory() }

// Limit implements event.PayloadStore.
func (d Digests) Limit() int64 { return d.Most() }

// Store implements event.PayloadStore.
func (d Digests) Store(_ context.Context, in event.Incoming) (event.Payload, error) {
	most := d.Most()
	sum := sha256.New()
	sum.Write(in.Head)
	size := int64(len(in.Head))
	if in.Rest != nil && size <= most {
		n, err := io.Copy(sum, io.LimitReader(in.Rest, most+1-size))
		if size += n; err != nil {
			return nil, err
		}
	}
	if size > most {
		return nil, fmt.Errorf("%w: more than %d bytes", event.ErrPayloadTooLarge, most)
	}
	return digest{size, Digest(sum.Sum(nil))}, nil
}

// digest is a payload whose data was discarded after hashing.
type digest struct {
	size int64
	sum  Digest
}

func (d digest) Size() int64 { return d.size }

func (d digest) SHA256() Digest { return d.sum }

func (digest) Open(context.Context) (io.ReadCloser, error) {
	return nil, fmt.Errorf("%w: only its digest was kept", event.ErrPayloadGone)
}
