package egress

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/base/socket"
)

// sendLean makes one attempt with our own HTTP client: fasthttp's parser and our connection pool. We need that pool so that ctx can cancel
// a request, and so that a stale connection does not use up a retry. "held" is the event's payload in memory, if any.
func (c *Client) sendLean(ctx context.Context, e *endpoint, r *Request, f Format, held []byte, t clock) Result {
	in := c.buffers.inbox()
	defer c.buffers.inboxes.Put(in)
	x := exchange{Client: c, ctx: ctx, endpoint: e, request: r, format: f, held: held, in: in, clock: t}
	if err := x.runOrRepeat(); err != nil {
		return sendFailed(r.Target, err)
	}
	res := x.result()
	res.Resent = x.resent
	return res
}

// runOrRepeat runs the exchange, and repeats it once on a new connection if the pooled connection was stale.
func (x *exchange) runOrRepeat() error {
	err := x.run(x.request.Once)
	if x.resent = errors.Is(err, errStale); x.resent {
		if err = x.run(true); errors.Is(err, ErrDial) {
			// The resend could not connect, but the first send may have delivered the event. Callers take ErrDial to mean that nothing was
			// sent, so use %v to hide it from errors.Is.
			err = fmt.Errorf("%w, then: %v", errStale, err)
		}
	}
	if err != nil && x.ctx.Err() != nil {
		return context.Cause(x.ctx)
	}
	return err
}

// exchange is one attempt made with our own HTTP client rather than net/http.
type exchange struct {
	*Client
	ctx      context.Context // the attempt's context
	endpoint *endpoint
	request  *Request
	call     *callExchange // nil when sending an event
	format   Format
	held     []byte // the event's payload data, if any
	in       *inbox
	clock    clock
	body     []byte     // the response body; not shared with any buffer
	large    *replyBody // the body, if it is too large for memory
	fields   []string
	before   []byte
	moved    time.Duration // time spent transferring the response body
	resent   bool
}

// errStale means that a pooled connection was closed before any response arrived. That is normal: a server may close an idle connection
// even as we write to it (RFC 9112, 9.3.1). We then resend the event on a new connection, without using up a retry. The server may see the
// event twice, which at-least-once delivery allows.
//
// Requests that must not be resent (Request.Once, Request.Quiet) never get this error.
var errStale = errors.New("kept connection was closed")

func (x *exchange) run(fresh bool) (err error) {
	cn, err := x.connect(fresh)
	if err != nil {
		return err
	}
	if !x.aborts.register(x.ctx, cn) {
		cn.Close()
		return context.Cause(x.ctx)
	}
	reusable := false
	defer func() { x.giveBack(cn, reusable) }() // runs even after a panic
	reusable, err = x.roundTrip(cn)
	return err
}

// connect returns a connection for the request. For a target with MaxInFlightPerPod, it first checks that a pooled connection is still
// open, because the pod may have exited. A failed send could use up one of the event's retries. A failed dial does not, since we know that
// nothing was sent.
func (x *exchange) connect(fresh bool) (*conn, error) {
	for {
		cn, err := x.endpoint.pool.take(x.ctx, x.endpoint.dialBy(x.clock.deadline()), fresh)
		if err != nil || !cn.used || x.call != nil || x.request.Target.MaxInFlightPerPod == 0 || known(cn.Conn).open {
			return cn, err
		}
		cn.Close()
	}
}

func (x *exchange) giveBack(cn *conn, reusable bool) {
	x.aborts.unregister(cn)
	switch {
	case x.request.Once:
		resetOnClose(cn.Conn)
		cn.Close()
	case reusable && x.ctx.Err() == nil && (x.endpoint.server != "" || !x.endpoint.pool.renews(cn)):
		x.endpoint.pool.put(cn)
	default:
		cn.Close()
	}
}

