package egress

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// takeLarge reads the data of a reply that is beyond the threshold.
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

// takeWhole reads data of a known length into memory. The next step may read it meanwhile, unless it is so little that
// one write of the lean client is quicker.
func takeWhole(r *Request, times clock, reply *event.Event, in event.Incoming) (replyBody, error) {
	var s *Stream
	if r.Relay != nil && in.Length > mostLean {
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

// passOn has the next step read data that is too large to be kept in memory. If no step does, or it does not keep up,
// the data is spooled or stored.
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
	// To wait for the next step must not use up the timeout of the answering step.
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

// offer returns the Stream from which the next step reads a reply, or nil if no step does.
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

// readGrowing reads data of unknown length into a buffer that doubles whenever it is full. If there is no room for the
// data, or it has more than most bytes, it returns nil, and in still yields everything.
func readGrowing(m ReplyMemory, in *event.Incoming, most int64) ([]byte, error) {
	if !m.Take(int64(cap(in.Head))) {
		return nil, nil
	}
	for data := in.Head; ; {
		if len(data) == cap(data) {
			if int64(len(data)) > most || !m.Take(int64(len(data))) {
				in.Head = data
				return nil, nil
			}
			data = slices.Grow(data, len(data))
		}
		n, err := in.Rest.Read(data[len(data):cap(data)])
		data = data[:len(data)+n]
		switch {
		case errors.Is(err, io.EOF) && int64(len(data)) > most:
			in.Head, in.Rest = data, bytes.NewReader(nil)
			return nil, nil
		case errors.Is(err, io.EOF):
			return data, nil
		case err != nil:
			return nil, err
		}
	}
}
