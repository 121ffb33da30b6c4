package sidecar

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/colocate/wire"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/socket"
)

// Limits on a Server's clients.
const (
	headerTimeout = 10 * time.Second
	bodyTimeout   = 5 * time.Minute
	idleTimeout   = 2 * time.Minute
	// The connection limit is max(2*MaxChains, minConns). That is enough for all chains, and keeps connections from exhausting memory.
	minConns = 512
	// maxHeaderBytes is enough for a routing slip plus an event's attributes. Each connection has a buffer of this size.
	maxHeaderBytes = event.HeaderRoom + wire.MaxSlipBytes
)

// Paths of the probes and metrics. The protocol's paths are in package wire.
const (
	healthPath  = "/.sidestep/healthz"
	readyPath   = "/.sidestep/readyz"
	metricsPath = "/.sidestep/metrics"
)

// Server serves a Sidecar over HTTP/1.1.
type Server struct {
	s     *Sidecar
	fast  fasthttp.Server
	watch *watch
	// passer proxies requests that have no routing slip to the steps.
	passer *passer
	base   context.Context // parent of the contexts of all chains
	abort  context.CancelCauseFunc
	stop   chan struct{}

	complained atomic.Int64 // when a refusal was last logged, in Unix ns
	crowded    atomic.Int64 // when an event that did not fit was last logged, in Unix ns

	mu       sync.Mutex
	listener net.Listener // set by Serve
	stopped  bool
	watching sync.WaitGroup
}

// NewServer returns a Server for s.
func NewServer(s *Sidecar) *Server {
	srv := &Server{s: s, watch: newWatch(s.KeepAlive, s.Idle), passer: newPasser(s), stop: make(chan struct{})}
	srv.base, srv.abort = context.WithCancelCause(context.Background())
	srv.fast = fasthttp.Server{
		Handler: srv.serve,
		// Stream request bodies, so that a body is read only after its chain has been admitted.
		StreamRequestBody:            true,
		MaxRequestBodySize:           1,
		DisablePreParseMultipartForm: true,
		ReadTimeout:                  headerTimeout,
		HeaderReceived: func(*fasthttp.RequestHeader) fasthttp.RequestConfig {
			return fasthttp.RequestConfig{ReadTimeout: bodyTimeout}
		},
		IdleTimeout:           idleTimeout,
		Concurrency:           max(minConns, 2*s.MaxChains),
		ReadBufferSize:        maxHeaderBytes,
		NoDefaultServerHeader: true,
		NoDefaultContentType:  true,
		NoDefaultDate:         true,
		CloseOnShutdown:       true,
		SecureErrorLogMessage: true,
		Logger:                debugLog{s.Logger},
	}
	return srv
}

type debugLog struct{ *slog.Logger }

func (l debugLog) Printf(format string, args ...any) { l.Debug(fmt.Sprintf(format, args...)) }

// Serve accepts connections until Shutdown, and then returns nil. If Shutdown was already called, it returns immediately. It
// closes l, and must be called at most once.
func (s *Server) Serve(l net.Listener) error {
	wrapped := &listener{Listener: socket.Clients(l, s.s.Logger), watch: s.watch, base: s.base, tls: serverTLS(s.s.Certificate)}
	defer wrapped.Close()
	s.mu.Lock()
	stopped := s.stopped
	s.listener = wrapped
	if !stopped {
		s.watching.Add(1)
		go func() {
			defer s.watching.Done()
			s.watch.run(s.stop)
		}()
	}
	s.mu.Unlock()
	if stopped {
		return nil
	}
	err := s.fast.Serve(wrapped)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopped {
		return nil
	}
	return err
}

// errStopping is the reason given for chains that are refused or cancelled during shutdown.
var errStopping = errors.New("the sidecar is being stopped")

// Shutdown refuses new chains, so that they go to other pods, and waits for running chains to stop before their next step. If ctx
// ends first, it cancels the running steps and returns an error. Finally it closes all connections.
func (s *Server) Shutdown(ctx context.Context) error {
	s.s.Drain()
	err := s.drained(ctx)
	s.mu.Lock()
	first := !s.stopped
	s.stopped = true
	l := s.listener
	s.mu.Unlock()
	if l != nil {
		// Stop listening before aborting the chains. Their dispatchers will probe the pod at once, and must find it gone.
		l.Close()
	}
	s.abort(errStopping)
	// Wait for the remaining requests even if ctx has ended. They have just been cancelled, so this is quick.
	rest, cancel := context.WithTimeout(context.WithoutCancel(ctx), writeTimeout)
	defer cancel()
	err = errors.Join(err, s.fast.ShutdownWithContext(rest))
	if first {
		close(s.stop)
	}
	s.passer.kept.CloseIdleConnections()
	s.watching.Wait()
	return err
}

