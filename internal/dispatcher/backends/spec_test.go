package backends

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

func TestEachJetStreamBehindTheSameServersIsAPlaceOfItsOwn(t *testing.T) {
	id := func(n manifest.NATS) string { return Spec{Kind: manifest.BackendNATS, NATS: n}.ID() }
	own := id(manifest.NATS{URL: "nats://n"})
	// Existing installations have stored this ID, so it must not change.
	if own != "nats-6128bccb" {
		t.Errorf("the server's own is %s", own)
	}
	if id(manifest.NATS{URL: "nats://n", Streams: 8, MaxBytes: 1, InboxPrefix: "i", TLSFirst: true}) != own {
		t.Error("how it is used makes it another place")
	}
	seen := map[string]bool{own: true}
	for _, n := range []manifest.NATS{{Domain: "hub"}, {Domain: "other"}, {APIPrefix: "store.API"}} {
		n.URL = "nats://n"
		if seen[id(n)] {
			t.Errorf("%+v is the same place as another", n)
		}
		seen[id(n)] = true
	}
}

// An unknown kind may come from a later release. Falling back to the embedded backend would miss its events.
func TestAnUnknownKindOfBackendIsRefused(t *testing.T) {
	embedded := func(context.Context, Spec, *slog.Logger) (backend.Backend, error) {
		t.Error("the embedded backend was opened")
		return nil, nil
	}
	if _, err := Connect(embedded, nil, nil)(t.Context(), Spec{Kind: "pulsar"}, nil); err == nil || !strings.Contains(err.Error(), `"pulsar"`) {
		t.Errorf("got %v, want an error that names the kind", err)
	}
}
