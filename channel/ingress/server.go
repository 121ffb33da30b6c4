package ingress

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"
	"unsafe"

	"github.com/valyala/fasthttp"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/socket"
)

// Limits on a Server's client connections.
const (
	headerTimeout  = 10 * time.Second
	idleTimeout    = 2 * time.Minute
	maxHeaderBytes = event.HeaderRoom
	writeTimeout   = time.Minute
)

// Server serves a Handler over HTTP/1.1 without TLS, using about half the CPU time of net/http. For TLS or HTTP/2, use the
// Handler as an http.Handler.
type Server struct {
	fast    fasthttp.Server
	handler *Handler
	logger  *slog.Logger
	links   *links // nil unless HandleLinks was called
	// lingering tracks connections that stay open until the client has read the response.
	lingering lingering

	mu       sync.Mutex
	listener net.Listener // set by Serve
	stopped  bool
}

// NewServer returns a Server for h. Client errors are logged at debug level. logger may be nil.
func NewServer(h *Handler, logger *slog.Logger) *Server {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	s := &Server{handler: h, logger: logger}
	s.fast = fasthttp.Server{
		Handler:       s.serve,
		ExpectHandler: h.expect,
		ErrorHandler:  refuseRequest,
		// Stream all bodies, so that the Handler reads them only once it has reserved memory.
		StreamRequestBody:            true,
		MaxRequestBodySize:           1,
		DisablePreParseMultipartForm: true,
		ReadTimeout:                  headerTimeout,
		HeaderReceived: func(*fasthttp.RequestHeader) fasthttp.RequestConfig {
			return fasthttp.RequestConfig{ReadTimeout: cmp.Or(h.BodyIdle, DefaultBodyIdle)}
		},
		WriteTimeout:          writeTimeout,
		IdleTimeout:           idleTimeout,
		ReadBufferSize:        maxHeaderBytes,
		NoDefaultServerHeader: true,
		NoDefaultContentType:  true,
		CloseOnShutdown:       true,
		SecureErrorLogMessage: true,
		Logger:                debugLog{logger},
		// Keep fasthttp from closing the connections that are handed over to net/http; see HandleLinks.
		KeepHijackedConns: true,
	}
	return s
}

func (s *Server) serve(ctx *fasthttp.RequestCtx) {
	defer s.handler.containFast(ctx)
	if s.links.take(ctx) {
		return
	}
	a := s.handler.handle((*fastRequest)(ctx))
	if s.handler.isStopping() {
		ctx.SetConnectionClose()
	}
	if a.waiter != nil {
		s.respond(ctx, a.waiter)
		return
	}
	writeAnswer(ctx, &a)
}

// containFast turns a panic into a 500: fasthttp would let it end the process. It must be deferred.
func (h *Handler) containFast(ctx *fasthttp.RequestCtx) {
	if v := recover(); v != nil {
		_ = panics.Caught(h.Dispatcher.Logger, v)
		ctx.Response.Reset()
		writeAnswer(ctx, &internalError)
	}
}

func writeAnswer(ctx *fasthttp.RequestCtx, a *answer) {
	ctx.SetStatusCode(a.status)
	if a.text != "" {
		writeText(ctx, a.body())
	}
	for name, value := range a.fields {
		ctx.Response.Header.Set(name, value)
	}
	if a.closing { // drain input before closing, because the client may still be sending
		ctx.SetConnectionClose()
		lingerOn(ctx)
	}
}

// lingerOn makes the connection drain unread input before closing, so that the client can still read the response.
func lingerOn(ctx *fasthttp.RequestCtx) {
	if c, ok := ctx.Conn().(*clientConn); ok {
		c.linger()
	}
}

// refuseRequest answers a request that cannot be parsed.
func refuseRequest(ctx *fasthttp.RequestCtx, err error) {
	r := refusal{status: http.StatusBadRequest, text: "malformed request: " + err.Error()}
	var small *fasthttp.ErrSmallBuffer
	var timeout interface{ Timeout() bool }
	switch {
	case errors.As(err, &small):
		r = refusal{
			status: http.StatusRequestHeaderFieldsTooLarge,
			text: fmt.Sprintf("the request's header has more than %d bytes: the attributes of an event may take %d of them",
				maxHeaderBytes, event.MaxHeader),
		}
	case errors.As(err, &timeout) && timeout.Timeout():
		r = refusal{status: http.StatusRequestTimeout, text: "the request's header came too slowly"}
	}
	ctx.SetStatusCode(r.status)
	writeText(ctx, r.text+"\n")
	lingerOn(ctx)
}

