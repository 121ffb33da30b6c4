package telemetry

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"
	"strconv"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	semconv "go.opentelemetry.io/otel/semconv/v1.41.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
)

// system is the value of the span attribute messaging.system.
const system = "knative"

// operation returns the verb for h's span name.
func operation(h *channel.Hop) string {
	switch {
	case h.Leg == channel.ToSpill:
		return "spill"
	case h.Leg == channel.ToDeadLetter:
		return "dead-letter"
	case h.Stores:
		return "publish"
	case h.Leg == channel.ToReply:
		return "reply"
	}
	return "deliver"
}

// destination returns the target for h's span name: the channel if h stores the event, and otherwise the subscription.
func destination(h *channel.Hop) string {
	if h.Stores {
		return h.Dest
	}
	return h.Subscription.FullName()
}

// tracerName returns a span's name. It does not depend on the event, which keeps the cardinality low.
func tracerName(h *channel.Hop) string { return operation(h) + " " + destination(h) }

// describeHop sets a span's attributes and status once the hop is over.
func describeHop(s trace.Span, h *channel.Hop) {
	e := h.Event
	all := make([]attribute.KeyValue, 0, 24)
	all = append(all,
		semconv.MessagingSystemKey.String(system),
		semconv.MessagingOperationName(operation(h)),
		semconv.MessagingOperationTypeSend,
		semconv.MessagingMessageID(e.ID),
		semconv.MessagingMessageBodySize(int(e.Size())),
		semconv.CloudEventsEventID(e.ID),
		semconv.CloudEventsEventSource(e.Source),
		semconv.CloudEventsEventType(e.Type),
		semconv.CloudEventsEventSpecVersion(e.SpecVersion),
		attribute.String("sidestep.leg", h.Leg.String()),
	)
	if subject := e.Get("subject"); subject != "" {
		all = append(all, semconv.CloudEventsEventSubject(subject))
	}
	if h.Subscription == nil || h.Stores {
		all = append(all, semconv.MessagingDestinationName(h.Dest))
	} else {
		all = append(all, semconv.MessagingDestinationName(h.Channel.Namespace+"/"+h.Channel.Name))
	}
	if h.Subscription != nil {
		all = append(all,
			semconv.MessagingDestinationSubscriptionName(h.Subscription.FullName()),
			attribute.String("sidestep.travel", h.Travel.String()))
	}
	if h.Task != "" {
		all = append(all, attribute.String("sidestep.task", h.Task))
	}
	if h.Pod != "" {
		all = append(all, attribute.String("sidestep.pod", h.Pod))
	}
	if h.Spilled != channel.NoSpill {
		all = append(all, attribute.String("sidestep.spill.reason", h.Spilled.String()))
	}
	if h.Reference {
		all = append(all, attribute.Bool("sidestep.reference", true))
	}
	if !h.Stores {
		all = appendHTTP(all, h)
	}
	if err := h.Result.Err; err != nil {
		all = append(all, semconv.ErrorTypeKey.String(errorType(h.Result)))
		s.SetStatus(codes.Error, err.Error())
	}
	s.SetAttributes(all...)
}

// appendHTTP appends the attributes that OpenTelemetry's semantic conventions define for HTTP client requests.
func appendHTTP(all []attribute.KeyValue, h *channel.Hop) []attribute.KeyValue {
	all = append(all, semconv.HTTPRequestMethodKey.String(cmp.Or(h.Method, http.MethodPost)), semconv.URLFull(h.Dest))
	if u, err := url.Parse(h.Dest); err == nil {
		all = append(all, semconv.ServerAddress(u.Hostname()), semconv.ServerPort(port(u)))
	}
	if h.Result.Status != 0 {
		all = append(all, semconv.HTTPResponseStatusCode(h.Result.Status))
	}
	if h.Attempt > 1 {
		all = append(all, semconv.HTTPRequestResendCount(h.Attempt-1))
	}
	return all
}

func port(u *url.URL) int {
	if p, err := strconv.Atoi(u.Port()); err == nil {
		return p
	}
	if u.Scheme == "https" {
		return 443
	}
	return 80
}

// errorType returns a low-cardinality error.type: the HTTP error status, or else the kind of failure.
func errorType(r *egress.Result) string {
	var timeout net.Error
	switch {
	case r.Status != 0 && (r.Status < http.StatusOK || r.Status > 299):
		return strconv.Itoa(r.Status)
	case errors.Is(r.Err, context.DeadlineExceeded), errors.As(r.Err, &timeout) && timeout.Timeout():
		return "timeout"
	case errors.Is(r.Err, egress.ErrReply):
		return "reply"
	case errors.Is(r.Err, egress.ErrPayload):
		return "payload"
	case errors.Is(r.Err, egress.ErrDial):
		return "connect"
	}
	return semconv.ErrorTypeOther.Value.AsString()
}
