package telemetry

import (
	"context"
	"fmt"
	"log/slog"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/exporters/stdout/stdouttrace"
	"go.opentelemetry.io/otel/sdk/resource"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	semconv "go.opentelemetry.io/otel/semconv/v1.41.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/base/version"
)

// This file creates an OpenTelemetry span for each hop, which is one attempt to deliver or store an event.
//
//	channel.Dispatcher -- Begin --> Tracer --> span, and the event with it as traceparent
//	                   -- Then ---> a step that a sidecar called: its ID follows from the one before
//	                   -- End ----> attributes --> batches --> OTLP
//
// An event carries its trace context from step to step, even through storage, so each of its spans is the parent of the next.
// Steps receive the context too, so their own spans join the trace. A sidecar creates no spans. It reports how long each call
// took, and the dispatcher creates the span afterwards, with the ID that the sidecar sent to the step.
//
// Attributes follow OpenTelemetry's conventions for messaging, HTTP and CloudEvents. Sidestep adds these:
//
//	sidestep.travel        how the event had come: stored, short-circuited, colocated
//	sidestep.leg           the kind of destination: step, reply, dead-letter, spill, ingress
//	sidestep.pod           the pod that called the step, if one did
//	sidestep.spill.reason  why the event had been given back before, if it was
//	sidestep.reference     the data was not sent, but a link to it
//
// # Goroutines
//
// The only goroutine is the SDK's batch processor, which runs from OpenTracer until Shutdown.
//
// # Decisions
//
//   - A reply without a trace context continues the request's trace, since most steps ignore headers. The traceparent header
//     takes precedence over the CloudEvents extension, which is never changed.
//   - Without an exporter the engine does no tracing work. A recorded hop costs about 11 µs and 25 allocations (BenchmarkHop).
//     Spans that no collector accepts are dropped.

// Service is the service name in dispatchers' spans, unless OTEL_SERVICE_NAME says otherwise.
const Service = "sidestep-dispatcher"

// tracerScope is the instrumentation scope of the spans.
const tracerScope = "github.com/sidestep-dev/sidestep"

// Tracer implements channel.Tracer. A nil Tracer creates no spans.
type Tracer struct {
	provider *sdk.TracerProvider
	tracer   trace.Tracer
	// follows is true if spans always inherit their parent's sampling decision.
	follows bool
}

// OTLP is the type of with/otlp.Exporter. Callers pass it in, so that programs without tracing need not link gRPC.
type OTLP = func(ctx context.Context, protocol, endpoint string) (sdk.SpanExporter, error)

// OpenTracer creates the Tracer that c describes, or returns nil if tracing is off. service names this process. It does not wait
// for a collector. Spans that cannot be exported are dropped with a warning.
func OpenTracer(ctx context.Context, c TracingConfig, otlp OTLP, service string, logger *slog.Logger) (*Tracer, error) {
	for i := range c.unknown {
		c.unknown[i].log(logger)
	}
	if err := c.Validate(); err != nil {
		return nil, fmt.Errorf("configure tracing: %w", err)
	}
	// The SDK reports invalid settings, and later failed exports, only through this global handler.
	otel.SetErrorHandler(warnOf(logger, "a setting of OpenTelemetry cannot be used; going on without it: look at the variables OTEL_*"))
	exporter, err := c.exporter(ctx, otlp)
	if exporter == nil || err != nil {
		return nil, err
	}
	res, err := describeService(ctx, service)
	if err != nil {
		logger.Warn("spans say less of this process: look at OTEL_RESOURCE_ATTRIBUTES", "error", err)
	}
	options := []sdk.TracerProviderOption{sdk.WithBatcher(exporter), sdk.WithResource(res)}
	if !c.sampler {
		options = append(options, sdk.WithSampler(sdk.ParentBased(sdk.TraceIDRatioBased(c.SamplingRate))))
	}
	logger.Info("tracing", "protocol", c.Protocol, "endpoint", c.Endpoint, "sampling-rate", c.SamplingRate)
	t := newTracer(options...)
	otel.SetErrorHandler(warnOf(logger, "spans were lost"))
	t.follows = !c.sampler
	return t, nil
}

func warnOf(logger *slog.Logger, what string) otel.ErrorHandler {
	return otel.ErrorHandlerFunc(func(err error) { logger.Warn(what, "error", err) })
}