func writeText(ctx *fasthttp.RequestCtx, text string) {
	ctx.Response.Header.Set("Content-Type", "text/plain; charset=utf-8")
	ctx.Response.Header.Set("X-Content-Type-Options", "nosniff")
	ctx.SetBodyString(text)
}

// Serve accepts connections until Shutdown is called, and then returns nil. If Shutdown was already called, it returns
// immediately. It closes l.
func (s *Server) Serve(l net.Listener) error {
	l = &listener{Listener: socket.Clients(l, s.logger), lingering: &s.lingering}
	defer l.Close()
	s.mu.Lock()
	stopped := s.stopped
	s.listener = l
	if s.links != nil && !stopped {
		s.links.run() // start under s.mu, so that Shutdown cannot miss the goroutine
	}
	s.mu.Unlock()
	if stopped {
		return nil
	}
	err := s.fast.Serve(l)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopped {
		return nil
	}
	return err
}

// Shutdown stops accepting connections, and waits until all requests are answered or ctx ends.
func (s *Server) Shutdown(ctx context.Context) error {
	s.mu.Lock()
	s.stopped = true
	l := s.listener
	s.mu.Unlock()
	if l != nil {
		// Close the listener ourselves: if Serve has only just started, fasthttp does not know it yet and would leave it open.
		l.Close()
	}
	err := s.fast.ShutdownWithContext(ctx)
	if s.links != nil {
		err = errors.Join(err, s.links.shutdown(ctx))
	}
	return errors.Join(err, s.lingering.wait(ctx))
}

// listener wraps accepted connections in clientConn. It is safe to close more than once.
type listener struct {
	net.Listener
	lingering *lingering
	once      sync.Once
	err       error
}

func (l *listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &clientConn{Conn: c, of: l.lingering}, nil
}

func (l *listener) Close() error {
	l.once.Do(func() { l.err = l.Listener.Close() })
	return l.err
}

type debugLog struct{ *slog.Logger }

func (l debugLog) Printf(format string, args ...any) { l.Debug(fmt.Sprintf(format, args...)) }

// expect handles "Expect: 100-continue", rejecting an oversized body before the client sends it.
func (h *Handler) expect(ctx *fasthttp.RequestCtx) (status int) {
	status = http.StatusInternalServerError // returned if the code below panics
	defer h.containFast(ctx)
	x := exchange{Handler: h, request: (*fastRequest)(ctx)}
	_, limit := x.limits()
	if length := x.request.Length(); length > limit {
		writeText(ctx, tooLarge(x.bodyName(), length, limit).text+"\n")
		lingerOn(ctx) // drain input before closing, in case the client did not wait for 100 Continue
		return http.StatusRequestEntityTooLarge
	}
	return http.StatusContinue
}

// fastRequest implements request for fasthttp. Its strings alias the server's buffers, and are invalid after the response.
type fastRequest fasthttp.RequestCtx

func (r *fastRequest) ctx() *fasthttp.RequestCtx { return (*fasthttp.RequestCtx)(r) }

func (r *fastRequest) Method() string { return view(r.ctx().Method()) }
func (r *fastRequest) Host() string   { return view(r.ctx().Host()) }
func (r *fastRequest) Query() string  { return view(r.ctx().URI().QueryString()) }
func (r *fastRequest) Length() int64  { return int64(r.ctx().Request.Header.ContentLength()) }

// Path avoids fasthttp's normalized path, because "/ns//name" must be rejected rather than treated as "/ns/name".
func (r *fastRequest) Path() string {
	p := r.ctx().URI().PathOriginal()
	if bytes.IndexByte(p, '%') >= 0 {
		if s, err := url.PathUnescape(string(p)); err == nil {
			return s
		}
	}
	return view(p)
}

func (r *fastRequest) Fields(yield func(string, string) bool) {
	for name, value := range r.ctx().Request.Header.All() {
		if !yield(view(name), view(value)) {
			return
		}
	}
}

func (r *fastRequest) Field(name string) string {
	values := r.ctx().Request.Header.PeekAll(name)
	if len(values) == 1 {
		return view(values[0])
	}
	return view(bytes.Join(values, []byte(",")))
}

func (r *fastRequest) Body() io.Reader {
	if s := r.ctx().RequestBodyStream(); s != nil {
		return s
	}
	return http.NoBody
}

// ReadUntil sets the read deadline. It ignores the zero time, because fasthttp sets a new deadline for the next request.
func (r *fastRequest) ReadUntil(t time.Time) {
	if !t.IsZero() {
		_ = r.ctx().Conn().SetReadDeadline(t)
	}
}

// Context is never cancelled, because fasthttp does not detect client disconnects.
func (*fastRequest) Context() context.Context { return context.Background() }

func view(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
