package telemetry

import (
	"cmp"
	"log/slog"
	"slices"
	"strings"
)

// unknown is an environment variable with an unsupported value. It is treated as unset, as the OpenTelemetry specification
// requires. The value may be meant for other programs in the cluster, and must not keep a dispatcher from starting.
type unknown struct{ name, value, want string }

func (u *unknown) log(logger *slog.Logger) {
	logger.Warn("an environment variable is ignored: its value is not known here", "variable", u.name, "value", u.value, "want", u.want)
}

// The supported values of the OTEL_* variables. The samplers are implemented by the SDK.
var (
	exporters = []string{"otlp", "console", "none"}
	protocols = []string{GRPC, HTTP, httpJSON}
	samplers  = []string{
		"always_on", "always_off", "traceidratio", "parentbased_always_on", "parentbased_always_off", "parentbased_traceidratio",
	}
)

// httpJSON is the OTLP protocol for JSON over HTTP. It uses the HTTP exporter, which picks the encoding from the environment.
const httpJSON = "http/json"

// environment reads environment variables, and collects the invalid ones.
type environment struct {
	getenv  func(string) string
	unknown []unknown
}

// first returns the value of the first variable that is set.
func (e *environment) first(names ...string) (name, value string) {
	for _, n := range names {
		if v := strings.TrimSpace(e.getenv(n)); v != "" {
			return n, v
		}
	}
	return "", ""
}

// choice returns the lowercased value of the first variable that is set. It returns "" if that is not one of the known values.
func (e *environment) choice(known []string, names ...string) string {
	name, value := e.first(names...)
	if v := strings.ToLower(value); value == "" || slices.Contains(known, v) {
		return v
	}
	e.unknown = append(e.unknown, unknown{name, value, strings.Join(known, ", ")})
	return ""
}

// exporter returns the first known exporter in OTEL_TRACES_EXPORTER.
func (e *environment) exporter() string {
	const name = "OTEL_TRACES_EXPORTER"
	_, list := e.first(name)
	var found string
	for v := range strings.SplitSeq(list, ",") {
		v = strings.ToLower(strings.TrimSpace(v))
		switch {
		case v == "":
		case found == "" && slices.Contains(exporters, v):
			found = v
		default:
			e.unknown = append(e.unknown, unknown{name, v, "one of " + strings.Join(exporters, ", ")})
		}
	}
	return found
}

// WithEnvironment returns c with OpenTelemetry's environment variables applied, as read by getenv. The variables choose the
// exporter if c has none, and the SDK uses them for endpoints, headers, certificates, sampling and the resource. OpenTracer logs
// and ignores variables with unsupported values.
func (c TracingConfig) WithEnvironment(getenv func(string) string) TracingConfig {
	e := &environment{getenv: getenv}
	c = c.with(e)
	c.unknown = e.unknown
	return c
}

func (c TracingConfig) with(e *environment) TracingConfig {
	exporter := e.exporter()
	if e.choice([]string{"true", "false"}, "OTEL_SDK_DISABLED") == "true" || exporter == "none" {
		return TracingConfig{}
	}
	c.sampler = e.choice(samplers, "OTEL_TRACES_SAMPLER") != ""
	_, endpoint := e.first("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT")
	c.endpoint = endpoint != ""
	if c.Protocol != "" && c.Protocol != None {
		return c
	}
	switch {
	case exporter == "console":
		c.Protocol = Stdout
	case exporter == "otlp" || exporter == "" && c.endpoint:
		c.Protocol = cmp.Or(e.choice(protocols, "OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "OTEL_EXPORTER_OTLP_PROTOCOL"), HTTP)
		if c.Protocol == httpJSON {
			c.Protocol = HTTP
		}
		c.endpoint = true // leave the endpoint to the SDK, which has a default if no variable sets one
	default:
		return c
	}
	c.SamplingRate = 1 // OpenTelemetry's default is to sample every trace
	return c
}
