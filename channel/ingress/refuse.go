package ingress

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// Retry-After values. A full backend usually takes longer to recover than an unavailable one.
const (
	retryAfter     = time.Second
	retryAfterFull = 5 * time.Second
)

// refusal is an error that carries the HTTP response for a rejected request.
type refusal struct {
	status int
	text   string
	// retryAfter is 0 if retrying the same request will not help.
	retryAfter time.Duration
	// cut is true if the server aborted reading the body.
	cut bool
	// origin, if set, redirects the client to the same path and query at that origin.
	origin string
}

func (r refusal) Error() string { return r.text }

// Refuse returns an error with which Handler.Admit rejects a request. text is shown to the sender.
func Refuse(status int, text string) error { return refusal{status: status, text: text} }

// Redirect returns an error with which Handler.AdmitLink redirects a request to another origin, such as "https://host".
func Redirect(origin, text string) error {
	return refusal{status: http.StatusTemporaryRedirect, text: text, origin: origin}
}

// tooLarge returns the refusal for an event or a batch that exceeds limit.
func tooLarge(what string, size, limit int64) refusal {
	return refusal{
		status: http.StatusRequestEntityTooLarge,
		text:   fmt.Sprintf("%s has %d bytes: at most %d are accepted", what, size, limit),
	}
}

// quotaSpent returns the refusal for a namespace that has used up its quota. Other namespaces are not affected.
func quotaSpent(whose, but string) refusal {
	return refusal{
		status: http.StatusServiceUnavailable, retryAfter: retryAfterFull,
		text: whose + "; the event was not stored" + but,
	}
}

func backlogText(e *channel.BacklogError) string {
	return fmt.Sprintf("the channel %s has %d events to deliver, and may have %d", e.Channel, e.Events, e.Limit)
}

// refuse returns the response for err.
func (x *exchange) refuse(err error) answer {
	r := classify(err, x.MaxEventBytes)
	// A cancelled context means that the client disconnected, unless we cancelled it ourselves by aborting the upload (r.cut).
	if x.request.Context().Err() != nil && !r.cut {
		return answer{status: statusClientGone}
	}
	var location string
	if r.origin != "" {
		location = r.origin + (&url.URL{Path: x.request.Path(), RawQuery: x.request.Query()}).RequestURI()
	}
	return answer{
		status: r.status, text: r.text, retryAfter: r.retryAfter, location: location,
		// Close the connection, as http.MaxBytesReader does. Otherwise the server would drain the body before responding.
		closing: r.status == http.StatusRequestEntityTooLarge || x.unread,
	}
}

// classify maps an error to an answer. The texts help a client to act, and reveal no internals.
func classify(err error, limit int) refusal {
	var r refusal
	var logs *backend.QuotaError
	var payloads *claimcheck.QuotaError
	var backlog *channel.BacklogError
	var refused *channel.RefusedError
	switch {
	case errors.As(err, &r):
		return r
	case errors.Is(err, panics.ErrInternal): // a panic in one of the payload store's goroutines
		return refusal{status: internalError.status, text: internalError.text}
	case errors.Is(err, event.ErrAttributes):
		return refusal{status: http.StatusRequestHeaderFieldsTooLarge, text: err.Error()}
	case errors.Is(err, event.ErrEncoding):
		return refusal{status: http.StatusUnsupportedMediaType, text: err.Error()}
	case errors.Is(err, event.ErrNotCloudEvent), errors.Is(err, event.ErrInvalid), errors.Is(err, event.ErrBatch):
		return refusal{status: http.StatusBadRequest, text: err.Error()}
	case errors.Is(err, backend.ErrTooLarge):
		return refusal{
			status: http.StatusRequestEntityTooLarge,
			text:   fmt.Sprintf("the event is too large for the backend: at most %d bytes are accepted", limit),
		}
	case errors.Is(err, backend.ErrNotFound):
		// The channel has no log. Ask for a retry, because soon either the log will exist or the channel will be gone.
		return refusal{
			status: http.StatusServiceUnavailable, retryAfter: retryAfter,
			text: "the log of the channel is being made or removed; send the event again",
		}
	case errors.As(err, &refused):
		return refusal{status: http.StatusServiceUnavailable, retryAfter: retryAfter, text: refused.Error() + "; send the event again"}
	case errors.As(err, &logs):
		return quotaSpent("the events of namespace "+logs.Namespace+" that wait for their subscribers have used up its quota", "")
	case errors.As(err, &payloads):
		return quotaSpent("the large payloads of namespace "+payloads.Namespace+" have used up its quota", "; events below the threshold are accepted unless they lead to large data")
	case errors.As(err, &backlog):
		return quotaSpent(backlogText(backlog), "")
	case errors.Is(err, backend.ErrFull):
		return refusal{
			status:     http.StatusServiceUnavailable,
			text:       "the backend is full; the event was not stored",
			retryAfter: retryAfterFull,
		}
	}
	if errors.Is(err, event.ErrPayloadUnavailable) {
		return refusal{
			status:     http.StatusServiceUnavailable,
			text:       "the store for large payloads is unavailable or full; events below the threshold are accepted",
			retryAfter: retryAfterFull,
		}
	}
	// Ask the client to retry after any other error, such as ErrUnavailable, ErrClosed or ErrSealed (the log is about to move).
	return refusal{
		status:     http.StatusServiceUnavailable,
		text:       "the backend did not confirm the event; send it again",
		retryAfter: retryAfter,
	}
}

// isExemptFrom reports whether err is a backlog limit, and the event is already inside the flow. A step's answer comes over HTTP if an
// EventPolicy must check it, and a refusal would use up its attempts. withContext verifies the header later.
func (x *exchange) isExemptFrom(err error) bool {
	var backlog *channel.BacklogError
	return errors.As(err, &backlog) && !x.channel.Entrance() && x.request.Field(flow.ContextHeader) != ""
}
