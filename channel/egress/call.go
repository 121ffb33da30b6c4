package egress

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/base/gunzip"
)

// Caller makes arbitrary HTTP requests, as opposed to sending events. It is optional for a Sender; *Client implements it.
type Caller interface {
	// Call makes one attempt, as Sender.Send does. It follows no redirect. The Response is nil unless Result.Status is set.
	Call(ctx context.Context, c *Call, timeout time.Duration) (*Response, Result)
}

// Call is an arbitrary HTTP request. Method and Header must be valid, with no framing headers such as Content-Length.
type Call struct {
	Method string
	URL    *url.URL
	Header map[string]string // names in lower case
	Body   []byte
	// Payload, unless nil, is streamed in place of Body.
	Payload event.Payload
	// Lane identifies who makes the call, such as a workflow task. Normally each URL path gets its own share of a server's concurrency
	// limit, so a task that calls /orders/1, /orders/2 and so on could crowd out other tasks. To prevent that, all calls with the same Lane
	// get a limited number of shares between them.
	Lane string
	// A Call uses only these fields of Request: Once, BeforeSend, Called, Pod, Extra, IdempotencyKey, Ticket and Queue.
	Request
	// MaxAnswer limits the response body, in bytes, both before and after decompression.
	MaxAnswer int
	// Reserve, if set, is called to reserve memory before a body over 64 KiB is read. It gets the body's length, or MaxAnswer if the length
	// is unknown. The call's timeout is paused while Reserve blocks.
	Reserve func(bytes int) error
	// TakeAnswer, if set, lets the caller read the response body itself, without a size limit. It returns true if it has done so, and
	// Response.Body then stays empty. A negative length means unknown.
	TakeAnswer func(status int, header map[string]string, body io.Reader, length int64) (taken bool, _ error)
}

// Response is the complete response to a Call. A gzip body is decompressed, and its encoding and length headers are removed.
type Response struct {
	Header map[string]string // names in lower case; values of a repeated header are joined by commas
	Body   []byte
}

// Errors that Call can return in Result.Err, in addition to the errors of Send.
var (
	// ErrNoPlace means that the server stayed at its concurrency limit for all of PlaceWait. Nothing was sent.
	ErrNoPlace = errors.New("the server is busy with other requests")
	// ErrAnswerTooLarge: the body exceeds Call.MaxAnswer.
	ErrAnswerTooLarge = errors.New("the answer is too large")
)

// PlaceWait is how long a Call waits by default while its server is at the concurrency limit. It is short so that one slow server does not
// hold up calls to others. Call.Queue overrides it.
const PlaceWait = time.Second

// Call implements Caller.
func (c *Client) Call(ctx context.Context, call *Call, timeout time.Duration) (response *Response, res Result) {
	origin := url.URL{Scheme: call.URL.Scheme, Host: call.URL.Host} // use url.URL rather than concatenation, to escape the host
	server := Target{URL: origin.String() + "/" + url.PathEscape(call.Lane), LimitKey: forCalls}
	e, err := c.endpoint(&server)
	if err == nil && !e.lean { // check a literal IP address here, because with a proxy our dialer never sees it
		if to, notAddress := netip.ParseAddrPort(e.pool.addr); notAddress == nil {
			err = c.mayCall(to)
		}
	}
	if err != nil {
		return nil, Result{Err: err}
	}
	queue, leave := context.WithTimeoutCause(ctx, PlaceWait, ErrNoPlace)
	if call.Queue != nil {
		queue = call.Queue
	}
	w := c.routeTo(e, 0)
	w.id = call.IdempotencyKey
	s, err := e.acquire(queue, &call.Request, w, call.URL.Path, 0)
	if leave(); err != nil {
		return nil, Result{Err: err, Busy: true, Waited: s.waited}
	}
	began, o := time.Now(), unclear
	defer func() { e.release(&s, began, o, &res) }() // runs even after a panic
	if call.BeforeSend != nil {
		if err := call.BeforeSend(ctx); err != nil {
			return nil, Result{Err: err}
		}
		began = time.Now()
	}
	if call.Called != nil {
		call.Called.Store(began.UnixNano())
	}
	res = c.reach(ctx, e, &call.Request, w, &s, func(at *endpoint, _ []event.Attribute) (res Result) {
		response, res = c.callAt(ctx, at, call, timeout)
		return res
	})
	// Let the outcome adjust the server's concurrency limit, unless the caller cancelled the call before a response arrived.
	if res.Status != 0 || ctx.Err() == nil {
		o = call.outcomeOf(&res)
	}
	return response, res
}

