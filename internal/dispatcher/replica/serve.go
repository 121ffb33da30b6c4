package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/ingress"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/socket"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/telemetry"
	"github.com/sidestep-dev/sidestep/sequence"
)

// Timeouts and limits of the net/http servers.
const (
	readHeaderTimeout = 10 * time.Second
	readTimeout       = 5 * time.Minute
	idleTimeout       = 2 * time.Minute
	maxHeaderBytes    = 64 << 10
	// shutdownGrace limits the last steps of a shutdown, once draining is over.
	shutdownGrace = 5 * time.Second
	// lastAnswers is how long a request may still wait for its flow's result during shutdown. After that, the client gets a URL
	// to poll.
	lastAnswers = 2 * time.Second
)

// serving holds the state of one call to Serve.
type serving struct {
	*Replica
	life    Life
	running sync.WaitGroup
	failed  chan error
	taking  []interface{ Shutdown(context.Context) error } // servers that accept events
}

// Serve runs the servers and the given Life's hooks until ctx ends or a server fails, and then shuts down gracefully. It must be
// called only once, after Open.
func (r *Replica) Serve(ctx context.Context, life Life) error {
	s := &serving{Replica: r, life: life, failed: make(chan error, 3)}
	work, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	defer s.running.Wait()
	limiter := new(adminapi.Limiter)
	r.Registry.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "sidestep_admin_requests_refused_total", Help: "Requests to the admin API that got 503, as too many others were being answered.",
	}, func() float64 { return float64(limiter.Refused()) }))
	if life.Conditions != nil {
		r.Registry.MustRegister(telemetry.ConditionMetrics(life.Conditions))
	}
	admin := s.server(panics.Handler(r.Logger, notForWorkflows(limiter.Wrap(r.adminHandler(&life)))))
	admin.WriteTimeout = adminapi.AnswerTimeout // streaming routes extend this deadline
	admin.BaseContext = func(net.Listener) context.Context { return work }
	s.start(admin.Serve, socket.Listener(r.admin, r.Logger))

	err := s.begin(ctx, work)
	if err == nil {
		select {
		case <-ctx.Done():
		case err = <-s.failed:
		}
	}
	s.drain()
	stop(channel.ErrStopped)
	ctx, cancel := context.WithTimeout(context.Background(), shutdownGrace)
	defer cancel()
	if admin.Shutdown(ctx) != nil {
		admin.Close()
	}
	return err
}

// begin runs the startup hooks, and starts the event servers and the background loops.
func (s *serving) begin(ctx, work context.Context) error {
	if s.life.Begin != nil {
		err := s.life.Begin(ctx)
		switch {
		case ctx.Err() != nil: // being cancelled during startup is not a failure
			s.Logger.Info("stopped while starting", "because", err)
			return nil
		case err != nil:
			return err
		}
	}
	plain := s.handler(s.engine.Admit)
	plain.AdmitLink = s.engine.AdmitLink
	events := ingress.NewServer(plain, s.Logger)
	if s.engine.Links != nil {
		events.HandleLinks(claimcheck.LinkPath, s.engine.Links)
	}
	s.taking = append(s.taking, events)
	s.start(events.Serve, s.events)
	if s.eventsTLS != nil {
		secure := s.server(s.secure())
		secure.TLSConfig = s.TLS
		s.taking = append(s.taking, secure)
		s.start(func(l net.Listener) error {
			return secure.ServeTLS(pacedListener{socket.Clients(l, s.Logger)}, "", "")
		}, s.eventsTLS)
	}
	s.ready.begun.Store(true)
	at, atTLS, adminAt := s.Addresses()
	s.Logger.Info("serving", "events", at, "tls", atTLS, "admin", adminAt)
	if s.life.Begun != nil {
		if err := s.life.Begun(); err != nil {
			return err
		}
	}
	s.loop(work, "standings", s.standings.Run)
	s.loop(work, "cancellations", s.Dispatcher.WatchCancellations)
	s.loop(work, "hangs", func(ctx context.Context) { s.metrics.TellHangs(ctx, s.Dispatcher) })
	for i, run := range s.life.Run {
		s.loop(work, fmt.Sprint("life ", i), run)
	}
	return nil
}

