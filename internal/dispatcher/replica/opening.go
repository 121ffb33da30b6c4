package replica

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/socket"
)

// Opening runs f, a possibly slow startup phase, and returns its error. Meanwhile it serves the admin address, where /healthz
// succeeds and /readyz shows the progress. Serve later reuses the listener, so no connection is refused in between.
func (r *Replica) Opening(progress func() string, add map[string]http.Handler, f func() error) error {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.Handle("GET /metrics", new(adminapi.Limiter).Wrap(r.metricsHandler()))
	for pattern, h := range add {
		mux.Handle(pattern, h)
	}
	// Respond with 503 to /readyz and to all routes that are not available yet.
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		text := errStarting.Error()
		if how := progress(); how != "" {
			text += ": " + how
		}
		http.Error(w, text, http.StatusServiceUnavailable)
	})
	l := &borrowedListener{Listener: r.admin}
	admin := &http.Server{Handler: panics.Handler(r.Logger, notForWorkflows(mux)), ReadHeaderTimeout: readHeaderTimeout, ReadTimeout: readTimeout}
	over := make(chan error, 1)
	go func() { over <- admin.Serve(socket.Listener(l, r.Logger)) }()
	err := f()
	ctx, cancel := context.WithTimeout(context.Background(), shutdownGrace)
	defer cancel()
	if admin.Shutdown(ctx) != nil {
		admin.Close()
	}
	if served := <-over; !errors.Is(served, http.ErrServerClosed) {
		err = errors.Join(err, served)
	}
	return errors.Join(err, l.back())
}

// borrowedListener keeps the underlying listener open when its server shuts down, so that another server can reuse it.
type borrowedListener struct{ net.Listener }

type deadline interface{ SetDeadline(time.Time) error }

// Close unblocks Accept by setting a deadline in the past.
func (l *borrowedListener) Close() error { return l.Listener.(deadline).SetDeadline(time.Unix(1, 0)) }

// back clears the deadline set by Close, so that the listener accepts connections again.
func (l *borrowedListener) back() error { return l.Listener.(deadline).SetDeadline(time.Time{}) }
