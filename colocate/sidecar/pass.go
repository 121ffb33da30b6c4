package sidecar

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/socket"
)

// ownPaths is the prefix of the sidecar's own endpoints. Such a path never names a step.
const ownPaths = "/.sidestep/"

// passNamed proxies a request to the step that its path names: "/resize/small" goes to the path "/small" of step resize.
func (s *Server) passNamed(ctx *fasthttp.RequestCtx, path string) {
	name, rest, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	if st := s.s.byName[name]; st != nil {
		s.pass(ctx, st, "/"+rest)
		return
	}
	linger(ctx)
	respond(ctx, http.StatusNotFound, fmt.Sprintf("%.128q begins with no step's name; those of this pod are /%s",
		path, strings.Join(slices.Sorted(maps.Keys(s.s.byName)), ", /")))
}

// passer proxies plain requests, which have no routing slip, to the steps. It does not share the HTTP client that runs chains,
// because a proxied request has no timeout: the caller decides how long to wait.
type passer struct {
	kept *http.Transport // reuses connections
	once *http.Transport // opens a new connection for each request
}

func newPasser(s *Sidecar) *passer {
	kept := &http.Transport{
		MaxIdleConnsPerHost: s.MaxInFlight, IdleConnTimeout: idleTimeout, DisableCompression: true,
		MaxResponseHeaderBytes: maxHeaderBytes,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			c, err := new(net.Dialer).DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return socket.WithEarlyAnswers(c), nil
		},
	}
	once := kept.Clone()
	once.DisableKeepAlives = true
	return &passer{kept, once}
}

// transport gives a request with "Connection: close" a fresh connection. Dispatchers send that header for steps that must not run twice.
// The step may already have closed a pooled connection. The call would then fail, and we could not tell whether the step had run.
func (p *passer) transport(h *fasthttp.RequestHeader) *http.Transport {
	if h.ConnectionClose() {
		return p.once
	}
	return p.kept
}

// pass proxies a request to a step, and returns the answer unchanged. It serves steps that can only be reached through the sidecar.
//
//	POST /resize --> wait for a concurrency slot --> POST / to the step at 127.0.0.1:9101
//	                 503 if none becomes free        503 if the step is not listening; nothing was sent
//	                                                 502 if the step does not answer
func (s *Server) pass(ctx *fasthttp.RequestCtx, st *step, path string) {
	c, _ := ctx.Conn().(*conn)
	if s.s.chains.Add(1) > int64(s.s.MaxChains) {
		s.s.chains.Add(-1)
		s.full(ctx)
		return
	}
	c.linger.Store(false)
	c.begin(false)
	defer c.end()
	if !st.wait(c.ctx, s.s.MaxWait) {
		s.s.chains.Add(-1)
		s.full(ctx)
		return
	}
	s.s.counts.passed.Add(1)
	p := &passing{server: s, step: st, conn: c, began: time.Now(), body: &borrowed{from: ctx.RequestBodyStream()}}
	if err := panics.Contain(s.s.Logger, func() error { return p.send(ctx, path) }); err != nil {
		unread := !p.body.finished()
		p.Close()
		ctx.Response.Reset()
		if unread {
			linger(ctx)
			ctx.SetConnectionClose()
		}
		if errors.Is(err, panics.ErrInternal) {
			respond(ctx, http.StatusInternalServerError, panics.ErrInternal.Error())
			return
		}
		if dial := (*net.OpError)(nil); errors.As(err, &dial) && dial.Op == "dial" {
			notSent(ctx, st.errDown().Error())
			return
		}
		respond(ctx, http.StatusBadGateway, fmt.Sprintf("the step at port %s does not answer: %v", st.name, err))
	}
}

func (s *Server) full(ctx *fasthttp.RequestCtx) {
	linger(ctx)
	notSent(ctx, "all places are taken")
}

// notSent answers 503, with a header that says the step never got the request. The dispatcher can then safely retry, even if the step must
// not run twice.
func notSent(ctx *fasthttp.RequestCtx, why string) {
	respond(ctx, http.StatusServiceUnavailable, why)
	ctx.Response.Header.Set(egress.NotSentHeader, "true")
	ctx.Response.Header.Set("Retry-After", fmt.Sprint(retryAfter))
}

// passing is the state of one proxied request, until its answer is sent.
type passing struct {
	server *Server
	step   *step
	conn   *conn
	began  time.Time
	body   *borrowed
	answer io.ReadCloser // nil until the step answers
	once   sync.Once
}

