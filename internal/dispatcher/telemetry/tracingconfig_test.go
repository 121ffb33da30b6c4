package telemetry

import "testing"

func TestTheEnvironmentChoosesAnExporter(t *testing.T) {
	t.Parallel()
	given := TracingConfig{Protocol: GRPC, Endpoint: "http://collector:4317", SamplingRate: 0.5}
	for name, tt := range map[string]struct {
		config   TracingConfig
		env      map[string]string
		protocol string
		rate     float64
	}{
		"nothing":                   {TracingConfig{}, nil, "", 0},
		"a ConfigMap alone":         {given, nil, GRPC, 0.5},
		"an endpoint":               {TracingConfig{}, map[string]string{"OTEL_EXPORTER_OTLP_ENDPOINT": "http://c"}, HTTP, 1},
		"one for traces, over gRPC": {TracingConfig{}, map[string]string{"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": "http://c", "OTEL_EXPORTER_OTLP_PROTOCOL": "grpc"}, GRPC, 1},
		"an exporter alone":         {TracingConfig{}, map[string]string{"OTEL_TRACES_EXPORTER": "otlp"}, HTTP, 1},
		"the console":               {TracingConfig{}, map[string]string{"OTEL_TRACES_EXPORTER": "console"}, Stdout, 1},
		"none":                      {given, map[string]string{"OTEL_TRACES_EXPORTER": "none"}, "", 0},
		"disabled":                  {given, map[string]string{"OTEL_SDK_DISABLED": "true"}, "", 0},
		"both":                      {given, map[string]string{"OTEL_EXPORTER_OTLP_ENDPOINT": "http://c"}, GRPC, 0.5},
	} {
		c := tt.config.WithEnvironment(func(name string) string { return tt.env[name] })
		if c.Protocol != tt.protocol || c.SamplingRate != tt.rate {
			t.Errorf("%s: protocol %q, rate %v, want %q, %v", name, c.Protocol, c.SamplingRate, tt.protocol, tt.rate)
		}
		if err := c.Validate(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}
