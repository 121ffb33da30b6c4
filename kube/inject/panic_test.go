package inject

import (
	"context"
	"log/slog"
	"net/http/httptest"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// After a panic, the webhook must admit the pod. controller-runtime's own recovery would deny it, regardless of failurePolicy.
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