// callAt sends a Call to one server.
func (c *Client) callAt(ctx context.Context, e *endpoint, call *Call, timeout time.Duration) (response *Response, res Result) {
	var err error
	x := callExchange{Call: call, Response: Response{Header: map[string]string{}}}
	if t := (clock{began: time.Now(), timeout: timeout}); e.lean && len(call.Body) <= maxLean && call.Payload == nil && call.TakeAnswer == nil {
		err = c.callLean(ctx, e, &x, t)
	} else {
		err = x.callFull(ctx, e, t)
		err = cmp.Or(x.payload.failure(), err)
	}
	if err == nil {
		err = x.inflate()
	}
	if forbidden := (forbiddenError{}); errors.As(err, &forbidden) {
		err = forbidden // drop the ErrDial wrapper, which would cause a retry
	}
	if err == nil {
		response, res = &x.Response, x.result()
	} else {
		res.Err = err
		res.Body = res.why(timeout)
	}
	return response, res
}

// ServerGone reports whether the connection failed, or closed before the response was complete, as happens during a rollout.
func ServerGone(r Result) bool {
	o := r.outcome()
	return o == refused || o == hungUp || o == unclear && errors.As(r.Err, new(brokenAnswer))
}

// callExchange is one attempt at a Call.
type callExchange struct {
	*Call
	Response Response
	status   int
	resent   bool
	payload  *callPayload
}

func (x *callExchange) result() Result {
	res := x.Response.Result(x.status, time.Now)
	res.Resent = x.resent
	return res
}

// Result converts a Call's response to a Result. A status of 400 or above is an error.
func (r *Response) Result(status int, clock func() time.Time) Result {
	res := Result{Status: status}
	if status >= http.StatusBadRequest {
		res.Body = bytes.Clone(r.Body[:min(len(r.Body), MaxErrorBody)])
		res.RetryAfter = retryAfter(status, r.Header["retry-after"], clock())
		res.Err = fmt.Errorf("%w: status %d", ErrStatus, status)
	}
	return res
}

// fields calls add for each request header.
func (x *callExchange) fields(add func(name, value string)) {
	for name, value := range x.Header {
		add(name, value)
	}
	addUnlessGiven := func(name, value string) {
		if _, given := x.Header[name]; !given && value != "" {
			add(name, value)
		}
	}
	addUnlessGiven(CallHeader, "workflow")
	addUnlessGiven("user-agent", userAgent)
	addUnlessGiven("idempotency-key", x.IdempotencyKey)
	for _, field := range x.Extra {
		addUnlessGiven(field.Name, field.Value)
	}
	if x.Once {
		add("x-envoy-max-retries", "0")
	}
}

// addField adds a response header. It copies name and value.
func (r *Response) addField(name, value string) {
	name = strings.Clone(strings.ToLower(name))
	if before, repeated := r.Header[name]; repeated {
		value = before + ", " + value
	}
	r.Header[name] = strings.Clone(value)
}

// smallAnswer is the size of the largest body that is read without calling Call.Reserve.
const smallAnswer = 64 << 10

// readBody reads the response body; a negative length means unknown. It calls reserve() to wait for memory, and that function must pause
// the timeout meanwhile.
func (x *callExchange) readBody(from io.Reader, length int64, reserve func(bytes int) error) (err error) {
	if length > int64(x.MaxAnswer) {
		return ErrAnswerTooLarge
	}
	var body []byte
	if length < 0 {
		if body, err = io.ReadAll(io.LimitReader(from, smallAnswer+1)); err != nil || len(body) <= smallAnswer {
			x.Response.Body = body
			return err
		}
	}
	most := int(length)
	if length < 0 {
		most = x.MaxAnswer
	}
	if x.Reserve != nil && most > smallAnswer {
		if err := reserve(most); err != nil {
			return err
		}
	}
	if length >= 0 {
		x.Response.Body = make([]byte, length)
		_, err = io.ReadFull(from, x.Response.Body)
		return unexpected(err)
	}
	x.Response.Body, err = io.ReadAll(io.LimitReader(io.MultiReader(bytes.NewReader(body), from), int64(most)+1))
	if len(x.Response.Body) > most {
		return ErrAnswerTooLarge
	}
	return err
}

// Inflate decompresses a response, as a Call does after reading it.
func (r *Response) Inflate(status, maxAnswer int) error {
	x := callExchange{Call: &Call{MaxAnswer: maxAnswer}, Response: *r, status: status}
	err := x.inflate()
	*r = x.Response
	return err
}

// inflate decompresses a gzip body. It skips partial content, and a body that is labelled gzip but is not, which happens when a
// proxy has already decompressed it.
func (x *callExchange) inflate() (err error) {
	r := &x.Response
	if !gunzip.Is(r.Header["content-encoding"]) || !bytes.HasPrefix(r.Body, []byte("\x1f\x8b")) || x.status == http.StatusPartialContent {
		return nil
	}
	delete(r.Header, "content-encoding")
	delete(r.Header, "content-length")
	r.Body, err = gunzip.Bytes(r.Body, x.MaxAnswer, func(bytes int) error {
		if x.Reserve == nil || bytes <= smallAnswer {
			return nil
		}
		return x.Reserve(bytes)
	})
	switch {
	case x.status >= http.StatusBadRequest: // report the error status even if the body is unreadable
		return nil
	case errors.Is(err, gunzip.ErrTooLarge):
		return ErrAnswerTooLarge
	}
	return err
}