func (p *passing) send(ctx *fasthttp.RequestCtx, path string) error {
	req, err := p.request(ctx, path)
	if err != nil {
		return err
	}
	res, err := p.server.passer.transport(&ctx.Request.Header).RoundTrip(req)
	if err != nil {
		return plainError(err)
	}
	p.answer = res.Body
	if res.StatusCode > 299 {
		p.answer = refusalText{res.Body}
	}
	p.step.learn(time.Since(p.began))
	h := &ctx.Response.Header
	h.DisableNormalizing()
	ctx.SetStatusCode(res.StatusCode)
	for name, values := range endToEnd(res.Header) {
		for _, v := range values {
			h.Add(name, v)
		}
	}
	ctx.Response.SkipBody = ctx.IsHead()
	if !p.body.finished() {
		linger(ctx)
		ctx.SetConnectionClose()
	}
	ctx.Response.SetBodyStream(p, int(res.ContentLength))
	return nil
}

// refusalText reads the body of a step's error response, and treats a connection reset as EOF. A reset is normal when the step rejects a
// request without reading all of it.
type refusalText struct{ io.ReadCloser }

func (r refusalText) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	if socket.IsReset(err) {
		err = io.EOF
	}
	return n, err
}

// request builds the request to the step.
func (p *passing) request(ctx *fasthttp.RequestCtx, path string) (*http.Request, error) {
	u := "http://" + p.step.address + path
	if q := ctx.URI().QueryString(); len(q) > 0 {
		u += "?" + string(q)
	}
	req, err := http.NewRequestWithContext(p.conn.ctx, string(ctx.Method()), u, http.NoBody)
	if err != nil {
		return nil, err
	}
	h := &ctx.Request.Header
	for k, v := range h.All() {
		req.Header.Add(string(k), string(v))
	}
	req.Header = endToEnd(req.Header)
	req.Host = string(h.Host())
	req.Header.Del("Host")
	req.Header.Del("Content-Length")
	if req.Header.Get("User-Agent") == "" {
		req.Header.Set("User-Agent", "") // suppress net/http's default User-Agent
	}
	if n := h.ContentLength(); n != 0 && p.body.from != nil {
		req.Body, req.ContentLength = io.NopCloser(p.body), int64(max(n, -1))
	} else {
		p.body.end = true
	}
	return req, nil
}

// endToEnd removes the hop-by-hop headers (RFC 9110, 7.6.1).
func endToEnd(h http.Header) http.Header {
	for _, list := range h["Connection"] {
		for name := range strings.SplitSeq(list, ",") {
			h.Del(strings.TrimSpace(name))
		}
	}
	for _, name := range []string{"Connection", "Proxy-Connection", "Keep-Alive", "Te", "Trailer", "Transfer-Encoding", "Upgrade"} {
		h.Del(name)
	}
	return h
}

// plainError unwraps a *url.Error, to drop the method and URL from the message. The caller knows them already.
func plainError(err error) error {
	var u *url.Error
	if errors.As(err, &u) {
		return u.Err
	}
	return err
}

// Read reads the body of the step's answer.
func (p *passing) Read(b []byte) (int, error) { return p.answer.Read(b) }

// WriteTo implements io.WriterTo, because fasthttp would otherwise read only 4 KiB at a time.
func (p *passing) WriteTo(w io.Writer) (int64, error) { return copyTo(w, p.answer) }

// SupportsBodyWriteTo implements fasthttp.BodyWriterTo, so that WriteTo is also used for answers of unknown length.
func (p *passing) SupportsBodyWriteTo() bool { return true }

// Close releases the request's resources, once the answer has been sent or abandoned.
func (p *passing) Close() (err error) {
	p.once.Do(func() {
		if p.answer != nil {
			err = p.answer.Close()
		}
		if !p.body.finished() {
			// Interrupt any blocked read of the request body. The connection cannot be reused anyway.
			_ = p.conn.SetReadDeadline(time.Unix(1, 0))
		}
		p.body.release()
		p.step.leave()
		p.server.s.chains.Add(-1)
	})
	return err
}

// borrowed wraps a request body so that reads fail after release. Without it, http.Transport's goroutine could still read the
// body after the request has ended.
type borrowed struct {
	mu   sync.Mutex
	from io.Reader
	end  bool
	back bool
}

var errGivenBack = errors.New("the request is over")

func (b *borrowed) Read(p []byte) (n int, err error) {
	defer panics.AsError(&err) // a panic in the transport's goroutine would end the process
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.back {
		return 0, errGivenBack
	}
	n, err = b.from.Read(p)
	b.end = b.end || err != nil
	return n, err
}

// finished reports whether the body was read completely. It returns false while a Read is in progress.
func (b *borrowed) finished() bool {
	if !b.mu.TryLock() {
		return false
	}
	defer b.mu.Unlock()
	return b.end
}

func (b *borrowed) release() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.back = true
}

// stepsAnswer returns an error unless every named step accepts connections. The readiness probe uses it, so that a new pod gets
// no event before its steps listen.
func (s *Sidecar) stepsAnswer(ctx context.Context) error {
	for name, st := range s.byName {
		if !st.listens(ctx, &s.dialer) {
			return fmt.Errorf("step %s: %w", name, st.errDown())
		}
	}
	return nil
}
