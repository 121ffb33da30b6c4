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

// answer is a complete response, whichever client read it.
type answer struct {
	status     int
	retryAfter string
	header     []event.Attribute
	body       []byte // owned by the reply event, if the body is one
	// reply is the event, if its data is too large for memory; body is empty then.
	reply *event.Event
	// tooBig says which limit a reply exceeds, "" if it exceeds none.
	tooBig string
	// unread: there is a large body, and the header shows that it is no event.
	unread bool
}

// NotSentHeader marks a 503 with which a sidecar says that it has not passed the request on to its step.
const NotSentHeader = "Sidestep-Not-Sent"

// ErrNotSent is in Result.Err of an answer with NotSentHeader, beside ErrStatus.
var ErrNotSent = errors.New("the step has not got the event")

// mayReply reports whether an answer of a status may carry a reply event. 202 means accepted:
// its body, if any, is no reply.
func mayReply(status int) bool {
	return status >= 200 && status <= 299 && status != http.StatusAccepted && status != http.StatusNoContent
}

// maxDrain is the most that is read and thrown away of a body, so that its connection can be
// kept.
const maxDrain = 64 << 10

// wanted returns how many bytes to read of a body that is no reply.
func (r *Request) wanted(status int) int64 {
	if status > 299 {
		return int64(max(r.MaxRefusal, MaxErrorBody))
	}
	return MaxErrorBody
}

// readStart reads the first most bytes of a body that is no reply, or enough to parse a
// broker filter's error (see filterError). length is negative if it is not known. No more is read,
// as the status has decided the outcome and a body without end must not hold up the attempt. end
// reports whether r was read to its end, so that the connection can be used again.
func readStart(r io.Reader, length, most int64, filter bool) (start []byte, end bool, err error) {
	if filter {
		most = maxFilterError
		defer func() { start = shorten(start) }()
	}
	if length >= 0 {
		most = min(most, length)
	}
	start, err = io.ReadAll(io.LimitReader(r, most))
	n := int64(len(start))
	switch {
	case err != nil:
		return start, false, err
	case length < 0:
		return start, n < most, nil
	case n < most:
		return start, false, io.ErrUnexpectedEOF
	case length > maxDrain:
		return start, false, nil
	}
	_, err = io.CopyN(io.Discard, r, length-n)
	return start, err == nil, nil
}

// resetAfterRefusal reports whether a body broke off because the server has refused the event without reading it to
// its end, and has closed the connection. The status counts then, with the text that has come.
func resetAfterRefusal(status int, err error) bool { return status > 299 && socket.IsReset(err) }

// readable returns the beginning of a failing body as text for people. It is a copy, and
// decompressed if the step used gzip without being asked to.
func readable(header []event.Attribute, body []byte, most int) []byte {
	if gunzip.Is(peek(header, "Content-Encoding")) {
		if z, err := gzip.NewReader(bytes.NewReader(body)); err == nil {
			// The body may have been cut off, so errors are ignored.
			if text, _ := io.ReadAll(io.LimitReader(z, int64(most))); len(text) > 0 {
				return text
			}
		}
	}
	return append([]byte(nil), body[:min(len(body), most)]...)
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
		// The step has succeeded and answered with something else, or nothing.
		r.Discarded = len(a.body) > 0 || a.unread
	default:
		// The answer claims to be an event, but is invalid. Dropping it would end the flow without a
		// trace; a dead letter shows the failure.
		r.Err = fmt.Errorf("%w: %w", ErrReply, err)
	}
	return r
}
