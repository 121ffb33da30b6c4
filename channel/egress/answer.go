package egress

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/base/gunzip"
	"github.com/sidestep-dev/sidestep/internal/base/socket"
)

// answer is a complete HTTP response, read either by our own client (lean.go) or by net/http.
type answer struct {
	status     int
	retryAfter string
	header     []event.Attribute
	body       []byte // if the body is an event, that event takes ownership of the slice
	// reply is set instead of body if the event's data is too large for memory.
	reply *event.Event
	// tooBig says which limit a reply exceeds, "" if it exceeds none.
	tooBig string
	// unread is true if a large body was skipped because the header shows that it is not an event.
	unread bool
}

// NotSentHeader is set on a 503 by a sidecar that has not forwarded the request to its step.
const NotSentHeader = "Sidestep-Not-Sent"

// ErrNotSent is wrapped in Result.Err, together with ErrStatus, if the response carries NotSentHeader.
var ErrNotSent = errors.New("the step has not got the event")

// mayReply reports whether a response with this status may carry a reply event. The body of a 202 is never a reply.
func mayReply(status int) bool {
	return status >= 200 && status <= 299 && status != http.StatusAccepted && status != http.StatusNoContent
}

// maxDrain is the size of the largest body that is read and discarded so that its connection can be reused.
const maxDrain = 64 << 10

// wanted returns how many bytes to read from a response body that is not a reply event.
func (r *Request) wanted(status int) int64 {
	if status > 299 {
		return int64(max(r.MaxRefusal, MaxErrorBody))
	}
	return MaxErrorBody
}

// readStart reads only the start of a response body that is not an event, because the body could be endless. It reports whether it reached
// the end, in which case the connection can be reused.
//
// A negative length means unknown. Set "filter" if the response comes from Knative's broker-filter service.
func readStart(r io.Reader, length, limit int64, filter bool) (start []byte, end bool, err error) {
	if filter {
		limit = maxFilterError
		defer func() { start = shorten(start) }()
	}
	if length >= 0 {
		limit = min(limit, length)
	}
	start, err = io.ReadAll(io.LimitReader(r, limit))
	n := int64(len(start))
	switch {
	case err != nil:
		return start, false, err
	case length < 0:
		return start, n < limit, nil
	case n < limit:
		return start, false, io.ErrUnexpectedEOF
	case length > maxDrain:
		return start, false, nil
	}
	_, err = io.CopyN(io.Discard, r, length-n)
	return start, err == nil, nil
}

// resetAfterRefusal reports whether the response body was cut short because the server rejected the event and closed the
// connection without reading the whole request. The status and the partial body are still used in that case.
func resetAfterRefusal(status int, err error) bool { return status > 299 && socket.IsReset(err) }

// readable returns a copy of an error body, cut to the limit. It decompresses gzip, which some steps send although we did not ask for it.
func readable(header []event.Attribute, body []byte, limit int) []byte {
	if gunzip.Is(peek(header, "Content-Encoding")) {
		if z, err := gzip.NewReader(bytes.NewReader(body)); err == nil {
			// The body may have been cut off, so errors are ignored.
			if text, _ := io.ReadAll(io.LimitReader(z, int64(limit))); len(text) > 0 {
				return text
			}
		}
	}
	return append([]byte(nil), body[:min(len(body), limit)]...)
}

// result interprets the response to an event. The classes of status codes and the rules for a reply
// follow Knative's data plane contract (knative/specs, eventing/data-plane.md).
func result(a answer, request *Request) Result {
	r, sent := Result{Status: a.status}, request.Event
	if a.status < 200 || a.status > 299 {
		r.Body = readable(a.header, a.body, MaxErrorBody)
		if request.MaxRefusal > 0 {
			r.Refusal = &Response{Header: map[string]string{}, Body: readable(a.header, a.body, request.MaxRefusal)}
			for _, field := range a.header {
				r.Refusal.addField(field.Name, field.Value)
			}
		}
		r.RetryAfter = retryAfter(a.status, a.retryAfter, time.Now())
		r.Err = fmt.Errorf("%w: status %d", ErrStatus, a.status)
		if a.status == http.StatusServiceUnavailable && peek(a.header, NotSentHeader) != "" {
			r.Err = fmt.Errorf("%w: %w", r.Err, ErrNotSent)
		}
		return r
	}
	if !mayReply(a.status) {
		return r
	}
	if a.tooBig != "" {
		r.Err = fmt.Errorf("%w: %s", ErrReply, a.tooBig)
		return r
	}
	if a.reply != nil {
		a.reply.Continue(sent)
		r.Reply = a.reply
		return r
	}
	reply, err := event.FromFields(a.header, a.body)
	switch {
	case err == nil:
		reply.Continue(sent)
		reply.TakeContextOf(sent)
		r.Reply = reply
	case errors.Is(err, event.ErrNotCloudEvent):
		// The step succeeded, and its response is empty or is not an event.
		r.Discarded = len(a.body) > 0 || a.unread
	default:
		// The response claims to be an event but is invalid. Fail, because ignoring it would end the flow without a trace.
		r.Err = fmt.Errorf("%w: %w", ErrReply, err)
	}
	return r
}
