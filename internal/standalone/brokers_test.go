package standalone

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

const flowLog = "default/flow-kn-sequence-0"

// finish stops the process, which must end without an error.
func (r *running) finish() {
	r.t.Helper()
	r.stop()
	if err := r.end(); err != nil {
		r.t.Fatal(err)
	}
}

// changeBackDuringAStep prepares a data folder. It switches a process's backend to a NATS server, and switches back while the
// flow's log is being created there. One undelivered event remains in the log.
func changeBackDuringAStep(t *testing.T, natsURL string) *site {
	t.Helper()
	s := newSite(t)
	s.write("flow.yaml", sequenceYAML("flow", "Never", "http://127.0.0.1:9")) // nothing listens there
	r := s.start()
	r.accept("/"+flowLog, "before")
	r.finish()
	s.write("flow.yaml", sequenceYAML("flow", "Never", s.step("one")))

	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, logger := t.Context(), slog.New(slog.DiscardHandler)
	st, err := openState(s.data)
	must(err)
	b := newBrokers(st, openEmbedded(ctx, s.data, newProgress(logger)), nil, logger)
	b.reconciler = &reconciler{state: st}
	defer func() { must(b.swap.Close(ctx)) }()
	must(b.open(ctx, &manifest.Config{Backend: manifest.BackendEmbedded}))
	must(b.use(ctx, &manifest.Config{Backend: manifest.BackendNATS, NATS: manifest.NATS{URL: natsURL}}))
	moves := b.moves()
	m := moves[0]
	m.next, err = b.swap.Step(ctx, m.log, m.groups, m.to)
	must(err)
	must(b.use(ctx, &manifest.Config{Backend: manifest.BackendEmbedded}))
	must(b.savePlaces(ctx, moves))
	return s
}

func (s *site) wantBackOnEmbedded() {
	s.t.Helper()
	r := s.start()
	r.accept("/"+flowLog, "after")
	s.wantDelivered("one", "before", "after")
	await.For(s.t, "the log to be back", func() bool {
		p := r.places(s.t)[flowLog]
		return p.Home == manifest.BackendEmbedded && !p.Moving()
	})
}

func TestAStartGoesOnAfterTheBackendWasChangedBack(t *testing.T) {
	t.Parallel()
	changeBackDuringAStep(t, startServer(t, server.Options{}).ClientURL()).wantBackOnEmbedded()
}

// Earlier releases could leave a backend's address out of the state file. Startup then takes the address from the YAML files.
func TestAStartTakesALostAddressOfABackendFromTheFiles(t *testing.T) {
	t.Parallel()
	url := startServer(t, server.Options{}).ClientURL()
	s := changeBackDuringAStep(t, url)
	st, err := openState(s.data)
	if err != nil {
		t.Fatal(err)
	}
	st.Brokers[st.Places[flowLog].Next] = backends.Spec{}
	if err := st.save(); err != nil {
		t.Fatal(err)
	}
	if err := s.begin().end(); err == nil || !strings.Contains(err.Error(), "put its section nats back into config-sidestep") {
		t.Fatalf("without the address the start ended with %v, want the remedy", err)
	}
	s.write("config.yaml", configDataYAML("  backend: embedded\n  nats: 'url: "+url+"'\n"))
	s.wantBackOnEmbedded()
}

func TestAStartGoesOnWhileAFormerBackendIsAway(t *testing.T) {
	t.Parallel()
	broker := brokertest.Start(t)
	s := newSite(t)
	release := s.stall("one")
	s.write("flow.yaml", sequenceYAML("flow", "Never", s.step("one")))
	s.write("config.yaml", configDataYAML("  backend: nats\n  nats: 'url: nats://"+broker.Address+"'\n"))
	r := s.start(func(c *Config) { c.Drain = time.Millisecond })
	r.accept("/"+flowLog, "before")
	s.write("config.yaml", configDataYAML("  backend: embedded\n"))
	await.For(t, "the log to have a former place", func() bool { return len(r.places(t)[flowLog].Former) == 1 })
	r.finish()
	release()
	broker.Kill()

	r = s.start()
	r.accept("/"+flowLog, "after")
	s.wantDelivered("one", "after")
	r.awaitMetric("sidestep_backend_unreachable 1")
	broker.Restart(t)
	s.wantDelivered("one", "before")
	await.For(t, "the move to end", func() bool { return r.settled() && r.metric("sidestep_backend_unreachable 0") })
}

// Operators stop their old servers once the metric of moving logs is 0, so it must not drop early.
func TestLogsCountAsMovingWhileTheirNewBackendIsAway(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.write("flow.yaml", sequenceYAML("flow", "Never", s.step("one")))
	r := s.start()
	s.write("config.yaml", configDataYAML("  backend: nats\n  nats: 'url: nats://"+brokertest.FreeAddress(t)+"'\n"))
	await.For(t, "the backend to be unreachable", func() bool { return r.metric("sidestep_backend_unreachable 1") })
	r.awaitMetric("sidestep_logs_moving 1")
	s.write("config.yaml", configDataYAML("  backend: embedded\n"))
	await.For(t, "the change to be taken back", r.settled)
}

// closeUnused can race with the opening of a new backend. It must not close that backend just because no log is on it yet.
func TestABackendIsNotClosedBeforeItsLogsHaveBegunToMove(t *testing.T) {
	t.Parallel()
	var warnings strings.Builder
	ctx, quiet := t.Context(), slog.New(slog.DiscardHandler)
	st, err := openState(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	st.Places = map[string]swapbackend.Place{flowLog: {Home: manifest.BackendEmbedded}}
	logger := slog.New(slog.NewTextHandler(&warnings, &slog.HandlerOptions{Level: slog.LevelWarn}))
	b := newBrokers(st, openEmbedded(ctx, t.TempDir(), newProgress(quiet)), nil, logger)
	next := &manifest.Config{Backend: manifest.BackendNATS, NATS: manifest.NATS{URL: startServer(t, server.Options{}).ClientURL()}}
	if err = errors.Join(b.open(ctx, &manifest.Config{Backend: manifest.BackendEmbedded}), b.use(ctx, next)); err == nil {
		b.closeUnused(ctx)
	}
	if err = errors.Join(err, b.swap.Close(ctx)); err != nil || strings.Contains(warnings.String(), "no longer used") {
		t.Errorf("error: %v; warnings: %s", err, &warnings)
	}
}

// A second embedded server must wait for the first, which may still be closing its files after Close has timed out.
func TestAFolderHasOneEmbeddedServerAtATime(t *testing.T) {
	t.Parallel()
	logger, spec := slog.New(slog.DiscardHandler), backends.Spec{Kind: manifest.BackendEmbedded}
	open := openEmbedded(t.Context(), t.TempDir(), newProgress(logger))
	first, err := open(t.Context(), spec, logger)
	if err != nil {
		t.Fatal(err)
	}
	over, cancel := context.WithCancel(t.Context())
	cancel()
	if second, err := open(over, spec, logger); err == nil {
		t.Error("a second server was started beside the first:", second.Close(t.Context()))
	} else if !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	_ = first.Close(over) // Ignore the error, as Close is expected to run out of time.
	next, err := open(t.Context(), spec, logger)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := first.(*embedded).server.InProcessConn(); err == nil {
		t.Error("the first server still runs")
	}
	if err := next.Close(t.Context()); err != nil {
		t.Error(err)
	}
}
