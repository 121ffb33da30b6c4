package backends

import (
	"context"
	"log/slog"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// closing records whether the context passed to Close was already cancelled.
type closing struct {
	backend.Backend
	err error
}

func (c *closing) Close(ctx context.Context) error {
	c.err = ctx.Err()
	return c.Backend.Close(ctx)
}

// Keep must not pass a cancelled context to Close. Otherwise a shutdown would interrupt the closing of an unused backend.
func TestABackendThatIsNoLongerUsedIsClosedInPeace(t *testing.T) {
	unused := &closing{Backend: membackend.New(membackend.Options{}), err: context.Canceled}
	open := func(context.Context, Spec, *slog.Logger) (backend.Backend, error) { return unused, nil }
	p := NewPool(swapbackend.New(swapbackend.Config{}), open, slog.New(slog.DiscardHandler))
	if err := p.Add(t.Context(), Spec{Kind: manifest.BackendEmbedded}, 0); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	p.Keep(ctx, func(string) bool { return false })
	if unused.err != nil {
		t.Errorf("it was closed with a context that had ended: %v", unused.err)
	}
	if left := p.Swap.Members(); len(left) > 0 {
		t.Errorf("%q are left", left)
	}
}
