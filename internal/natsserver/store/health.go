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

// healthTimeout bounds a probe.
const healthTimeout = 10 * time.Second

// serveHealth answers /healthz at Config.Monitor until stop is called, and nothing else. The
// server's own monitor would tell every caller of its clients, accounts and streams.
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

// health says whether the server is well, and gives no reason: that would name streams, and is in the log.
func health(ask http.HandlerFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// The parameters that a probe may use; others ask about streams and their consumers.
		q, clean := r.URL.Query(), make(url.Values)
		for _, name := range []string{"js-enabled", "js-enabled-only", "js-server-only", "js-meta-only"} {
			if q.Has(name) {
				clean.Set(name, q.Get(name))
			}
		}
		asked := r.Clone(r.Context())
		asked.URL.RawQuery = clean.Encode()
		answer := &answered{header: make(http.Header), status: http.StatusOK}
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

// answered keeps the status of an answer, and not the rest.
type answered struct {
	header http.Header
	status int
}

func (a *answered) Header() http.Header         { return a.header }
func (a *answered) Write(b []byte) (int, error) { return len(b), nil }
func (a *answered) WriteHeader(status int)      { a.status = status }
