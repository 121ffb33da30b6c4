package ingress

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// fasthttp holds 36 KiB of buffers per connection while it serves a request. To free them, a request that waits longer than
// shortWait hijacks its connection, and closes it after the response. Reconnecting is cheap compared with such a wait.
const (
	shortWait = 100 * time.Millisecond
	// shortBody is the largest response that is copied into the server's buffers.
	shortBody = 256 << 10
)

// respond sends the response of a waiter, now or later, and closes the waiter.
func (s *Server) respond(ctx *fasthttp.RequestCtx, w *waiter) {
	later := false
	defer func() {
		if !later {
			w.close()
		}
	}()
	background := context.Background()
	var r *http.Response
	if w.await(background, time.Now().Add(shortWait)) {
		if r = w.response(background); r.ContentLength <= shortBody {
			copyResponse(ctx, r)
			return
		}
	}
	conn, ours := ctx.Conn(), make(chan struct{})
	ctx.HijackSetNoResponse(true)
	ctx.Hijack(func(net.Conn) { close(ours) }) // use conn, not the wrapper passed here, which keeps fasthttp's buffers alive
	later = true
	s.lingering.conns.Go(func() { s.respondLater(conn, ours, w, r) })
}

// respondLater sends the response r on a hijacked connection. If r is nil, it waits for the flow's answer and sends that. The "ours"
// channel is closed when fasthttp lets go of conn. Until then, conn must not be used.
func (s *Server) respondLater(conn net.Conn, ours <-chan struct{}, w *waiter, r *http.Response) {
	defer conn.Close()
	defer w.close()
	log, background := s.handler.Dispatcher.Logger, context.Background()
	if r == nil && panics.Contain(log, func() error {
		for !w.await(background, time.Now().Add(disconnectPollInterval)) && !hasLeft(conn, ours) {
		}
		r = w.response(background)
		return nil
	}) != nil {
		r = textResponse(internalError.status, internalError.text)
	}
	select {
	case <-ours:
	case <-time.After(writeTimeout): // stop waiting: fasthttp never hands over a connection after a failed write
	}
	r.Close = true
	// Errors are ignored: either the client is gone, or it will notice the truncated body.
	_ = panics.Contain(log, func() error {
		defer r.Body.Close()
		r.Body = io.NopCloser(r.Body) // leave closing to the defer above, which also runs after a panic
		// Buffer the output, because otherwise each header costs four system calls. The struct wrapper hides bufio's ReadFrom
		// method, which would write a large body in small pieces.
		out := bufio.NewWriter(&givenConn{Conn: conn, idle: cmp.Or(s.handler.BodyIdle, DefaultBodyIdle)})
		return errors.Join(r.Write(struct{ io.Writer }{out}), out.Flush())
	})
}

// disconnectPollInterval is how often a waiting request checks whether its client has disconnected. A blocking read would notice
// immediately, but would need a second goroutine per request.
const disconnectPollInterval = time.Second

// hasLeft reports whether the client has closed or half-closed the connection. It discards any further input, as the connection
// is closed after the response.
func hasLeft(conn net.Conn, ours <-chan struct{}) bool {
	select {
	case <-ours:
	default:
		return false
	}
	err := conn.SetReadDeadline(time.Now().Add(time.Millisecond))
	for discard := make([]byte, 256); err == nil; {
		_, err = conn.Read(discard)
	}
	return !errors.Is(err, os.ErrDeadlineExceeded)
}

func copyResponse(ctx *fasthttp.RequestCtx, r *http.Response) {
	defer r.Body.Close()
	if _, err := io.Copy(ctx, r.Body); err != nil {
		ctx.Conn().Close() // abort, because any status code would be misleading
		return
	}
	ctx.SetStatusCode(r.StatusCode)
	for name, values := range r.Header {
		for _, v := range values {
			ctx.Response.Header.Add(name, v)
		}
	}
}
