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

// A connection of fasthttp has 36 KiB of buffers while its request is served. So a request that has to wait for
// long takes its connection out of the server, which frees them, and closes it after the response. Beside such a
// wait a new connection costs little.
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
	ctx.Hijack(func(net.Conn) { close(ours) }) // that connection would keep the buffers
	later = true
	s.lingering.conns.Go(func() { s.respondLater(conn, ours, w, r) })
}

// respondLater sends r, or waits for the response if r is nil. conn may be used once ours is closed.
func (s *Server) respondLater(conn net.Conn, ours <-chan struct{}, w *waiter, r *http.Response) {
	defer conn.Close()
	defer w.close()
	log, background := s.handler.Dispatcher.Logger, context.Background()
	if r == nil && panics.Contain(log, func() error {
		for !w.await(background, time.Now().Add(leftEvery)) && !hasLeft(conn, ours) {
		}
		r = w.response(background)
		return nil
	}) != nil {
		r = textResponse(internalError.status, internalError.text)
	}
	select {
	case <-ours:
	case <-time.After(writeTimeout): // the server could not send earlier responses, and has closed the connection
	}
	r.Close = true
	// If this fails, the client has left, or sees a body that is too short.
	_ = panics.Contain(log, func() error {
		defer r.Body.Close()
		r.Body = io.NopCloser(r.Body) // Write closes it, but not after a panic
		// Without a buffer each header takes four system calls. Its ReadFrom is hidden, which would cut a large body into small pieces.
		out := bufio.NewWriter(&givenConn{Conn: conn, idle: cmp.Or(s.handler.BodyIdle, DefaultBodyIdle)})
		return errors.Join(r.Write(struct{ io.Writer }{out}), out.Flush())
	})
}

// leftEvery is how often the connection of a waiting request is checked. A blocked read would notice its end at once,
// but takes a second goroutine for each request.
const leftEvery = time.Second

// hasLeft reports whether the client has closed the connection, or its half of it. Further input is discarded, as the
// connection is closed after the response.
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
		ctx.Conn().Close() // no status would be true
		return
	}
	ctx.SetStatusCode(r.StatusCode)
	for name, values := range r.Header {
		for _, v := range values {
			ctx.Response.Header.Add(name, v)
		}
	}
}
