package backends

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// poolOf returns a Pool that opens b for any Spec.
func poolOf(t *testing.T, b backend.Backend, logger *slog.Logger) *Pool {
	t.Helper()
	open := func(context.Context, Spec, *slog.Logger) (backend.Backend, error) { return b, nil }
	p := NewPool(swapbackend.New(swapbackend.Config{}), open, logger)
	t.Cleanup(func() { _ = p.Swap.Close(context.Background()) })
	return p
}

// hanging is a backend whose health probes block until the test closes the channel hanging.back.
type hanging struct {
	backend.Backend
	back chan struct{}
}

func (h hanging) Lag(ctx context.Context, log, group string) (backend.Lag, error) {
	select {
	case <-h.back:
		return h.Backend.Lag(ctx, log, group)
	case <-ctx.Done():
		return backend.Lag{}, ctx.Err()
	}
}

// If Away has reported a backend as down, however briefly, Watch must report its recovery, because callers wait for that report.
func TestWatchReportsEachAbsenceThatAwayHasShown(t *testing.T) {
	for outage := time.Second; outage <= 30*time.Second; outage += time.Second {
		synctest.Test(t, func(t *testing.T) {
			b := hanging{membackend.New(membackend.Options{}), make(chan struct{})}
			p := poolOf(t, b, slog.New(slog.DiscardHandler))
			if err := p.Add(t.Context(), Spec{Kind: manifest.BackendEmbedded}, 0); err != nil {
				t.Fatal(err)
			}
			var reports atomic.Int64
			go p.Watch(t.Context(), func() { reports.Add(1) })
			time.AfterFunc(outage, func() { close(b.back) })
			var want int64
			for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
				if p.AnyAway() {
					want = 2
				}
			}
			if got := reports.Load(); got != want || p.AnyAway() {
				t.Errorf("an outage of %v: %d reports, want %d; still away: %t", outage, got, want, p.AnyAway())
			}
			if away := want > 0; outage <= downAfter && away || outage >= downAfter+probeTimeout && !away {
				t.Errorf("an outage of %v: taken for away: %t", outage, away)
			}
		})
	}
}

func TestABackendThatCannotBeClosedYetIsLoggedOnce(t *testing.T) {
	var log testlog.Buffer
	p, spec := poolOf(t, membackend.New(membackend.Options{}), log.Logger()), Spec{Kind: manifest.BackendEmbedded}
	if err := p.Add(t.Context(), spec, 0); err != nil {
		t.Fatal(err)
	}
	if err := p.Swap.Set("n/c", swapbackend.Place{Home: spec.ID()}); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		p.Keep(t.Context(), func(string) bool { return false })
	}
	if n := strings.Count(log.String(), "n/c"); n != 1 {
		t.Errorf("%d warnings, want 1:\n%s", n, log.String())
	}
}

func TestASmallMaxPayloadIsRefusedWithTheSettingsToChange(t *testing.T) {
	const threshold = 256 << 10
	add := func(maxPayload int32) error {
		s, err := natsbackend.StartServer(natsbackend.ServerConfig{Dir: t.TempDir(), MaxPayload: maxPayload})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = s.Close(context.Background()) })
		b, err := natsbackend.Connect(t.Context(), natsbackend.Config{Server: s})
		if err != nil {
			t.Fatal(err)
		}
		return poolOf(t, b, slog.New(slog.DiscardHandler)).Add(t.Context(), Spec{Kind: manifest.BackendNATS}, threshold)
	}
	for maxPayload, advice := range map[int32]string{
		64 << 10:  "raise max_payload of the NATS server to 331776",
		128 << 10: "raise max_payload of the NATS server to 331776, or lower claim-check.threshold to 61440",
	} {
		if err := add(maxPayload); err == nil || !strings.HasSuffix(err.Error(), advice) || strings.Contains(err.Error(), " -") {
			t.Errorf("max_payload %d: %v, want %q", maxPayload, err, advice)
		}
	}
	if err := add(331776); err != nil {
		t.Errorf("with the advised max_payload: %v", err)
	}
}
