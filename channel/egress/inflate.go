package egress

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// inflated returns a copy of r with its gzipped data decompressed, for sending as JSON. Large data is not kept in memory: it is
// decompressed once to learn its size, and again when sent. If the data is not gzip or inflates too far, r is returned unchanged.
func (c *Client) inflated(ctx context.Context, r *Request, t clock) (*Request, error) {
	ctx, cancel := context.WithDeadline(ctx, t.deadline())
	defer cancel()
	limit := int64(c.MaxReplyBytes)
	if c.Payloads != nil {
		limit = c.Payloads.Limit()
	}
	var head []byte
	var more bool
	p := &inflating{from: r.Event}
	data, err := p.Open(ctx)
	if err == nil {
		defer data.Close()
		head, more, err = readHead(data, -1, c.inline())
	}
	if err == nil && more {
		p.size, err = io.Copy(io.Discard, io.LimitReader(io.MultiReader(bytes.NewReader(head), data), limit+1))
	}
	with := *r
	switch {
	case errors.Is(err, event.ErrPayloadUnavailable), errors.Is(err, event.ErrPayloadGone):
		return nil, err
	case err != nil, p.size > limit:
		return r, ctx.Err()
	case more:
		with.Event = r.Event.Decoded(nil, p)
	default:
		with.Event = r.Event.Decoded(head, nil)
	}
	return &with, nil
}

// inflating is a Payload that decompresses an event's data.
type inflating struct {
	from *event.Event
	size int64
}

func (p *inflating) Size() int64 { return p.size }

func (p *inflating) Open(ctx context.Context) (_ io.ReadCloser, err error) {
	raw := io.NopCloser(bytes.NewReader(p.from.Data))
	if p.from.Payload != nil {
		if raw, err = p.from.Payload.Open(ctx); err != nil {
			return nil, err
		}
	}
	z, err := gzip.NewReader(raw)
	if err != nil {
		return nil, errors.Join(err, raw.Close())
	}
	return struct {
		io.Reader
		io.Closer
	}{z, raw}, nil
}
