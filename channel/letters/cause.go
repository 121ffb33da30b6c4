package letters

import (
	"errors"
	"net/http"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// CauseOf classifies the last attempt of a dead letter.
func CauseOf(r *egress.Result) flow.Cause {
	var timeout interface{ Timeout() bool }
	var incomplete *join.IncompleteError
	switch {
	case errors.Is(r.Err, flow.ErrOtherKey):
		return flow.OtherKey
	case errors.Is(r.Err, panics.ErrInternal):
		return flow.InternalError
	case errors.Is(r.Err, flow.ErrEndsProcess):
		return flow.EndsProcess
	case errors.As(r.Err, &incomplete), errors.Is(r.Err, join.ErrNotJoinable):
		return flow.NotJoined
	case errors.Is(r.Err, event.ErrPayloadGone):
		return flow.PayloadLost
	case errors.Is(r.Err, flow.ErrStepRemoved):
		return flow.StepRemoved
	case errors.Is(r.Err, backend.ErrTooLarge):
		return flow.AnswerTooLong
	case errors.Is(r.Err, egress.ErrDial):
		return flow.Unreachable
	case r.Status >= http.StatusInternalServerError:
		return flow.Answered5xx
	case r.Status >= http.StatusBadRequest:
		return flow.Answered4xx
	case r.Status == 0 && errors.As(r.Err, &timeout) && timeout.Timeout():
		return flow.Late
	}
	return flow.OtherCause
}

// causeHeader holds the Cause of a stored dead letter. It is not signed, because forging it would gain an attacker nothing.
const causeHeader = "sidestep-cause"

// CauseHeader returns the header with which a dead letter's cause is stored.
func CauseHeader(c flow.Cause) backend.Header {
	return backend.Header{Name: causeHeader, Value: string(c)}
}

// keptCause returns why a stored dead letter failed. Older releases did not store the cause, so for their records it is inferred
// from the status and the reason.
func keptCause(r *backend.Record, status int, reason string) flow.Cause {
	if c := flow.HeaderValue(r, causeHeader); c != "" {
		return flow.Cause(c)
	}
	if strings.Contains(reason, event.ErrPayloadGone.Error()) {
		return flow.PayloadLost
	}
	return CauseOf(&egress.Result{Status: status})
}