func newTracer(options ...sdk.TracerProviderOption) *Tracer {
	p := sdk.NewTracerProvider(append(options, sdk.WithIDGenerator(ids{}))...)
	return &Tracer{provider: p, tracer: p.Tracer(tracerScope, trace.WithSchemaURL(semconv.SchemaURL))}
}

// exporter returns the configured exporter, or nil if there is none.
func (c *TracingConfig) exporter(ctx context.Context, otlp OTLP) (e sdk.SpanExporter, err error) {
	if c.SamplingRate <= 0 && !c.sampler {
		return nil, nil
	}
	switch c.Protocol {
	case GRPC, HTTP:
		endpoint := c.Endpoint
		if c.endpoint {
			endpoint = ""
		}
		e, err = otlp(ctx, c.Protocol, endpoint)
	case Stdout:
		e, err = stdouttrace.New()
	default:
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("make exporter of spans: %w", err)
	}
	return e, nil
}

// describeService returns this process's resource, with overrides from OTEL_SERVICE_NAME and OTEL_RESOURCE_ATTRIBUTES. On error
// it returns a partial resource.
func describeService(ctx context.Context, service string) (*resource.Resource, error) {
	return resource.New(ctx,
		resource.WithTelemetrySDK(), resource.WithHost(), resource.WithProcessPID(),
		resource.WithAttributes(semconv.ServiceName(service), semconv.ServiceVersion(version.Number())),
		resource.WithFromEnv(),
	)
}

// Engine returns t as a channel.Tracer.
func (t *Tracer) Engine() channel.Tracer {
	if t == nil {
		return nil // avoid returning a typed nil
	}
	return t
}

// Shutdown flushes the finished spans. It gives up when ctx ends.
func (t *Tracer) Shutdown(ctx context.Context) error {
	if t == nil {
		return nil
	}
	if err := t.provider.Shutdown(ctx); err != nil {
		return fmt.Errorf("send the last spans: %w", err)
	}
	return nil
}

// Begin implements channel.Tracer.
func (t *Tracer) Begin(h *channel.Hop) (*event.Event, channel.Span) {
	parent, known := h.Event.Trace()
	if known && t.follows && !parent.Sampled() {
		return h.Event, nil
	}
	ctx := context.Background() // the parent span comes from the event, not from the caller's context
	if known {
		ctx = trace.ContextWithRemoteSpanContext(ctx, contextOf(parent))
	}
	s := t.start(ctx, h)
	own := traceOf(s.SpanContext())
	switch {
	case s.IsRecording():
		return h.Event.WithTrace(own), &span{s, t}
	case known && !parent.Sampled():
		return h.Event, nil // the event is already marked as not sampled
	}
	return h.Event.WithTrace(own), nil // pass on the "not sampled" flag, so that later deliveries start no trace
}

func (t *Tracer) start(ctx context.Context, h *channel.Hop) trace.Span {
	kind := trace.SpanKindClient
	if h.Stores {
		kind = trace.SpanKindProducer
	}
	_, s := t.tracer.Start(ctx, tracerName(h), trace.WithTimestamp(h.Start), trace.WithSpanKind(kind))
	return s
}

// span implements channel.Span.
type span struct {
	trace.Span
	of *Tracer
}

// Then implements channel.Span.
func (s *span) Then(h *channel.Hop) channel.Span {
	parent := s.SpanContext()
	ctx := trace.ContextWithSpanContext(context.Background(), parent)
	ctx = context.WithValue(ctx, chosenID{}, trace.SpanID(traceOf(parent).Next().SpanID))
	return &span{s.of.start(ctx, h), s.of}
}

// End implements channel.Span.
func (s *span) End(h *channel.Hop) {
	describeHop(s.Span, h)
	s.Span.End(trace.WithTimestamp(h.Start.Add(h.Took)))
}

func contextOf(t event.Trace) trace.SpanContext {
	return trace.NewSpanContext(trace.SpanContextConfig{
		TraceID: t.TraceID, SpanID: t.SpanID, TraceFlags: trace.TraceFlags(t.Flags), Remote: true,
	})
}

func traceOf(c trace.SpanContext) event.Trace {
	return event.Trace{TraceID: c.TraceID(), SpanID: c.SpanID(), Flags: byte(c.TraceFlags())}
}
