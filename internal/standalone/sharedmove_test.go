package standalone

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/process/signing"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

const movingLog, movingGroup = "ns/greet-kn-sequence-0", "u0"

// twoMovers share a key and a log, and want the log on another NATS server. The test runs their rounds.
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
		b.reconciler, b.followWithin = &reconciler{state: st, backend: b.swap}, time.Hour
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
	b.followWithin = 0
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

func TestAMoveWaitsForProcessesThatLackTheEdit(t *testing.T) {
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
	for range 3 {
		first.round(ctx)
	}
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
	await.For(t, "the first step, which makes the deleted log again", func() bool {
		late.round(t.Context())
		return late.swap.Place(movingLog).Next != ""
	})
	if err := late.swap.Publish(t.Context(), movingLog, &backend.Record{}); err != nil {
		t.Fatal(err)
	}
	wantOneRecord(t, late, movingLog)
}
