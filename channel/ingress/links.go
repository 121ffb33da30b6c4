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

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// HandleLinks makes h serve the GET and HEAD requests for paths that begin with
// prefix. It must be called before Serve.
//
// The first such request moves its connection to net/http, which supports range requests and can abort a stream. Later events on
// that connection still reach the same Handler.
//
//	connection --> fasthttp: POST, POST, ... GET /claims/... --+
//	                                                           | hand over the connection and the bytes already read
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

// WithLinks returns a net/http handler that routes GET and HEAD requests under prefix to the links handler, and everything else
// to the events handler.
func WithLinks(events http.Handler, prefix string, links http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !asksForLink(r.Method, r.URL.Path, prefix) {
			events.ServeHTTP(w, r)
		} else if strings.HasPrefix(r.URL.Path, prefix) {
			links.ServeHTTP(w, r)
		} else {
			http.StripPrefix(publicPath, links).ServeHTTP(w, r)
		}
	})
}

// publicPath is the only path prefix that reaches us from the public address (dispatch.answerURL). So payload URLs at that address must
// begin with it too.
var publicPath = strings.TrimSuffix(channel.LateAnswerPath, "/")

func asksForLink(method, path, prefix string) bool {
	return (method == http.MethodGet || method == http.MethodHead) && strings.HasPrefix(strings.TrimPrefix(path, publicPath), prefix)
}

// chunked is fasthttp's length of a body whose length was not announced.
const chunked = -1

// links serves the connections that were handed over to net/http.
type links struct {
	prefix string
	idle   time.Duration // how long a client may stall while downloading
	server http.Server
	handed chan net.Conn
	closed chan struct{}
	once   sync.Once
	serve  sync.WaitGroup
}

// take hands the connection over to net/http if the request is for a link, and reports whether it did.
func (l *links) take(ctx *fasthttp.RequestCtx) bool {
	if l == nil || !asksForLink(view(ctx.Method()), (*fastRequest)(ctx).Path(), l.prefix) {
		return false
	}
	// Keep a request with a body in fasthttp, which may already have read part of that body. A valid link request has none anyway.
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

// linkListener is the net.Listener through which net/http receives connections from fasthttp.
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

// Addr returns a placeholder, because connections come from the Server's own listener.
func (*linkListener) Addr() net.Addr { return &net.TCPAddr{} }

// givenConn is a connection taken over from fasthttp. Read first replays the request header that fasthttp consumed. Each Write
// has an idle timeout: a download may take any time, but must not stall, because it holds a block of the payload in memory.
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
