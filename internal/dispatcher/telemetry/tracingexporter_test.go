//go:build !lean

package telemetry

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/with/otlp"
)

func TestConfigurationsThatCannotBe(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]TracingConfig{
		"no endpoint":         {Protocol: GRPC},
		"an endpoint of none": {Endpoint: "http://collector:4317"},
		"unknown protocol":    {Protocol: "zipkin", Endpoint: "http://collector"},
		"rate above 1":        {Protocol: Stdout, SamplingRate: 1.5},
		"rate below 0":        {Protocol: Stdout, SamplingRate: -1},
	} {
		if tracer, err := OpenTracer(t.Context(), c, otlp.Exporter, "test", slog.New(slog.DiscardHandler)); err == nil || tracer != nil {
			t.Errorf("%s: no error", name)
		}
	}
}

func TestWithoutAnExporterThereIsNoTracer(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]TracingConfig{
		"zero": {}, "none": {Protocol: None}, "nothing to record": {Protocol: HTTP, Endpoint: "http://collector:4318"},
	} {
		tracer, err := OpenTracer(t.Context(), c, otlp.Exporter, "test", slog.New(slog.DiscardHandler))
		if err != nil || tracer != nil || tracer.Engine() != nil {
			t.Errorf("%s: %v, %v, engine %v", name, tracer, err, tracer.Engine())
		}
		if err := tracer.Shutdown(t.Context()); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// collect starts a fake collector that counts the requests in the given encoding.
func collect(t *testing.T, encoding string) (url string, posts *atomic.Int64) {
	t.Helper()
	posts = new(atomic.Int64)
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/traces" && r.Header.Get("Content-Type") == encoding {
			posts.Add(1)
		}
	}))
	t.Cleanup(collector.Close)
	return collector.URL, posts
}

// sendSpan makes one span and sends it.
func sendSpan(t *testing.T, tracer *Tracer) {
	t.Helper()
	h := channel.Hop{
		Leg: channel.FromOutside, Channel: &channel.Channel{Namespace: "ns", Name: "c"}, Stores: true, Dest: "ns/c", Start: time.Now(),
		Event: &event.Event{SpecVersion: "1.0", ID: "1", Source: "s", Type: "t"},
	}
	var s channel.Span
	h.Event, s = tracer.Engine().Begin(&h)
	h.Result = &egress.Result{Status: http.StatusAccepted}
	s.End(&h)
	if err := tracer.Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func TestSpansArriveAtACollector(t *testing.T) {
	t.Parallel()
	url, posts := collect(t, "application/x-protobuf")
	tracer, err := OpenTracer(t.Context(), TracingConfig{Protocol: HTTP, Endpoint: url + "/v1/traces", SamplingRate: 1}, otlp.Exporter, "test",
		slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	sendSpan(t, tracer)
	if posts.Load() != 1 {
		t.Errorf("the collector got %d posts, want 1", posts.Load())
	}
}
