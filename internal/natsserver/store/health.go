package store

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/sidestep-dev/sidestep/internal/base/socket"
)

// healthTimeout is the read and write timeout for health probes.
const healthTimeout = 10 * time.Second

// serveHealth serves only /healthz on Config.Monitor, until stop is called. The server's built-in monitor would expose its
// clients, accounts and streams to anyone.
func (c *Config) serveHealth(s *server.Server) (stop func(), err error) {
	if c.Monitor == "" {
		return func() {}, nil
	}
	l, err := net.Listen("tcp", c.Monitor)
	if err != nil {
		return nil, fmt.Errorf("listen for probes: %w", err)
	}
	mux := http.NewServeMux()
	mux.Handle("GET /healthz", health(s.HandleHealthz))
	probes := &http.Server{Handler: mux, ReadTimeout: healthTimeout, WriteTimeout: healthTimeout, IdleTimeout: time.Minute}
	var serving sync.WaitGroup
	serving.Go(func() {
		if err := probes.Serve(socket.Listener(l, c.Logger)); !errors.Is(err, http.ErrServerClosed) {
			c.Logger.Error("probes are no longer answered", "error", err)
		}
	})
	return func() { probes.Close(); serving.Wait() }, nil
}

// health wraps the server's health handler to return only the status. The details would reveal stream names, and are logged anyway.
func health(ask http.HandlerFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Forward only these parameters. Others would let a caller query streams and consumers.
		q, clean := r.URL.Query(), make(url.Values)
		for _, name := range []string{"js-enabled", "js-enabled-only", "js-server-only", "js-meta-only"} {
			if q.Has(name) {
				clean.Set(name, q.Get(name))
			}
		}
		asked := r.Clone(r.Context())
		asked.URL.RawQuery = clean.Encode()
		answer := &statusRecorder{header: make(http.Header), status: http.StatusOK}
		ask(answer, asked)
		status := "ok"
		if answer.status != http.StatusOK {
			status = "unavailable"
		}
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(answer.status)
		fmt.Fprintf(w, "{\"status\":%q}\n", status)
	})
}

// statusRecorder is an http.ResponseWriter that records the status code and discards the body.
type statusRecorder struct {
	header http.Header
	status int
}

func (a *statusRecorder) Header() http.Header         { return a.header }
func (a *statusRecorder) Write(b []byte) (int, error) { return len(b), nil }
func (a *statusRecorder) WriteHeader(status int)      { a.status = status }
