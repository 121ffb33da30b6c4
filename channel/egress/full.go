package egress

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// transportsFor returns the net/http transports that trust caCerts. c.mu must be held.
func (c *Client) transportsFor(caCerts string) (*standard, error) {
	if t := c.transports[caCerts]; t != nil {
		return t, nil
	}
	trust := c.TLS
	if trust == nil {
		trust = systemTLS
	}
	cfg, err := trust(caCerts)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrTarget, err)
	}
	kept := &http.Transport{
		Proxy:                  c.Proxy,
		DialContext:            c.dialFull,
		TLSClientConfig:        cfg,
		TLSHandshakeTimeout:    c.DialTimeout,
		ForceAttemptHTTP2:      true,
		MaxConnsPerHost:        c.MaxConnsPerHost,
		MaxIdleConnsPerHost:    c.MaxConnsPerHost,
		IdleConnTimeout:        c.IdleTimeout,
		MaxResponseHeaderBytes: readerSize,
		DisableCompression:     true,
	}
	once := kept.Clone()
	once.DisableKeepAlives, once.DialContext = true, c.dialOnce
	t := &standard{kept: kept, once: once}
	c.transports[caCerts] = t
	return t, nil
}

func systemTLS(caCerts string) (*tls.Config, error) {
	cfg := &tls.Config{MinVersion: tls.VersionTLS12}
	if caCerts == "" {
		return cfg, nil
	}
	roots, err := x509.SystemCertPool()
	if err != nil {
		roots = x509.NewCertPool() // without a system pool, trust only caCerts
	}
	if !roots.AppendCertsFromPEM([]byte(caCerts)) {
		return nil, errors.New("CACerts hold no PEM certificate")
	}
	cfg.RootCAs = roots
	return cfg, nil
}

// sendFull makes one attempt through net/http.
func (c *Client) sendFull(ctx context.Context, e *endpoint, r *Request, f Format, t clock) Result {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	ctx, cancel := withTimeout(ctx, r.Event, t)
	defer cancel()
	ctx, heard := withQuietTimeout(ctx, r.Quiet)
	defer heard()
	header := make(http.Header, 8+len(r.Event.Attributes)+len(r.Event.Transport))
	transport, limit := e.transport(r.Once), maxSends
	switch {
	case r.Once:
		// The event must be sent at most once, so do not let net/http resend it. For the same reason, the transport chosen above never
		// reuses a connection: net/http may silently resend when a reused one breaks.
		limit = 1
	case r.Quiet <= 0:
		// net/http resends a POST after a pooled connection breaks (see errStale) only if this header is present. A nil value turns that
		// on without sending the header.
		header["Idempotency-Key"] = nil
	}
	m := newOutgoing(message(header.Add, r, f), r.Event, f)
	body, err := m.open(ctx)
	if err != nil {
		return sendFailed(r.Target, cause(ctx, err))
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, r.Target.URL, body)
	if err != nil {
		body.Close()
		return Result{Err: fmt.Errorf("%w: %w", ErrTarget, err)}
	}
	req.Header, req.ContentLength, req.Host = header, m.length, e.host
	if e.server != "" {
		req.URL.Host = e.server
	}
	req.GetBody = func() (io.ReadCloser, error) { return m.open(ctx) }
	if u := req.URL.User; u != nil {
		password, _ := u.Password()
		req.SetBasicAuth(u.Username(), password)
	}
	var p progress
	sent := newUpload()
	req = req.WithContext(whileUnanswered(ctx, &p, sent, limit, end))
	// Use RoundTrip rather than Client.Do, so that redirects are not followed.
	resp, err := transport.RoundTrip(req)
	if p.kept.Load() && r.Quiet <= 0 && brokeOff(err) && m.broken() == nil && ctx.Err() == nil {
		// Resend by hand: net/http does not recognize a stale connection that closes in the middle of a write.
		if req.Body, err = m.open(ctx); err == nil {
			resp, err = transport.RoundTrip(req)
		}
	}
	heard() // the response has begun, so stop the Quiet timer
	t.sending = moving(sent.took(), m.length)
	if err == nil {
		defer resp.Body.Close()
	}
	// A failure to read the event's data overrides the response status, because the receiver did not get the whole event.
	if broken := m.broken(); broken != nil {
		return sendFailed(r.Target, broken)
	}
	if err != nil {
		err = cause(ctx, err)
		switch op := (*net.OpError)(nil); {
		case errors.Is(err, ErrHungUp):
		case errors.As(err, &op) && op.Op == "dial":
			err = errors.Join(ErrDial, err)
		case p.neverConnected():
			return sendFailed(r.Target, p.dialError(err))
		// The connection broke. Checking op.Net excludes TLS alerts, which are also OpErrors.
		case op != nil && op.Net != "", errors.Is(err, io.EOF):
			err = unanswered(err)
		case errors.Is(err, net.ErrClosed): // net/http closed the connection after a failed read, during a TLS write
			err = unanswered(err)
		}
		return sendFailed(r.Target, markBroken(err))
	}
	res, read := c.fullResult(ctx, e, r, t, resp)
	res.Moved, res.Resent = res.Moved+t.sending, p.sent.Load() > 1
	if res.Err == nil && res.Reply == nil && read && !resp.Close && resp.TLS == nil {
		// Wait for the upload to finish, because the step may have answered before reading all the data. See lingeringConn.
		ended := sent.await(ctx)
		if errors.Is(ended, context.DeadlineExceeded) {
			ended = nil // on a timeout, trust the step's success status
		}
		if err := cmp.Or(ended, m.broken()); err != nil {
			return sendFailed(r.Target, err)
		}
	}
	return res
}

