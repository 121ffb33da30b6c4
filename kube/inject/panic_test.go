package inject

import (
	"context"
	"log/slog"
	"net/http/httptest"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// controller-runtime's own panic recovery would deny the pod, regardless of failurePolicy.
func TestAPanicCostsAPodOnlyItsSidecar(t *testing.T) {
	h := httptest.NewServer(Handler(&Webhook{
		Image: "sidecar:1", Logger: slog.New(slog.DiscardHandler),
		Trust: func(context.Context, string) error { panic(panics.Injected{}) },
	}))
	t.Cleanup(h.Close)
	r := (&server{t: t, url: h.URL}).review(newer(t, asks()), false)
	if !r.Allowed || len(r.Patch) > 0 || len(r.Warnings) != 1 {
		t.Errorf("answered %+v", r)
	}
}
