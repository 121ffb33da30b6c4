// Package otlp lets a program send traces to an OpenTelemetry collector: set sidestep.Config.Traces to Exporter.
package otlp

import (
	"context"

	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	sdk "go.opentelemetry.io/otel/sdk/trace"
)

// Exporter returns a span exporter that uses gRPC if protocol is "grpc", and HTTP otherwise. If endpoint is empty, the
// OTEL_EXPORTER_OTLP_* variables select the collector.
func Exporter(ctx context.Context, protocol, endpoint string) (sdk.SpanExporter, error) {
	if protocol == "grpc" {
		var o []otlptracegrpc.Option
		if endpoint != "" {
			o = append(o, otlptracegrpc.WithEndpointURL(endpoint))
		}
		return otlptracegrpc.New(ctx, o...)
	}
	var o []otlptracehttp.Option
	if endpoint != "" {
		o = append(o, otlptracehttp.WithEndpointURL(endpoint))
	}
	return otlptracehttp.New(ctx, o...)
}