// roundTrip sends the request and reads the response. reusable reports whether the connection can be used again.
func (x *exchange) roundTrip(cn *conn) (reusable bool, err error) {
	if until, set := cn.deadline.Move(x.clock.deadline()); set {
		if err := cn.SetDeadline(until); err != nil {
			return false, x.stale(cn, err)
		}
	}
	unsent := x.write(cn)
	if unsent != nil && isTimeout(unsent) {
		return false, unsent
	}
	br := x.in.reader
	if socket.IsReset(unsent) {
		// The server reset the connection during our write. The OS reports a reset only once, so reading would now end in a normal EOF, and
		// a truncated response could look complete. Make the reader end with the reset error.
		br.Reset(io.MultiReader(cn, failing{unsent}))
	} else {
		br.Reset(cn)
	}
	defer br.Reset(nil)
	if err := x.listen(cn); err != nil {
		return false, err
	}
	if _, err := br.Peek(1); err != nil {
		return false, x.stale(cn, unanswered(errors.Join(unsent, err)))
	}
	// Read the response even if the write failed: a server may answer 413 or 401 and close without reading the whole request.
	complete, err := x.receive(cn, br)
	if err != nil {
		return false, errors.Join(unsent, markBroken(err))
	}
	return unsent == nil && complete && br.Buffered() == 0 && !x.in.header.ConnectionClose(), nil
}

// failing is a reader that always returns err.
type failing struct{ err error }

func (f failing) Read([]byte) (int, error) { return 0, f.err }

// maxInformational limits the 1xx responses before the final one. It is high because heartbeats send one every few seconds.
const maxInformational = 1024

// receive reads a response, and reports whether it reached the end. If the body cannot be a reply event, only its start is read.
func (x *exchange) receive(cn *conn, br *bufio.Reader) (complete bool, err error) {
	h := &x.in.header
	if err := x.receiveHeader(cn, br); err != nil {
		return false, err
	}
	if h.StatusCode() == http.StatusRequestTimeout && h.ConnectionClose() && cn.used && x.request.Quiet <= 0 {
		x.fields = nil
		return false, errStale // some servers say 408 when they close an idle connection, and that is no answer to this request
	}
	if x.call != nil {
		return x.receiveCall(cn, br)
	}
	length := h.ContentLength()
	switch s := h.StatusCode(); {
	case s < 200 || s == http.StatusNoContent || s == http.StatusNotModified:
		return s >= 200, nil // these statuses never have a body
	case mayReply(s) && x.request.Before != nil && x.request.Before(x.fields) > 0:
		complete, err = x.takeBefore(body(br, length), int64(length))
	case mayReply(s) && length >= 0 && length <= x.inline():
		x.body = make([]byte, length)
		_, err = io.ReadFull(br, x.body)
		return true, unexpected(err)
	case mayReply(s):
		complete, err = x.takeLarge(body(br, length), int64(length))
	default:
		x.body, complete, err = readStart(body(br, length), int64(length), x.request.wanted(s), x.endpoint.filter)
		if resetAfterRefusal(s, err) {
			return false, nil
		}
	}
	if err != nil {
		return false, err
	}
	if length == chunked && complete {
		return complete, unexpected(h.ReadTrailer(br))
	}
	return complete, nil
}

// receiveHeader reads the header of the answer, skipping informational responses.
func (x *exchange) receiveHeader(cn *conn, br *bufio.Reader) error {
	h := &x.in.header
	for n := 0; ; n++ {
		if err := x.in.read(br); err != nil {
			return err
		}
		if s := h.StatusCode(); s < 100 || s > 199 || s == http.StatusSwitchingProtocols {
			break
		}
		if n == maxInformational {
			return fmt.Errorf("more than %d informational responses", n)
		}
		if err := x.listen(cn); err != nil {
			return err
		}
	}
	if x.request.Quiet > 0 {
		if err := cn.SetReadDeadline(x.clock.deadline()); err != nil {
			return err
		}
	}
	for _, name := range x.request.Fields {
		x.fields = append(x.fields, strings.Clone(peek(x.in.fields, name)))
	}
	return nil
}

// listen makes the next read fail if the server sends nothing, not even a heartbeat, for Request.Quiet.
func (x *exchange) listen(cn *conn) error {
	if x.request.Quiet <= 0 {
		return nil
	}
	cn.deadline.Forget()
	if until := time.Now().Add(x.request.Quiet); until.Before(x.clock.deadline()) {
		return cn.SetReadDeadline(until)
	}
	return cn.SetReadDeadline(x.clock.deadline())
}

