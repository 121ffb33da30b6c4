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
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/base/socket"
)

// sendLean makes one attempt on a kept connection, with fasthttp's parser. The connections are
// our own for two reasons. Attempts must end with their context. And it must be known whether
// an idle connection had been closed or an answer is missing, because only the latter counts as
// an attempt. held is the event's payload, if it has one.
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

// runOrRepeat runs the exchange, and once more on a new connection if a kept one was stale.
func (x *exchange) runOrRepeat() error {
	err := x.run(x.request.Once)
	if x.resent = errors.Is(err, errStale); x.resent {
		if err = x.run(true); errors.Is(err, ErrDial) {
			// The first connection may have delivered the event, so this is not ErrDial.
			err = fmt.Errorf("%w, then: %v", errStale, err)
		}
	}
	if err != nil && x.ctx.Err() != nil {
		return context.Cause(x.ctx)
	}
	return err
}

// exchange is one attempt on the lean path.
type exchange struct {
	*Client
	ctx      context.Context // of the attempt
	endpoint *endpoint
	request  *Request
	call     *callExchange // nil for an event
	format   Format
	held     []byte // see sendLean
	in       *inbox
	clock    clock
	body     []byte     // the answer's body; nobody else refers to it
	large    *replyBody // the body, if it is too large for memory
	fields   []string
	before   []byte
	moved    time.Duration // of the body
	resent   bool
}

// errStale means that a kept connection turned out to be closed before any byte of a response
// came. A server may close an idle connection at any moment, also just as we write to it (RFC
// 9112, 9.3.1). That says nothing about the event, so it is sent again on a new connection, as
// part of the same attempt. If the server had received it, it sees it twice, which
// at-least-once delivery allows. Where it must not, nothing is stale: see Request.Once and Quiet.
var errStale = errors.New("kept connection was closed")

func (x *exchange) run(fresh bool) (err error) {
	p := x.endpoint.pool
	cn, err := p.take(x.ctx, x.endpoint.dialBy(x.clock.deadline()), fresh, x.request.Quiet > 0)
	if err != nil {
		return err
	}
	if !x.aborts.register(x.ctx, cn) {
		cn.Close()
		return context.Cause(x.ctx)
	}
	reusable := false
	defer func() { x.giveBack(cn, reusable) }() // also after a panic
	reusable, err = x.roundTrip(cn)
	return err
}

func (x *exchange) giveBack(cn *conn, reusable bool) {
	x.aborts.unregister(cn)
	switch {
	case x.request.Once:
		resetOnClose(cn.Conn)
		cn.Close()
	case reusable && x.ctx.Err() == nil:
		x.endpoint.pool.put(cn)
	default:
		cn.Close()
	}
}

// roundTrip sends the request and reads the answer. reusable reports whether the connection can
// carry another exchange.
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
		// The system reports a reset only once: without this, half of an answer without a length would pass for whole.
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
	// A server may answer and close before it has read everything, as with 413 or 401. Then the
	// answer counts, and not the broken connection.
	complete, err := x.receive(cn, br)
	if err != nil {
		return false, errors.Join(unsent, err)
	}
	return unsent == nil && complete && br.Buffered() == 0 && !x.in.header.ConnectionClose(), nil
}

// failing is a reader that has only an error.
type failing struct{ err error }

func (f failing) Read([]byte) (int, error) { return 0, f.err }

// maxInformational bounds the 1xx responses before an answer. A step that is
// kept alive by them sends one every few seconds.
const maxInformational = 1024

// receive reads a response: completely if its body may be a reply, and else the beginning of
// the body. complete reports whether it was read to its end.
func (x *exchange) receive(cn *conn, br *bufio.Reader) (complete bool, err error) {
	h := &x.in.header
	if err := x.receiveHeader(cn, br); err != nil {
		return false, err
	}
	if x.call != nil {
		return x.receiveCall(cn, br)
	}
	length := h.ContentLength()
	switch s := h.StatusCode(); {
	case s < 200 || s == http.StatusNoContent || s == http.StatusNotModified:
		return s >= 200, nil // never has a body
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

// listen sets the deadline for the server's next sign of life, if Request.Quiet asks for one.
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

// takeBefore reads a body in which something precedes the event.
func (x *exchange) takeBefore(body io.Reader, length int64) (complete bool, err error) {
	if x.before, err = readBefore(x.request, x.fields, body); err != nil {
		return false, err
	}
	if length >= 0 {
		length -= int64(len(x.before))
	}
	return x.takeLarge(body, length)
}

// body returns a reader of the response's body, whose length is as fasthttp gives it.
func body(br *bufio.Reader, length int) io.Reader {
	switch {
	case length == chunked:
		return httputil.NewChunkedReader(br)
	case length >= 0:
		return &fixedLength{br, int64(length)}
	}
	return br // until the connection's end
}

// fixedLength is a body of known length. To end sooner is an error.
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

// stale marks errors of a kept connection that the server may have closed while it was idle. A
// timeout is not one of them, as the server has had the event.
func (x *exchange) stale(cn *conn, err error) error {
	if !cn.used || x.request.Quiet > 0 || isTimeout(err) {
		return err
	}
	return fmt.Errorf("%w: %w", errStale, err)
}

// unanswered marks the errors of a connection that was closed before an answer.
func unanswered(err error) error {
	if isTimeout(err) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrHungUp, err)
}

func isTimeout(err error) bool {
	var t interface{ Timeout() bool }
	return errors.As(err, &t) && t.Timeout()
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

// peek finds a header, whatever the case of its name.
func peek(fields []event.Attribute, name string) string {
	for i := range fields {
		if strings.EqualFold(fields[i].Name, name) {
			return fields[i].Value
		}
	}
	return ""
}
