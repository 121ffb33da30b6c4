package serve

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
)

// inMemory implements Servers with in-memory backends.
type inMemory struct{}

func (inMemory) Open(context.Context, backends.Spec, *slog.Logger) (backend.Backend, error) {
	return membackend.NewStore(membackend.Options{}).Connect(), nil
}
func (inMemory) Renew(context.Context, backends.Spec) error { return nil }
func (inMemory) Dial() (*nats.Conn, error)                  { return nil, errors.New("there is no JetStream here") }

func (inMemory) CompleteClaimStore(_ context.Context, url, _ string) (string, error) {
	return url, nil
}

// resourcesOn returns resources for a state with two backends.
func resourcesOn(t *testing.T) (*resources, map[string]string) {
	t.Helper()
	specs := map[string]backends.Spec{"embedded": {Kind: "embedded"}, "nats": {Kind: "nats"}}
	ids := make(map[string]string)
	state := &clusterbackends.State{Version: 1, Backends: make(map[string]backends.Spec)}
	for kind, spec := range specs {
		ids[kind] = spec.ID()
		state.Backends[spec.ID()] = spec
	}
	state.Homes.Default = ids["embedded"]
	s := newResources(nil, "n", inMemory{}, slog.New(slog.DiscardHandler))
	t.Cleanup(func() { _ = s.close(context.Background()) })
	s.use(t.Context(), state, "1")
	return s, ids
}

func TestMetricsTellHowManyLogsMove(t *testing.T) {
	s, id := resourcesOn(t)
	registry := prometheus.NewRegistry()
	s.gauges(registry)
	want := func(moving string) {
		t.Helper()
		err := testutil.GatherAndCompare(registry, strings.NewReader(
			"# HELP sidestep_logs_moving Logs on their way from one backend to another.\n"+
				"# TYPE sidestep_logs_moving gauge\nsidestep_logs_moving "+moving+"\n"), "sidestep_logs_moving")
		if err != nil {
			t.Error(err)
		}
	}
	want("0")
	if err := s.pool.Swap.Set("ns/log", swapbackend.Place{Home: id["embedded"]}); err != nil {
		t.Fatal(err)
	}
	want("0")
	moving := s.now().Clone()
	moving.Homes.Default = id["nats"]
	s.use(t.Context(), moving, "2")
	want("1")
	if err := s.pool.Swap.Set("ns/log", swapbackend.Place{Home: id["nats"]}); err != nil {
		t.Fatal(err)
	}
	want("0")
}

// Publishing and status requests must not deadlock. When a log has no assigned backend, Publish looks up the default one while
// holding a lock that status requests also need.
func TestTheStatusHoldsUpNobodyWhoPublishes(t *testing.T) {
	s, _ := resourcesOn(t)
	var all sync.WaitGroup
	for range 2 {
		all.Go(func() {
			for range 20000 {
				_ = s.Backends()
			}
		})
		all.Go(func() {
			for range 20000 {
				_ = s.pool.Swap.Room("ns/unknown")
				_ = s.pool.Swap.Publish(t.Context(), "ns/unknown", &backend.Record{})
				s.pool.Swap.Leave("ns/unknown")
			}
		})
	}
	all.Wait()
}