// loop calls run in a goroutine, and restarts it after a panic.
func (s *serving) loop(ctx context.Context, name string, run func(context.Context)) {
	s.running.Go(func() { panics.Restart(ctx, s.Logger, name, run) })
}

// start serves on l until the server is shut down.
func (s *serving) start(serve func(net.Listener) error, l net.Listener) {
	s.running.Go(func() {
		if err := serve(l); err != nil && !errors.Is(err, http.ErrServerClosed) {
			s.failed <- fmt.Errorf("serve on %s: %w", l.Addr(), err)
		}
	})
}

// drain stops the servers and the engine, in order.
func (s *serving) drain() {
	s.ready.stopping.Store(true)
	s.Logger.Info("stopping", "linger", s.Linger, "drain", s.Drain)
	if awaited := telemetry.Awaited(s.Dispatcher); awaited != "" {
		s.Logger.Info(fmt.Sprintf("waiting up to %v for %s; a second Ctrl-C or SIGTERM ends the process at once, and no event is lost", s.Linger+s.Drain, awaited))
	}
	if len(s.taking) > 0 {
		time.Sleep(s.Linger)
	}
	ctx, cancel := context.WithTimeout(context.Background(), s.Drain)
	defer cancel()
	if calls := s.Dispatcher.Calls(); calls != nil {
		defer time.AfterFunc(min(lastAnswers, s.Drain/2), calls.End).Stop()
	}
	var closing sync.WaitGroup
	for _, server := range s.taking {
		closing.Go(func() {
			if err := server.Shutdown(ctx); err != nil {
				s.Logger.Warn("not all requests could be answered", "error", err)
			}
		})
	}
	closing.Wait()
	if err := s.Dispatcher.Close(ctx); err != nil {
		// Only warn: the broker redelivers the unfinished events, to another replica or after the restart.
		s.Logger.Warn("not all that was in flight could be finished", "error", err)
	}
}

func (r *Replica) handler(admit Admission) *ingress.Handler {
	h := &ingress.Handler{
		Dispatcher:    r.Dispatcher,
		Budget:        r.Dispatcher.Budget,
		MaxEventBytes: r.engine.Backend.Limits().MaxRecordBytes,
		MaxBodyBytes:  r.engine.Settings.MaxStructuredBytes,
		Admit:         admit,
		OwnName:       r.engine.OwnName,
		Entrances:     sequence.Entrances,
		Stopping:      r.ready.stopping.Load,
	}
	if r.engine.Claims != nil {
		h.Payloads = r.engine.Claims
	}
	return h
}

// secure returns the handler of the TLS server. It serves the same routes as the plain HTTP server.
func (r *Replica) secure() http.Handler {
	events, links := r.handler(r.engine.AdmitTLS), r.engine.Links
	if links == nil {
		return events
	}
	return ingress.WithLinks(events, claimcheck.LinkPath, panics.Handler(r.Logger, links))
}

// pacedListener sets a deadline on each write to its connections. Otherwise a client that stops reading would pin a block of a
// payload in memory.
type pacedListener struct{ net.Listener }

func (l pacedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return pacedConn{c}, nil
}

type pacedConn struct{ net.Conn }

func (c pacedConn) Write(p []byte) (int, error) {
	if err := c.SetWriteDeadline(time.Now().Add(ingress.DefaultBodyIdle)); err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}

func (r *Replica) server(h http.Handler) *http.Server {
	return &http.Server{
		Handler:           h,
		ReadHeaderTimeout: readHeaderTimeout,
		ReadTimeout:       readTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          slog.NewLogLogger(r.Logger.Handler(), slog.LevelDebug),
	}
}
