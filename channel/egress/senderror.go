package egress

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/base/socket"
)

// sendError is the error of an attempt that had no usable answer.
type sendError struct {
	to  string // the target's URL with secrets hidden
	err error
}

func (e *sendError) Error() string { return "post to " + e.to + ": " + e.err.Error() }
func (e *sendError) Unwrap() error { return e.err }

// sendFailed returns the Result of an attempt without an answer.
func sendFailed(t *Target, err error) Result { return Result{Err: &sendError{t.Display(), err}} }

// brokenAnswer marks the error of a connection that ended in the middle of a response.
type brokenAnswer struct{ error }

func (b brokenAnswer) Unwrap() error { return b.error }

// http2Ended matches the errors of a reset stream and of a closed connection, whose types net/http does not export.
var http2Ended = regexp.MustCompile(`stream error: .*received from peer|http2: server sent GOAWAY and closed`)

// markBroken wraps an error from reading a response in brokenAnswer, if the server has cut the response short.
func markBroken(err error) error {
	if !errors.Is(err, event.ErrPayloadUnavailable) && (errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		errors.Is(err, event.ErrPayloadLength) || socket.IsReset(err) || errors.Is(err, net.ErrClosed) || http2Ended.MatchString(err.Error())) {
		return brokenAnswer{err}
	}
	return err
}

// answerBody is a response body that wraps connection errors in brokenAnswer. That must happen before decompression, after which a broken
// connection looks the same as corrupt gzip data.
type answerBody struct{ io.ReadCloser }

func (b answerBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		err = markBroken(err)
	}
	return n, err
}

// why describes a failed attempt that has no response body, for use in a dead letter. It returns nil if the status is explanation
// enough. The text omits the URL, which the dead letter carries in a separate attribute.
func (r *Result) why(timeout time.Duration) []byte {
	if r.Err == nil || r.Status > 299 {
		return nil
	}
	// If the attempt's time ends while net/http connects, the error says no more than that.
	lateToConnect := errors.Is(r.Err, ErrDial) && errors.Is(r.Err, context.DeadlineExceeded) && !errors.As(r.Err, new(*net.OpError))
	switch late := r.outcome() == late || lateToConnect; {
	case late && timeout > 0:
		return fmt.Appendf(nil, "no answer within %v", timeout)
	case late:
		return []byte("no answer in time")
	}
	err := r.Err
	if s := (*sendError)(nil); errors.As(err, &s) {
		err = s.err
	}
	text := strings.ReplaceAll(err.Error(), "\n", "; ") // errors.Join separates errors with newlines
	return []byte(text[:min(len(text), MaxErrorBody)])
}

// filterError is the JSON body that Knative's broker-filter service returns when a Trigger's subscriber fails. It is parsed so
// that the dead letter can name that subscriber instead of the service.
type filterError struct {
	Destination string `json:"errdestination"`
	Body        []byte `json:"errresponsebody"`
}

// maxFilterError limits a filterError body, in bytes. It is large because the body contains the subscriber's whole response.
const maxFilterError = 256 << 10

// isFilter reports whether u points to Knative's broker-filter Service, in any namespace and cluster domain.
func isFilter(u *url.URL) bool {
	labels := strings.SplitN(u.Hostname(), ".", 4)
	return len(labels) > 2 && labels[0] == "broker-filter" && labels[2] == "svc"
}

// shorten cuts an error response from Knative's broker-filter service down to MaxErrorBody bytes, and keeps its JSON valid.
func shorten(body []byte) []byte {
	var e filterError
	if len(body) <= MaxErrorBody || json.Unmarshal(body, &e) != nil {
		return body[:min(len(body), MaxErrorBody)]
	}
	frame, err := json.Marshal(filterError{Destination: e.Destination, Body: []byte{}})
	if room := (MaxErrorBody - len(frame)) / 4 * 3; err == nil && room > 0 {
		e.Body = e.Body[:min(len(e.Body), room)]
		if body, err = json.Marshal(e); err == nil {
			return body
		}
	}
	return nil
}

// unwrap returns the URL and response body to report for a failed delivery. Knative's broker-filter service only relays a subscriber's
// failure. So if dest is that service, unwrap extracts the subscriber's URL and response from the body.
func unwrap(dest string, body []byte) (string, []byte) {
	u, err := url.Parse(dest)
	if err != nil || !isFilter(u) {
		return dest, body
	}
	var e filterError
	if json.Unmarshal(body, &e) != nil || e.Destination == "" {
		return dest, body
	}
	return e.Destination, e.Body
}
