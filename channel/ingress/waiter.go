package ingress

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/event"
)

// waiter is a request that waits for a flow's answer. It holds no references into the request, so the server may free the
// request's buffers. It must be closed.
type waiter struct {
	call       *callers.Call
	wait       time.Duration // the granted "Prefer: wait" time; negative if not requested
	deadline   time.Time
	location   string
	run        string // value of the RunHeader
	structured bool   // the answer is wanted in structured mode
	named      bool   // the client has chosen the token
	repeat     bool   // the event is a duplicate, and gets the original run's answer
	asks       bool   // the request is a GET of the answer URL

	answer callers.Answer
	err    error // why there is no answer
}

// await waits until the given time at most, and reports whether the response is known by then.
func (w *waiter) await(ctx context.Context, until time.Time) bool {
	if w.named {
		w.call.Accepted(ctx) // persist the token now, so that the client can poll even if this process dies
	}
	if w.asks && w.err == nil {
		// Look up the token before waiting, so that requests with made-up tokens cannot use up the waiting slots.
		w.answer, w.err = w.call.Look(ctx)
		if !errors.Is(w.err, callers.ErrPending) {
			return true
		}
	}
	last := !until.Before(w.deadline)
	if last {
		until = w.deadline
	}
	var found bool
	if w.answer, found = w.call.Await(ctx, until); found {
		w.err = nil
		return true
	}
	w.err = callers.ErrPending
	return last || !w.call.Waits()
}

// response stops waiting and returns the response. Call it after await, and close the Body.
func (w *waiter) response(ctx context.Context) *http.Response {
	waited := w.err == nil || w.call.Waits()
	if a, handed := w.call.Leave(); handed {
		w.answer, w.err = a, nil
	}
	r := w.outcome(ctx)
	if w.wait >= 0 && waited {
		r.Header.Set("Preference-Applied", "wait="+strconv.Itoa(int(w.wait/time.Second)))
	}
	if w.run != "" {
		r.Header.Set(RunHeader, w.run)
	}
	if w.repeat {
		r.Header.Set(RepeatHeader, "true")
	}
	// The content comes from a step but is served from our origin, so browsers must not execute it.
	r.Header.Set("Content-Security-Policy", "sandbox; default-src 'none'")
	r.Header.Set("X-Content-Type-Options", "nosniff")
	r.Header.Set("Cache-Control", "private, no-store")
	return r
}

func (w *waiter) outcome(ctx context.Context) *http.Response {
	switch f, err := w.answer.Failure, w.err; {
	case errors.Is(err, callers.ErrPending):
		w.call.Accepted(ctx)
		r := textResponse(http.StatusAccepted, "the event is accepted, and its flow has not answered yet: GET "+w.location)
		r.Header.Set("Location", w.location)
		r.Header.Set("Retry-After", "1")
		return r
	case errors.Is(err, callers.ErrUnknown) && !w.call.StoreIsBehind():
		return problemResponse(http.StatusNotFound, "no event with this token is under way, or was answered within the last 24 hours", nil)
	case err != nil:
		return w.storeUnavailable(ctx)
	case f != nil && f.Cancelled:
		return problemResponse(http.StatusGone, "the run was cancelled", f)
	case f != nil && f.Erased:
		return problemResponse(http.StatusGone, "the run has ended, and its answer was erased", nil)
	case f != nil:
		return problemResponse(http.StatusBadGateway, "step "+f.Step+": "+f.Reason, f)
	case w.answer.Event == nil:
		return newResponse(http.StatusNoContent, nil)
	}
	return w.eventResponse(ctx, w.answer.Event)
}

// storeUnavailable returns the response for an answer that cannot be read now. A POST gets a 202, because its event is accepted
// and must not be sent again.
func (w *waiter) storeUnavailable(ctx context.Context) *http.Response {
	r := problemResponse(http.StatusServiceUnavailable, "the payload store, where answers are, is unavailable: ask again", nil)
	if !w.asks {
		w.call.Accepted(ctx)
		r = textResponse(http.StatusAccepted, "the event is accepted, but its answer cannot be read from the payload store: GET "+w.location)
		r.Header.Set("Location", w.location)
	}
	r.Header.Set("Retry-After", strconv.Itoa(int(retryAfterFull/time.Second)))
	return r
}

func (w *waiter) eventResponse(ctx context.Context, e *event.Event) *http.Response {
	structured := w.structured && e.ContentEncoding() == "" || event.StructuredOnly(e)
	header := http.Header{}
	r := newResponse(http.StatusOK, event.AppendMessage(header.Add, e, structured))
	r.Header = header
	if e.Payload == nil {
		return r
	}
	data, err := e.Payload.Open(ctx)
	if errors.Is(err, event.ErrPayloadGone) {
		return problemResponse(http.StatusGone, "the data of the answer is no longer in the payload store", nil)
	} else if err != nil {
		return w.storeUnavailable(ctx)
	}
	r.Body, r.ContentLength = data, e.Size()
	if structured {
		var doc io.Reader
		doc, r.ContentLength = event.StructuredStream(e, data)
		r.Body = struct {
			io.Reader
			io.Closer
		}{doc, data}
	}
	return r
}

func (w *waiter) close() { w.call.Close() }

func newResponse(status int, body []byte) *http.Response {
	return &http.Response{
		StatusCode: status, ProtoMajor: 1, ProtoMinor: 1, Header: http.Header{},
		Body: io.NopCloser(bytes.NewReader(body)), ContentLength: int64(len(body)),
	}
}

func textResponse(status int, text string) *http.Response {
	r := newResponse(status, []byte(text+"\n"))
	r.Header.Set("Content-Type", "text/plain; charset=utf-8")
	return r
}

// problemResponse returns problem details as in RFC 9457. f may be nil.
func problemResponse(status int, detail string, f *callers.Failure) *http.Response {
	body, _ := json.Marshal(struct { // marshaling strings and numbers cannot fail
		Title  string `json:"title"`
		Status int    `json:"status"`
		Detail string `json:"detail"`
		*callers.Failure
	}{http.StatusText(status), status, detail, f})
	r := newResponse(status, append(body, '\n'))
	r.Header.Set("Content-Type", "application/problem+json")
	return r
}
