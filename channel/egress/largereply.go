package egress

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// takeLarge reads reply data that exceeds the payload threshold.
func (c *Client) takeLarge(ctx context.Context, r *Request, times clock, reply *event.Event, in event.Incoming) (replyBody, error) {
	switch {
	case r.ReplyMemory == nil, in.Length > c.Payloads.Limit():
	case in.Length < 0:
		if data, err := readGrowing(r.ReplyMemory, &in, c.Payloads.Limit()); data != nil || err != nil {
			return replyBody{data: data, whole: true, end: true}, err
		}
	case r.ReplyMemory.Take(in.Length):
		return takeWhole(r, times, reply, in)
	case r.Relay != nil:
		return c.passOn(ctx, r, times, reply, in)
	}
	return c.store(ctx, r, times, reply, in)
}

// takeWhole reads a reply's data into memory when its length is known, and offers to stream the data to the next step as it
// arrives. Data of up to maxLean bytes is not streamed, because sending it afterwards in a single write is faster.
func takeWhole(r *Request, times clock, reply *event.Event, in event.Incoming) (replyBody, error) {
	var s *Stream
	if r.Relay != nil && in.Length > maxLean {
		s = offer(r, times, reply, in.Length)
	}
	data := make([]byte, in.Length)
	var err error
	if s != nil {
		_, err = s.fill(data, in.Rest, 0)
	} else {
		_, err = io.ReadFull(in.Rest, data)
	}
	return replyBody{data: data, whole: true, end: true}, unexpected(err)
}

// passOn handles a reply that is too large for memory by streaming it to the next step. If that is not possible, or the next step reads too
// slowly, it stores the reply instead.
func (c *Client) passOn(ctx context.Context, r *Request, times clock, reply *event.Event, in event.Incoming) (replyBody, error) {
	window, giveBack := r.Relay.Lend(streamWindow)
	if window == 0 {
		return c.store(ctx, r, times, reply, in)
	}
	var s *Stream
	if window < in.Length {
		s = offer(r, times, reply, in.Length)
	}
	if s == nil {
		giveBack()
		return c.store(ctx, r, times, reply, in)
	}
	s.giveBack = giveBack
	// While we wait for the next step to read, the timeout of the replying step keeps running. So wait for at most a quarter of that
	// timeout.
	filled, err := s.fill(make([]byte, window), in.Rest, times.timeout/4)
	if err != nil {
		return replyBody{}, err
	}
	if !filled {
		unread := s.unread(in.Rest)
		if !s.isPassed() {
			unread.Same = r.Event.Payload
		}
		unread.Owner, unread.ContentType = r.ReplyOwner, reply.DataContentType
		if reply.Payload, err = c.keep(ctx, r, times, reply, unread); err != nil {
			return replyBody{}, err
		}
		s.continueIn(reply.Payload)
	}
	if s.isPassed() {
		reply.Payload = passed(in.Length)
	}
	return replyBody{reply: reply, end: true}, nil
}

// offer offers to stream a reply to the next step. It returns the Stream, or nil if the offer is declined.
func offer(r *Request, times clock, reply *event.Event, size int64) *Stream {
	s, answer := newStream(size), *reply
	answer.Data, answer.Payload, answer.Transport = nil, s, slices.Clone(reply.Transport)
	answer.Continue(r.Event)
	if event.StructuredOnly(&answer) {
		return nil
	}
	r.Relay.Offer(&answer, s, times.worked)
	if s.cancel == nil {
		return nil
	}
	return s
}

// readGrowing reads data of unknown length into a buffer that doubles when full. It gives up and returns nil if it cannot reserve more
// memory, or if the data exceeds the limit. It then leaves the bytes read so far in in.Head, so the caller can still store everything.
func readGrowing(m ReplyMemory, in *event.Incoming, limit int64) ([]byte, error) {
	if !m.Take(int64(cap(in.Head))) {
		return nil, nil
	}
	for data := in.Head; ; {
		if len(data) == cap(data) {
			if int64(len(data)) > limit || !m.Take(int64(len(data))) {
				in.Head = data
				return nil, nil
			}
			data = slices.Grow(data, len(data))
		}
		n, err := in.Rest.Read(data[len(data):cap(data)])
		data = data[:len(data)+n]
		switch {
		case errors.Is(err, io.EOF) && int64(len(data)) > limit:
			in.Head, in.Rest = data, bytes.NewReader(nil)
			return nil, nil
		case errors.Is(err, io.EOF):
			return data, nil
		case err != nil:
			return nil, err
		}
	}
}