// withTimeout applies the attempt's timeout to ctx. If the previous step is still streaming e's data, the timeout starts when that stream
// finishes.
func withTimeout(ctx context.Context, e *event.Event, t clock) (context.Context, context.CancelFunc) {
	if s, coming := e.Payload.(*Stream); coming {
		return s.withTimeout(ctx, t.timeout)
	}
	return context.WithDeadline(ctx, t.deadline())
}

// maxSends limits how often net/http sends an event within one attempt. Without it, HTTP/2 would retry forever against a server
// that refuses the request on every new connection.
const maxSends = 8

// progress records how far net/http got with a request.
type progress struct {
	asked, handshake, connected atomic.Bool // it has asked for a connection, begun a TLS handshake, and got a connection
	kept                        atomic.Bool
	sent                        atomic.Int64 // counts sends, because net/http may resend a request that has an Idempotency-Key
}

// neverConnected reports whether the request failed for want of a connection, as when a handshake fails or a proxy refuses a tunnel.
func (p *progress) neverConnected() bool {
	return p.asked.Load() && !p.connected.Load() && p.sent.Load() == 0
}

func (p *progress) dialError(err error) error {
	if p.handshake.Load() {
		err = fmt.Errorf("%w: %w", ErrHandshake, err)
	}
	return fmt.Errorf("%w: %w", ErrDial, err)
}

// whileUnanswered adds httptrace hooks to ctx that follow a request until its response begins. net/http may resend a request by itself, so
// the hooks count the sends, and call end() to prevent more than "limit". They also time the upload.
//
// They set p.kept while the request waits for its first byte on a reused connection. A failure at that point may only mean that the server
// had closed the idle connection.
func whileUnanswered(ctx context.Context, p *progress, body *upload, limit int, end context.CancelCauseFunc) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) {
			if p.asked.Store(true); p.sent.Load() >= int64(limit) {
				end(ErrHungUp)
			}
		},
		WroteHeaders:         func() { p.sent.Add(1); body.begin() },
		WroteRequest:         func(i httptrace.WroteRequestInfo) { body.end(i.Err) },
		GotConn:              func(i httptrace.GotConnInfo) { p.connected.Store(true); p.kept.Store(i.Reused) },
		TLSHandshakeStart:    func() { p.handshake.Store(true) },
		GotFirstResponseByte: func() { p.kept.Store(false) },
	})
}

// brokeOff reports whether a request could not be written to its end.
func brokeOff(err error) bool {
	op := (*net.OpError)(nil)
	return errors.Is(err, net.ErrClosed) || errors.As(err, &op) && op.Op == "write"
}

// fullResult interprets a response. The boolean reports whether the body was read to the end.
func (c *Client) fullResult(ctx context.Context, e *endpoint, r *Request, times clock, resp *http.Response) (_ Result, read bool) {
	a := answer{
		status:     resp.StatusCode,
		retryAfter: resp.Header.Get("Retry-After"),
		header:     fullHeader(resp.Header),
	}
	var fields []string
	for _, name := range r.Fields {
		fields = append(fields, resp.Header.Get(name))
	}
	var before []byte
	var moved time.Duration
	var err error
	if mayReply(resp.StatusCode) {
		if before, err = readBefore(r, fields, resp.Body); err != nil {
			return sendFailed(r.Target, fmt.Errorf("read response: %w", cause(ctx, err))), false
		}
		length := resp.ContentLength
		if length >= 0 {
			length -= int64(len(before))
		}
		var t replyBody
		t, err = c.takeBody(ctx, r, times, a.header, resp.Body, length)
		a.body, a.reply, a.tooBig, a.unread, moved, read = t.data, t.reply, t.tooBig, t.unread, t.moved, t.end
	} else {
		a.body, read, err = readStart(resp.Body, resp.ContentLength, r.wanted(a.status), e.filter)
	}
	if err != nil && !resetAfterRefusal(a.status, err) {
		return sendFailed(r.Target, fmt.Errorf("read response: %w", cause(ctx, markBroken(err)))), false
	}
	res := result(a, r)
	res.Fields, res.Before, res.Moved = fields, before, moved
	return res, read
}

// errQuiet fails an attempt whose server has been silent for Request.Quiet.
var errQuiet = errors.New("no sign of life")

// withQuietTimeout returns a context that is cancelled if no 1xx response arrives for the given duration; 0 disables the timeout.
// The returned function stops the timer, and may be called more than once.
func withQuietTimeout(ctx context.Context, quiet time.Duration) (_ context.Context, stop func()) {
	if quiet <= 0 {
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var (
		mu    sync.Mutex
		over  bool
		timer *time.Timer
	)
	listen := func() {
		mu.Lock()
		defer mu.Unlock()
		if timer != nil {
			timer.Stop()
		}
		if !over {
			timer = time.AfterFunc(quiet, func() { cancel(errQuiet) })
		}
	}
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		WroteRequest: func(httptrace.WroteRequestInfo) { listen() },
		Got1xxResponse: func(int, textproto.MIMEHeader) error {
			listen()
			return nil
		},
	})
	return ctx, func() {
		mu.Lock()
		over = true
		mu.Unlock()
		listen()
	}
}

func fullHeader(h http.Header) []event.Attribute {
	fields := make([]event.Attribute, 0, len(h))
	for k, vs := range h {
		for _, v := range vs {
			fields = append(fields, event.Attribute{Name: k, Value: v})
		}
	}
	return fields
}

// cause prepends the context's cancellation cause, if any, to err.
func cause(ctx context.Context, err error) error {
	if c := context.Cause(ctx); c != nil {
		return errors.Join(c, err)
	}
	return err
}
