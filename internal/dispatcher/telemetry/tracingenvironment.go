package telemetry

import (
	"cmp"
	"log/slog"
	"slices"
	"strings"
)

// unknown is an environment variable that is treated as if it were not set, as
// OpenTelemetry's specification wants it: it was written for all programs of a cluster,
// and a dispatcher has to start with it.
type unknown struct{ name, value, want string }

func (u *unknown) log(logger *slog.Logger) {
	logger.Warn("an environment variable is ignored: its value is not known here", "variable", u.name, "value", u.value, "want", u.want)
}

// The allowed values of the variables; the SDK knows the samplers.
var (
	exporters = []string{"otlp", "console", "none"}
	protocols = []string{GRPC, HTTP, httpJSON}
	samplers  = []string{
		"always_on", "always_off", "traceidratio", "parentbased_always_on", "parentbased_always_off", "parentbased_traceidratio",
	}
)

// httpJSON is HTTP for us: the SDK looks at the variable by itself, and writes JSON.
const httpJSON = "http/json"

// environment reads variables, and notes the invalid ones.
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

// choice returns the value of the first variable that is set, if that is one of known, in letters
// of any case; else "".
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

// WithEnvironment returns c as OpenTelemetry's environment variables change it, which are read with
// getenv: they choose the exporter where c has none, and the SDK goes by them for endpoints,
// headers, certificates, sampling and the resource. Open logs the variables that have a value
// unknown here, and goes on without them.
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
		c.endpoint = true // or the SDK's default
	default:
		return c
	}
	c.SamplingRate = 1 // the specification's default
	return c
}
