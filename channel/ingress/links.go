package ingress

import (
	"bytes"
	"cmp"
	"context"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// HandleLinks makes h serve the GET and HEAD requests for paths that begin with
// prefix. It must be called before Serve.
//
// After such a request net/http serves its connection, including events, which the same Handler
// takes. net/http knows ranges, and can cut a stream.
//
//	connection --> fasthttp: POST, POST, ... GET /claims/... --+
//	                                                           | with the bytes already read
//	                                             net/http <----+ GET, GET, POST, ...
func (s *Server) HandleLinks(prefix string, h http.Handler) {
	s.links = &links{
		prefix: prefix,
		idle:   cmp.Or(s.handler.BodyIdle, DefaultBodyIdle),
		server: http.Server{
			Handler:           WithLinks(s.handler, prefix, panics.Handler(s.handler.Dispatcher.Logger, h)),
			ReadHeaderTimeout: headerTimeout,
			IdleTimeout:       idleTimeout,
			MaxHeaderBytes:    maxHeaderBytes,
			ErrorLog:          slog.NewLogLogger(s.logger.Handler(), slog.LevelDebug),
		},
		handed: make(chan net.Conn),
		closed: make(chan struct{}),
	}
}

// WithLinks returns a handler for a server of net/http: links serves the GET and HEAD requests for
// paths that begin with prefix, and events all others.
func WithLinks(events http.Handler, prefix string, links http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if asksForLink(r.Method, r.URL.Path, prefix) {
			links.ServeHTTP(w, r)
			return
		}
		events.ServeHTTP(w, r)
	})
}

func asksForLink(method, path, prefix string) bool {
	return (method == http.MethodGet || method == http.MethodHead) && strings.HasPrefix(path, prefix)
}

// chunked is fasthttp's length of a body whose length was not announced.
const chunked = -1

// links serves the connections that were handed over to net/http.
type links struct {
	prefix string
	idle   time.Duration // how long a reader may take for the next bytes
	server http.Server
	handed chan net.Conn
	closed chan struct{}
	once   sync.Once
	serve  sync.WaitGroup
}

// take hands the connection of a request for a link over to net/http. It returns false if the
// request is for something else.
func (l *links) take(ctx *fasthttp.RequestCtx) bool {
	if l == nil || !asksForLink(view(ctx.Method()), (*fastRequest)(ctx).Path(), l.prefix) {
		return false
	}
	// fasthttp may have read part of a body. Requests for links have none.
	if n := ctx.Request.Header.ContentLength(); n > 0 || n == chunked {
		return false
	}
	head := bytes.Clone(ctx.Request.Header.Header())
	ctx.HijackSetNoResponse(true)
	ctx.Hijack(func(c net.Conn) {
		select {
		case l.handed <- &givenConn{Conn: c, head: head, idle: l.idle}:
		case <-l.closed:
			c.Close()
		}
	})
	return true
}

// run serves the connections that are handed over, until shutdown.
func (l *links) run() {
	l.serve.Go(func() { _ = l.server.Serve((*linkListener)(l)) })
}

func (l *links) shutdown(ctx context.Context) error {
	err := l.server.Shutdown(ctx)
	if err != nil {
		l.server.Close()
	}
	l.stop()
	l.serve.Wait()
	return err
}

func (l *links) stop() { l.once.Do(func() { close(l.closed) }) }

// linkListener accepts the connections that are handed over.
type linkListener links

func (l *linkListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.handed:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *linkListener) Close() error {
	(*links)(l).stop()
	return nil
}

// Addr is not known: connections come from the Server's own listener.
func (*linkListener) Addr() net.Addr { return &net.TCPAddr{} }

// givenConn is a connection that was handed over. It first repeats the request, which fasthttp had
// read already. Its client may take any time for a whole payload, but must keep reading, as a
// block of it is held in memory.
type givenConn struct {
	net.Conn
	head []byte
	idle time.Duration
}

func (c *givenConn) Write(p []byte) (int, error) {
	if err := c.Conn.SetWriteDeadline(time.Now().Add(c.idle)); err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}

func (c *givenConn) Read(p []byte) (int, error) {
	if len(c.head) > 0 {
		n := copy(p, c.head)
		c.head = c.head[n:]
		return n, nil
	}
	return c.Conn.Read(p)
}
