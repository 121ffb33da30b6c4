package standalone

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/signing"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

const movingLog, movingGroup = "ns/greet-kn-sequence-0", "u0"

// twoMovers returns two processes that share a key and must move one log to another NATS server. Each advances only when round is
// called.
func twoMovers(t *testing.T) (first, late *brokers) {
	t.Helper()
	newServer := func() *manifest.Config {
		return &manifest.Config{Backend: manifest.BackendNATS, NATS: manifest.NATS{URL: startServer(t, server.Options{}).ClientURL()}}
	}
	ctx, from, to := t.Context(), newServer(), newServer()
	start := func() *brokers {
		st, err := openState(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		st.shared, st.Table.Channels = []signing.Key{{Bytes: []byte("shared")}}, greet(1)
		b := newBrokers(st, nil, nil, slog.New(slog.DiscardHandler))
		b.reconciler = &reconciler{state: st, backend: b.swap}
		t.Cleanup(func() { _ = b.swap.Close(context.Background()) })
		if err := b.open(ctx, from); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(b.place(&st.Table), b.reconciler.ensureChannel(ctx, st.Table.Channels[0]), b.use(ctx, to)); err != nil {
			t.Fatal(err)
		}
		return b
	}
	return start(), start()
}

func finishMove(t *testing.T, b *brokers) {
	t.Helper()
	await.For(t, "the end of the move", func() bool {
		b.round(t.Context())
		return len(b.moves()) == 0
	})
}

func wantOneRecord(t *testing.T, b *brokers, log string) {
	t.Helper()
	await.For(t, "the record in "+log, func() bool {
		lag, err := b.swap.Lag(t.Context(), log, movingGroup)
		return err == nil && lag.Records == 1
	})
}

func TestMove_CarriesWhatALateProcessStoresAfterTheSeal(t *testing.T) {
	t.Parallel()
	first, late := twoMovers(t)
	ctx, retries := t.Context(), backend.SideLog(movingLog, movingGroup, "retry-4s")
	if err := backend.EnsureSideLog(ctx, late.swap, retries); err != nil {
		t.Fatal(err)
	}
	seal := func(b *brokers) {
		await.For(t, "the seal", func() bool {
			b.round(ctx)
			return len(b.swap.Place(movingLog).Former) > 0
		})
	}
	seal(first)
	if err := late.swap.Publish(ctx, movingLog, &backend.Record{}); !errors.Is(err, backend.ErrSealed) {
		t.Errorf("a new event on the former backend: got %v, want ErrSealed", err)
	}
	if err := late.swap.Publish(ctx, retries, &backend.Record{}); err != nil {
		t.Fatalf("a retry on the former backend: %v", err)
	}
	seal(late)
	finishMove(t, first)
	finishMove(t, late)
	wantOneRecord(t, first, retries)
}

func TestAProcessThatMovesALogAfterAnotherLosesNoEvent(t *testing.T) {
	t.Parallel()
	first, late := twoMovers(t)
	finishMove(t, first)
	await.For(t, "the first step, after which records go to the new backend", func() bool {
		late.round(t.Context())
		return late.swap.Place(movingLog).Next != ""
	})
	if err := late.swap.Publish(t.Context(), movingLog, &backend.Record{}); err != nil {
		t.Fatal(err)
	}
	wantOneRecord(t, first, movingLog)
}

// wakingBackend calls its hook, made, right after it creates a log.
type wakingBackend struct {
	backend.SideKeeper
	made func()
}

func (b wakingBackend) EnsureLog(ctx context.Context, l backend.Log) (backend.Incarnation, error) {
	defer b.made()
	return b.SideKeeper.EnsureLog(ctx, l)
}

func TestMove_ALogThatAFrozenProcessMakesAgainAcceptsNothing(t *testing.T) {
	t.Parallel()
	first, late := twoMovers(t)
	ctx, home, waking := t.Context(), late.swap.Place(movingLog).Home, new(wakingBackend)
	frozen := newBrokers(late.state, nil, nil, late.logger)
	waking.SideKeeper, waking.made = late.swap.Member(home).(backend.SideKeeper), func() {}
	ensure := func() error { return frozen.swap.Prepare(ctx, backend.Log{Name: movingLog}, nil, home) }
	if err := errors.Join(frozen.swap.Add(home, waking), frozen.swap.Set(movingLog, late.swap.Place(movingLog)), ensure()); err != nil {
		t.Fatal(err)
	}
	finishMove(t, first)
	wantRefusal := func(who string, b *brokers, log string) {
		if b.swap.Publish(ctx, log, &backend.Record{}) == nil {
			t.Errorf("%s has accepted a record for %s on the former backend", who, log)
		}
	}
	wantRefusal("another process", late, movingLog)
	waking.made = func() {
		wantRefusal("its maker", frozen, movingLog)
		wantRefusal("a process that has missed the log", late, movingLog)
	}
	side := backend.SideLog(movingLog, movingGroup, "retry-4s")
	if err := errors.Join(ensure(), backend.EnsureSideLog(ctx, waking.SideKeeper, side)); err != nil {
		t.Fatal(err)
	}
	wantRefusal("its maker", frozen, side)
	if err := waking.Publish(ctx, movingLog, &backend.Record{}); !errors.Is(err, backend.ErrSealed) {
		t.Errorf("any other process gets %v, want ErrSealed", err)
	}
}

const orders = "/default/order-kn-sequence-0"

// fleet creates processes that share a key and a payload store. Each has its own files and data folder.
type fleet struct {
	*site // hosts the shared steps
	key   string
}

func newFleet(t *testing.T) *fleet { return &fleet{newSite(t), filepath.Join(t.TempDir(), "key")} }

// config returns a config-sidestep, to which flows can be appended.
func (f *fleet) config(backend string) string {
	return configDataYAML(backend+"  claim-check: |\n    store: file://"+filepath.ToSlash(f.dir)+"\n") + "---\n"
}

func (f *fleet) newNATS() string {
	return f.config("  backend: nats\n  nats: |\n    url: " + startServer(f.t, server.Options{}).ClientURL() + "\n")
}

func (f *fleet) add(files string) *running {
	s := newSite(f.t)
	s.write("all.yaml", files)
	return s.start(func(c *Config) { c.Key = f.key })
}

func (r *running) awaitMetric(line string) {
	r.t.Helper()
	await.For(r.t, line, func() bool { return r.metric(line) })
}

// editAll rewrites all.yaml, and waits until the process has applied n reloads in total and all logs have moved.
func (r *running) editAll(n int, files string) {
	r.t.Helper()
	r.write("all.yaml", files)
	r.awaitMetric(fmt.Sprint(`sidestep_reloads_total{result="applied"} `, n))
	r.awaitMetric("sidestep_logs_moving 0")
}

func TestMove_ALateProcessRefusesEventsUntilItsFilesAreRight(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"Unordered", "PerKey", "Kafka"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFleet(t)
			from, to, flow := f.newNATS(), f.newNATS(), sequenceYAML("order", "Never", f.step("pack"), f.step("ship"))
			if name != "Kafka" {
				flow = strings.Replace(flow, "Never", "Never, ordering: "+name, 1)
			} else if address := kafkaAddress(t); address != "" {
				from = f.config("  backend: kafka\n  kafka: |\n    brokers: [\"" + address + "\"]\n")
			} else {
				t.Skip("there is no Kafka broker")
			}
			wantRefusal := func(r *running) {
				t.Helper()
				r.awaitMetric(`sidestep_files_behind{what="backend"} 1`)
				if status := r.post(orders, "refused"); status != http.StatusServiceUnavailable {
					t.Fatalf("a process that is behind answers %d", status)
				}
			}
			wantDelivery := func(r *running, id string) {
				t.Helper()
				await.For(t, "202 for "+id, func() bool { return r.post(orders, id) == http.StatusAccepted })
				f.wantDelivered("ship", id)
			}
			first, late := f.add(from+flow), f.add(from+flow)
			stop := late.traffic(orders, "e")
			defer stop()
			wantDelivery(late, "before")
			first.editAll(1, to+flow)
			wantRefusal(late)
			f.wantDelivered("ship", stop()...)
			stale := f.add(from + flow)
			wantRefusal(stale)
			late.editAll(1, to+flow)
			wantDelivery(late, "followed")

			first.editAll(2, from+flow)
			wantRefusal(late)
			wantDelivery(first, "back")
			wantDelivery(stale, "again")
		})
	}
}