// callLean makes a Call with our own HTTP client (lean.go) instead of net/http, on a pooled connection.
func (c *Client) callLean(ctx context.Context, e *endpoint, call *callExchange, t clock) error {
	in := c.buffers.inbox()
	defer c.buffers.inboxes.Put(in)
	x := exchange{Client: c, ctx: ctx, endpoint: e, request: &call.Request, call: call, in: in, clock: t}
	err := x.runOrRepeat()
	call.resent = x.resent
	return err
}

func (x *exchange) writeCall(cn *conn) error {
	o, call := x.buffers.outbox(), x.call
	defer x.buffers.putOutbox(o)
	o.add(call.Method, " ", call.URL.RequestURI(), " HTTP/1.1\r\n")
	o.field("host", x.endpoint.host)
	call.fields(o.field)
	if call.Once {
		o.add("connection: close\r\n")
	}
	if len(call.Body) > 0 || call.Method != http.MethodGet && call.Method != http.MethodHead {
		o.field("content-length", strconv.Itoa(len(call.Body)))
	}
	o.add("\r\n")
	parts := net.Buffers{o.head, call.Body}
	_, err := parts.WriteTo(cn.Conn)
	return err
}

// receiveCall reads the rest of a Call's response, after the header has been read.
func (x *exchange) receiveCall(cn *conn, br *bufio.Reader) (complete bool, err error) {
	h, call := &x.in.header, x.call
	call.status = h.StatusCode()
	for _, field := range x.in.fields {
		call.Response.addField(field.Name, field.Value)
	}
	if s := call.status; s < 200 || s == http.StatusNoContent || s == http.StatusNotModified || call.Method == http.MethodHead {
		return s >= 200, nil
	}
	length := h.ContentLength()
	reserve := func(bytes int) error {
		left := time.Until(x.clock.deadline())
		if err := call.Reserve(bytes); err != nil {
			return err
		}
		cn.deadline.Forget()
		err := cn.SetDeadline(time.Now().Add(left))
		return cmp.Or(context.Cause(x.ctx), err) // the context may have been cancelled during Reserve
	}
	if err := call.readBody(body(br, length), int64(length), reserve); err != nil || length != chunked {
		return err == nil && length >= 0, err
	}
	return true, unexpected(h.ReadTrailer(br))
}

func (x *callExchange) callFull(ctx context.Context, e *endpoint, t clock) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timeout := time.AfterFunc(time.Until(t.deadline()), func() { cancel(context.DeadlineExceeded) })
	defer timeout.Stop()
	var p progress
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn:           func(string) { p.asked.Store(true) },
		TLSHandshakeStart: func() { p.handshake.Store(true) },
		GotConn:           func(httptrace.GotConnInfo) { p.connected.Store(true) },
		WroteHeaders:      func() { p.sent.Add(1) },
	})
	req, err := http.NewRequestWithContext(ctx, x.Method, x.URL.String(), bytes.NewReader(x.Body))
	if err != nil {
		return fmt.Errorf("%w: %w", ErrTarget, errors.Unwrap(err))
	}
	if req, err = x.attachPayload(req); err != nil {
		return err
	}
	x.fields(req.Header.Add)
	if e.server != "" {
		req.Host, req.URL.Host = e.host, e.server
	}
	resp, err := e.transport(x.Once).RoundTrip(req)
	switch op := (*net.OpError)(nil); {
	case errors.As(err, &op) && op.Op == "dial":
		return fmt.Errorf("%w: %w", ErrDial, err)
	case err != nil && p.neverConnected():
		return p.dialError(err)
	// The connection broke. Checking op.Net excludes TLS alerts, which are also OpErrors.
	case op != nil && op.Net != "", errors.Is(err, io.EOF), errors.Is(err, net.ErrClosed):
		return unanswered(err)
	case err != nil:
		return markBroken(err)
	}
	resp.Body = answerBody{resp.Body}
	defer resp.Body.Close()
	x.status, x.resent = resp.StatusCode, p.sent.Load() > 1
	for _, field := range fullHeader(resp.Header) {
		x.Response.addField(field.Name, field.Value)
	}
	if x.Method == http.MethodHead {
		return nil
	}
	var taken bool
	if x.TakeAnswer != nil {
		taken, err = x.TakeAnswer(x.status, x.Response.Header, resp.Body, resp.ContentLength)
	}
	if !taken {
		err = x.readBody(resp.Body, resp.ContentLength, func(bytes int) error {
			timeout.Stop()
			defer timeout.Reset(time.Until(t.deadline()))
			return x.Reserve(bytes)
		})
	}
	if x.TakeAnswer != nil && x.status >= http.StatusBadRequest && errors.Is(err, ErrAnswerTooLarge) {
		x.Response.Body, err = nil, nil // report the error status rather than the oversized body
	}
	// Fail if ctx was cancelled, even after a successful read: the server may have ended the body early without an error.
	if err = cmp.Or(err, context.Cause(ctx)); err != nil {
		return err
	}
	return x.payload.finish(ctx, resp)
}
