package egress

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// ErrReplyNotStored is wrapped in an attempt's error if the target answered, but the payload store failed to store the reply.
var ErrReplyNotStored = errors.New("its answer cannot be stored")

// replyBody is the body of a response, as takeBody returns it.
type replyBody struct {
	// If the whole body is in memory, it is in "data". Otherwise "reply" holds the decoded event, or nil if the body is not an event.
	data   []byte
	whole  bool
	reply  *event.Event
	end    bool // the body was read to its end
	unread bool // a large body was skipped because it is not an event
	tooBig string
	moved  time.Duration // time spent transferring a large body
}

// inline returns the size of the largest body that is always read into memory, whatever its content type.
func (c *Client) inline() int {
	if c.Payloads == nil {
		return c.MaxReplyBytes
	}
	return min(c.Payloads.Threshold(), c.MaxReplyBytes)
}

// readBefore reads the bytes that precede the event in a body; see Request.Before.
func readBefore(r *Request, fields []string, body io.Reader) ([]byte, error) {
	if r.Before == nil {
		return nil, nil
	}
	n := r.Before(fields)
	if n <= 0 {
		return nil, nil
	}
	b := make([]byte, n)
	if _, err := io.ReadFull(body, b); err != nil {
		return nil, unexpected(err)
	}
	return b, nil
}

// takeBody reads a response body that may be a reply event. A small body stays in memory. A body above the payload threshold goes to
// Request.ReplyMemory, the next step or the payload store. A negative length means unknown.
func (c *Client) takeBody(
	ctx context.Context, r *Request, times clock, header []event.Attribute, body io.Reader, length int64,
) (replyBody, error) {
	head, more, err := readHead(body, length, c.inline())
	times.worked = time.Since(times.began) - times.sending
	switch {
	case err != nil:
		return replyBody{}, err
	case !more:
		return replyBody{data: head, whole: true, end: true}, nil
	case c.Payloads == nil:
		return replyBody{tooBig: fmt.Sprintf("larger than %d bytes", c.MaxReplyBytes)}, nil
	case event.IsStructured(all(header)):
		return c.takeStructured(ctx, r, times, header, head, body)
	}
	reply, err := event.FromFields(header, nil)
	if err != nil {
		// The header shows that this is not a valid event, so the body is not needed.
		return replyBody{data: nil, whole: true, unread: true}, nil // ignore err: result() decodes the reply again and handles the error
	}
	began := time.Now()
	t, err := c.takeLarge(ctx, r, times, reply, event.Incoming{Head: head, Rest: body, Length: length})
	t.moved = moving(time.Since(began), t.size())
	return t, err
}

// readHead reads a body into memory up to the given limit, and reports whether more remains. It reads nothing if the declared length
// already exceeds the limit.
func readHead(body io.Reader, length int64, inline int) (head []byte, more bool, err error) {
	switch {
	case length > int64(inline):
		return nil, true, nil
	case length >= 0:
		head = make([]byte, length)
		_, err = io.ReadFull(body, head)
		return head, false, unexpected(err)
	}
	head, err = io.ReadAll(io.LimitReader(body, int64(inline)+1))
	return head, len(head) > inline, err
}

// takeStructured reads an event in structured mode. Parsing needs the whole body in memory, so large data is stored afterwards.
func (c *Client) takeStructured(
	ctx context.Context, r *Request, times clock, header []event.Attribute, head []byte, body io.Reader,
) (replyBody, error) {
	limit := max(c.MaxReplyBytes, r.MaxStructured)
	fits := max(c.MaxReplyBytes, min(limit, c.OversizedReplyBytes))
	doc, _, err := readHead(io.MultiReader(bytes.NewReader(head), body), -1, c.MaxReplyBytes)
	if err == nil && len(doc) > c.MaxReplyBytes && len(doc) <= fits {
		select {
		case c.oversized <- struct{}{}:
			defer func() { <-c.oversized }()
			doc, _, err = readHead(io.MultiReader(bytes.NewReader(doc), body), -1, fits)
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
	}
	switch {
	case err != nil:
		return replyBody{}, err
	case len(doc) > limit:
		return replyBody{tooBig: fmt.Sprintf("larger than %d bytes, the most in structured mode: answer in binary mode "+
			"(send.binary in a Python function) or raise claim-check.maxStructuredBytes", limit)}, nil
	case len(doc) > fits:
		return replyBody{}, fmt.Errorf("%w: no memory for over %d bytes in structured mode: answer in binary mode", event.ErrPayloadUnavailable, fits)
	}
	reply, err := event.FromFields(header, doc)
	if err != nil || len(reply.Data) <= c.Payloads.Threshold() || r.ReplyMemory != nil && r.ReplyMemory.Take(int64(len(doc))) {
		return replyBody{data: doc, whole: true, end: true}, nil // ignore err: result() decodes the reply again and handles any error
	}
	data := reply.Data
	reply.Data = nil
	t, err := c.store(ctx, r, times, reply, event.Incoming{Head: data, Length: int64(len(data))})
	return t, err
}

// keep stores a reply's data. It tries the request's Spooler first, which is faster, and falls back to the payload store.
func (c *Client) keep(ctx context.Context, r *Request, times clock, reply *event.Event, in event.Incoming) (event.Payload, error) {
	if s, ok := r.ReplyMemory.(Spooler); ok && in.Length <= c.Payloads.Limit() {
		if p, err := s.Spool(ctx, reply, in, times.worked); p != nil || err != nil {
			return p, err
		}
	}
	return c.Payloads.Store(ctx, in)
}

func (c *Client) store(ctx context.Context, r *Request, times clock, reply *event.Event, in event.Incoming) (replyBody, error) {
	in.Owner, in.ContentType, in.Same = r.ReplyOwner, reply.DataContentType, r.Event.Payload
	p, err := c.keep(ctx, r, times, reply, in)
	if errors.Is(err, event.ErrPayloadTooLarge) {
		return replyBody{tooBig: fmt.Sprintf("larger than %d bytes", c.Payloads.Limit())}, nil
	}
	if errors.Is(err, event.ErrPayloadUnavailable) {
		err = fmt.Errorf("%w: %w", ErrReplyNotStored, err)
	}
	if err != nil {
		return replyBody{}, err
	}
	reply.Payload = p
	return replyBody{reply: reply, end: true}, nil
}

func all(fields []event.Attribute) iter.Seq2[string, string] {
	return func(yield func(string, string) bool) {
		for i := range fields {
			if !yield(fields[i].Name, fields[i].Value) {
				return
			}
		}
	}
}
