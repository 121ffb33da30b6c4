package telemetry

import (
	"cmp"
	"errors"
	"fmt"
)

// Protocols of Config.
const (
	None   = "none"
	GRPC   = "grpc"
	HTTP   = "http/protobuf"
	Stdout = "stdout"
)

// TracingConfig mirrors Knative's ConfigMap config-observability: tracing-protocol, tracing-endpoint,
// tracing-sampling-rate. The zero value makes no spans.
type TracingConfig struct {
	// Protocol is None, the default, GRPC, HTTP or Stdout.
	Protocol string
	// Endpoint is the URL of a collector, for GRPC and HTTP.
	Endpoint string
	// SamplingRate is the share of new traces that is recorded, from 0 to 1. A trace
	// that began elsewhere is recorded if it was there.
	SamplingRate float64

	// sampler: OTEL_TRACES_SAMPLER says which traces are recorded, and not
	// SamplingRate; endpoint: OTEL_EXPORTER_OTLP_* say where they go.
	sampler, endpoint bool
	// unknown are environment variables with values that nobody here understands.
	unknown []unknown
}

// Validate checks c, and reports all its faults.
func (c *TracingConfig) Validate() error {
	var errs []error
	switch c.Protocol {
	case GRPC, HTTP:
		if c.Endpoint == "" && !c.endpoint {
			errs = append(errs, fmt.Errorf("no endpoint for protocol %s", c.Protocol))
		}
	case "", None, Stdout:
		if c.Endpoint != "" {
			errs = append(errs, fmt.Errorf("an endpoint, and protocol %s", cmp.Or(c.Protocol, None)))
		}
	default:
		errs = append(errs, fmt.Errorf("protocol %q: want %s, %s, %s or %s", c.Protocol, None, GRPC, HTTP, Stdout))
	}
	if !(c.SamplingRate >= 0 && c.SamplingRate <= 1) {
		errs = append(errs, fmt.Errorf("sampling rate %v: want 0 to 1", c.SamplingRate))
	}
	return errors.Join(errs...)
}
