//go:build !lean

package telemetry

import (
	"bytes"
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/with/otlp"
)

// An unsupported OTEL_* value must only cause a warning, because these variables are often set cluster-wide for other programs.
func TestAValueThatIsNotKnownWarnsAndSpansAreSentAllTheSame(t *testing.T) {
	for _, tt := range []struct{ name, value, warning string }{
		{"OTEL_TRACES_EXPORTER", "jaeger", "variable=OTEL_TRACES_EXPORTER value=jaeger"},
		{"OTEL_TRACES_EXPORTER", "zipkin, otlp", "variable=OTEL_TRACES_EXPORTER value=zipkin"},
		{"OTEL_EXPORTER_OTLP_PROTOCOL", "thrift", "variable=OTEL_EXPORTER_OTLP_PROTOCOL value=thrift"},
		{"OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "thrift", "variable=OTEL_EXPORTER_OTLP_TRACES_PROTOCOL"},
		{"OTEL_EXPORTER_OTLP_PROTOCOL", "http/json", ""},
		{"OTEL_TRACES_SAMPLER", "jaeger_remote", "variable=OTEL_TRACES_SAMPLER value=jaeger_remote"},
		{"OTEL_TRACES_SAMPLER_ARG", "half", "OTEL_"},
		{"OTEL_SDK_DISABLED", "no", "variable=OTEL_SDK_DISABLED value=no"},
		{"OTEL_RESOURCE_ATTRIBUTES", "team", "OTEL_RESOURCE_ATTRIBUTES"},
		{"OTEL_PROPAGATORS", "xray", ""}, // no warning: the variable is ignored, as the W3C format is always used
	} {
		t.Run(tt.name+"="+tt.value, func(t *testing.T) {
			encoding := "application/x-protobuf"
			if tt.value == httpJSON {
				encoding = "application/json"
			}
			url, posts := collect(t, encoding)
			t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", url)
			if tt.name == "OTEL_TRACES_SAMPLER_ARG" {
				t.Setenv("OTEL_TRACES_SAMPLER", "traceidratio")
			}
			t.Setenv(tt.name, tt.value)
			var log bytes.Buffer
			tracer, err := OpenTracer(t.Context(), TracingConfig{}.WithEnvironment(os.Getenv), otlp.Exporter, "test", slog.New(slog.NewTextHandler(&log, nil)))
			if err != nil || tracer == nil {
				t.Fatalf("tracer %v, error %v", tracer, err)
			}
			sendSpan(t, tracer)
			if posts.Load() != 1 {
				t.Errorf("the collector got %d posts, want 1", posts.Load())
			}
			said := strings.Contains(log.String(), "level=WARN")
			if !strings.Contains(log.String(), tt.warning) || said != (tt.warning != "") {
				t.Errorf("the log does not say %q:\n%s", tt.warning, log.String())
			}
		})
	}
}
