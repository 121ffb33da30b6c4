package telemetry

import (
	"cmp"
	"errors"
	"fmt"
)

// The values of TracingConfig.Protocol.
const (
	None   = "none"
	GRPC   = "grpc"
	HTTP   = "http/protobuf"
	Stdout = "stdout"
)

// TracingConfig mirrors the keys tracing-protocol, tracing-endpoint and tracing-sampling-rate of Knative's ConfigMap
// config-observability. The zero value turns tracing off.
type TracingConfig struct {
	// Protocol is None (the default), GRPC, HTTP or Stdout.
	Protocol string
	// Endpoint is the URL of a collector, for GRPC and HTTP.
	Endpoint string
	// SamplingRate is the fraction of new traces that is recorded, from 0 to 1. A trace that began elsewhere keeps its original
	// sampling decision.
	SamplingRate float64

	// These record overrides from the environment: OTEL_TRACES_SAMPLER for SamplingRate, and OTEL_EXPORTER_OTLP_* for Endpoint.
	sampler, endpoint bool
	// unknown lists the environment variables with unsupported values.
	unknown []unknown
}

// Validate reports all problems in c.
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