// takeBefore reads a response body that has extra bytes ahead of the event, as our sidecar sends it. See Request.Before.
func (x *exchange) takeBefore(body io.Reader, length int64) (complete bool, err error) {
	if x.before, err = readBefore(x.request, x.fields, body); err != nil {
		return false, err
	}
	if length >= 0 {
		length -= int64(len(x.before))
	}
	return x.takeLarge(body, length)
}

// body returns a reader for the response body. length is fasthttp's ContentLength.
func body(br *bufio.Reader, length int) io.Reader {
	switch {
	case length == chunked:
		return httputil.NewChunkedReader(br)
	case length >= 0:
		return &fixedLength{br, int64(length)}
	}
	return br // the body ends when the connection closes
}

// fixedLength reads a body of known length, and fails if the body ends early.
type fixedLength struct {
	src  io.Reader
	left int64
}

func (a *fixedLength) Read(p []byte) (int, error) {
	if a.left == 0 {
		return 0, io.EOF
	}
	n, err := a.src.Read(p[:min(int64(len(p)), a.left)])
	a.left -= int64(n)
	if a.left > 0 {
		err = unexpected(err)
	}
	return n, err
}

// takeLarge reads a body that may be too large for memory.
func (x *exchange) takeLarge(body io.Reader, length int64) (complete bool, err error) {
	ctx, cancel := context.WithDeadline(x.ctx, x.clock.deadline())
	defer cancel()
	t, err := x.takeBody(ctx, x.request, x.clock, x.in.fields, body, length)
	if err != nil {
		return false, err
	}
	x.moved = t.moved
	if t.whole && !t.unread {
		x.body = t.data
	} else {
		x.large = &t
	}
	return t.end, nil
}

// chunked is fasthttp's content length for a chunked body.
const chunked = -1

// unexpected turns io.EOF, which is an error within a message, into io.ErrUnexpectedEOF.
func unexpected(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// stale marks err with errStale if the likely cause is that the server closed an idle pooled connection. A timeout does not qualify: the
// server did receive the event.
func (x *exchange) stale(cn *conn, err error) error {
	if !cn.used || x.request.Quiet > 0 || isTimeout(err) {
		return err
	}
	return fmt.Errorf("%w: %w", errStale, err)
}

// unanswered wraps err in ErrHungUp, unless it is a timeout.
func unanswered(err error) error {
	if isTimeout(err) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrHungUp, err)
}

func isTimeout(err error) bool {
	var t interface{ Timeout() bool }
	return errors.As(err, &t) && t.Timeout() && !errors.Is(err, syscall.ETIMEDOUT) // ETIMEDOUT is a lost connection, not a slow step
}

// write sends the request, in one write or one writev.
func (x *exchange) write(cn *conn) error {
	if x.call != nil {
		return x.writeCall(cn)
	}
	o := x.buffers.outbox()
	defer x.buffers.putOutbox(o)
	o.add("POST ", x.endpoint.path, " HTTP/1.1\r\n")
	o.field("host", x.endpoint.host)
	if x.request.Once {
		o.add("connection: close\r\n")
	}
	data := message(o.field, x.request, x.format)
	if x.held != nil {
		data = x.held
	}
	o.add("content-length: ")
	o.head = strconv.AppendInt(o.head, int64(len(data)), 10)
	o.add("\r\n\r\n")
	if len(data) <= cap(o.head)-len(o.head) {
		o.head = append(o.head, data...)
		_, err := cn.Write(o.head)
		return err
	}
	parts := net.Buffers{o.head, data}
	_, err := parts.WriteTo(cn.Conn)
	return err
}

func (x *exchange) result() Result {
	h := &x.in.header
	a := answer{status: h.StatusCode(), header: x.in.fields, body: x.body}
	if a.status > 299 {
		a.retryAfter = peek(a.header, "Retry-After")
	}
	if t := x.large; t != nil {
		a.reply, a.tooBig, a.unread = t.reply, t.tooBig, t.unread
	}
	r := result(a, x.request)
	r.Fields, r.Before, r.Moved = x.fields, x.before, x.moved
	return r
}

// peek returns the value of a header, matching the name case-insensitively.
func peek(fields []event.Attribute, name string) string {
	for i := range fields {
		if strings.EqualFold(fields[i].Name, name) {
			return fields[i].Value
		}
	}
	return ""
}
