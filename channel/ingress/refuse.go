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
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// How long a client is asked to wait. A full backend takes longer to get room
// than a broker to come back.
const (
	retryAfter     = time.Second
	retryAfterFull = 5 * time.Second
)

// refusal is an answer other than 202.
type refusal struct {
	status int
	text   string
	// retryAfter is 0 where coming again as it is will not help.
	retryAfter time.Duration
	// cut: we have ended the reading of the body.
	cut bool
	// origin, if set, serves the request's path and query.
	origin string
}

func (r refusal) Error() string { return r.text }

// Refuse returns the error of a Handler.Admit that lets nobody in; text is for the sender.
func Refuse(status int, text string) error { return refusal{status: status, text: text} }

// Redirect returns the error of a Handler.AdmitLink that has the request repeated at an origin, such as "https://host".
func Redirect(origin, text string) error {
	return refusal{status: http.StatusTemporaryRedirect, text: text, origin: origin}
}

func tooLarge(size, limit int64) refusal {
	return refusal{
		status: http.StatusRequestEntityTooLarge,
		text:   fmt.Sprintf("the event has %d bytes: at most %d are accepted", size, limit),
	}
}

// quotaSpent returns the refusal for a namespace that has used up its quota. Other namespaces go on.
func quotaSpent(whose, but string) refusal {
	return refusal{
		status: http.StatusServiceUnavailable, retryAfter: retryAfterFull,
		text: whose + "; the event was not stored" + but,
	}
}

// refuse returns the answer that err calls for.
func (x *exchange) refuse(err error) answer {
	r := classify(err, x.MaxEventBytes)
	// To net/http a client whose body we no longer read has gone, too.
	if x.request.Context().Err() != nil && !r.cut {
		return answer{status: statusClientGone}
	}
	var location string
	if r.origin != "" {
		location = r.origin + (&url.URL{Path: x.request.Path(), RawQuery: x.request.Query()}).RequestURI()
	}
	return answer{
		status: r.status, text: r.text, retryAfter: r.retryAfter, location: location,
		// As http.MaxBytesReader does: or else a server waits for more of
		// the body, to keep the connection, before it answers.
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
	case errors.Is(err, panics.ErrInternal): // in a goroutine of the payload store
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
		// The table has the channel: the next attempt finds its log made, or another table.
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
		return quotaSpent(fmt.Sprintf("the channel has %d events to deliver, and may have %d", backlog.Events, backlog.Limit), "")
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
	// ErrUnavailable, ErrSealed (the log is about to move), ErrClosed, and any other error that keeps
	// an event from being stored.
	return refusal{
		status:     http.StatusServiceUnavailable,
		text:       "the backend did not confirm the event; send it again",
		retryAfter: retryAfter,
	}
}
