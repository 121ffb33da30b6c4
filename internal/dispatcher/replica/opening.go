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

// Opening serves the admin address while f prepares Open and Serve, which may take long: /healthz
// says that the process lives, and /readyz how far it is. It returns f's error, and Serve goes on
// with the same address: no connection is refused in between.
func (r *Replica) Opening(progress func() string, add map[string]http.Handler, f func() error) error {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	mux.Handle("GET /metrics", new(adminapi.Limiter).Wrap(r.metricsHandler()))
	for pattern, h := range add {
		mux.Handle(pattern, h)
	}
	// /readyz, and all routes that exist only later.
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

// borrowedListener is a listener that its server does not close, but gives back.
type borrowedListener struct{ net.Listener }

type deadline interface{ SetDeadline(time.Time) error }

// Close has the server's Accept return.
func (l *borrowedListener) Close() error { return l.Listener.(deadline).SetDeadline(time.Unix(1, 0)) }

// back has the listener accept again.
func (l *borrowedListener) back() error { return l.Listener.(deadline).SetDeadline(time.Time{}) }