func (s *Server) drained(ctx context.Context) error {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for s.s.Chains() > 0 {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("%d chains did not end: %w", s.s.Chains(), context.Cause(ctx))
		}
	}
	return nil
}

// contain recovers from a panic, which fasthttp does not do, and must be deferred. It responds with 500 and no outcome header, so the
// dispatcher runs the chain again.
func (s *Server) contain(ctx *fasthttp.RequestCtx) {
	if v := recover(); v != nil {
		err := panics.Caught(s.s.Logger, v)
		ctx.Response.Reset() // also closes a streamed response body, which releases the chain's resources
		linger(ctx)
		ctx.SetConnectionClose()
		respond(ctx, http.StatusInternalServerError, err.Error())
	}
}

func (s *Server) serve(ctx *fasthttp.RequestCtx) {
	defer s.contain(ctx)
	path := string(ctx.URI().PathOriginal())
	if len(s.s.byName) > 0 && !strings.HasPrefix(path, ownPaths) && len(ctx.Request.Header.Peek(wire.SlipHeader)) == 0 {
		s.passNamed(ctx, path)
		return
	}
	switch {
	case ctx.IsPost():
		s.serveChain(ctx)
	case !ctx.IsGet() && !ctx.IsHead():
		ctx.Response.Header.Set("Allow", "GET, HEAD, POST")
		respond(ctx, http.StatusMethodNotAllowed, "want POST for a chain, or GET")
	case path == wire.HandshakePath:
		s.shakeHands(ctx)
	case path == healthPath:
		respond(ctx, http.StatusOK, "ok")
	case path == readyPath && s.s.draining.Load():
		respond(ctx, http.StatusServiceUnavailable, "stopping")
	case path == readyPath:
		if err := cmp.Or(s.s.stepsAnswer(ctx), s.stepsReady()); err != nil {
			respond(ctx, http.StatusServiceUnavailable, err.Error())
			return
		}
		respond(ctx, http.StatusOK, "ok")
	case path == metricsPath:
		respond(ctx, http.StatusOK, s.s.metrics())
	default:
		respond(ctx, http.StatusNotFound, "want POST for a chain, or GET of "+wire.HandshakePath+", "+healthPath+", "+
			readyPath+" or "+metricsPath)
	}
}

// stepsReady runs the probes in Config.Ready, for steps that Knative Serving does not probe. As with a kubelet, a status below 400 passes.
func (s *Server) stepsReady() error {
	ctx, cancel := context.WithTimeout(s.base, headerTimeout)
	defer cancel()
	for port, path := range s.s.Ready {
		st := s.s.step(port)
		if path == "" {
			if !st.listens(ctx, &s.s.dialer) {
				return st.errDown()
			}
			continue
		}
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+st.address+path, http.NoBody)
		if err != nil {
			return err
		}
		res, err := s.passer.once.RoundTrip(req)
		if err != nil {
			return err
		}
		if res.Body.Close(); res.StatusCode >= http.StatusBadRequest {
			return fmt.Errorf("the step at port %d answers its probe with %d", port, res.StatusCode)
		}
	}
	return nil
}

func respond(ctx *fasthttp.RequestCtx, status int, text string) {
	ctx.SetStatusCode(status)
	ctx.SetContentType("text/plain; charset=utf-8")
	ctx.Response.Header.Set("X-Content-Type-Options", "nosniff")
	ctx.SetBodyString(text + "\n")
}

func (s *Server) shakeHands(ctx *fasthttp.RequestCtx) {
	if !s.s.trusting.Load() { // without a trusted key, every slip would be refused
		respond(ctx, http.StatusServiceUnavailable, "no key is trusted yet")
		return
	}
	body, err := json.Marshal(s.s.handshake())
	if err != nil {
		respond(ctx, http.StatusInternalServerError, err.Error())
		return
	}
	ctx.SetContentType("application/json")
	ctx.Response.Header.SetBytesV(reportHeader, s.s.appendReport(nil, 0))
	ctx.SetBody(body)
}
