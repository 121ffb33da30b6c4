package sidecar

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/valyala/fasthttp"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/colocate/wire"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// overhead is roughly the memory that a request needs besides its data.
const overhead = 4 << 10

// maxStructured limits a structured-mode request, which is parsed in memory. For a larger event the dispatcher calls the step itself.
const maxStructured = 8 << 20

// refusal says why a request was refused, and with which status.
type refusal struct {
	status int
	reason wire.Reason
	err    error
}

func notMine(status int, err error) *refusal { return &refusal{status, wire.NotMine, err} }

// tooLarge refuses an oversized event. The status is 200, as for any chain that stops early; the outcome header gives the reason.
func tooLarge(err error) *refusal { return &refusal{http.StatusOK, wire.TooLarge, err} }

func (r *refusal) Error() string { return r.err.Error() }

// serveChain runs one chain, in these stages:
//
//	verify the routing slip               403 if it is invalid
//	check that the steps are listening    503 if one is down
//	reserve memory and a call slot        503 if the pod is busy
//	read the event                        outcome "spilled" if it does not fit; no step runs
//	call the steps, and respond
func (s *Server) serveChain(ctx *fasthttp.RequestCtx) {
	h := &ctx.Request.Header
	header := h.Peek(wire.SlipHeader)
	if len(header) == 0 {
		respond(ctx, http.StatusBadRequest, "want a slip in the header "+wire.SlipHeader)
		return
	}
	slip, err := s.s.verifier.Verify(view(header))
	if err != nil {
		s.refuse(ctx, 0, notMine(http.StatusForbidden, err))
		return
	}
	limits, err := wire.ParseLimits(view(h.Peek(wire.LimitsHeader)))
	if err == nil && limits.Start >= len(slip.calls) {
		err = fmt.Errorf("%w: start=%d of %d steps", wire.ErrLimits, limits.Start, len(slip.calls))
	}
	if err != nil {
		s.refuse(ctx, 0, notMine(http.StatusBadRequest, err))
		return
	}
	if s.s.Concurrency[slip.calls[limits.Start].Port] > 0 && limits.Wait <= 0 {
		limits.Wait = s.s.MaxWait
	}
	c := &chain{
		s: s.s, slip: slip, limits: limits, stepwise: limits.Stepwise, replies: budget.Replies{Budget: s.s.memory},
		position: position{at: limits.Start, end: len(slip.calls), first: true, tracing: limits.Traced}, timesFull: s.s.timesFull.Load(),
	}
	c.scope, c.keys = wire.ParseKeys(string(h.Peek(wire.KeysHeader)))
	if slip.Choose {
		c.order = append(c.chosen[:0], uint8(limits.Start))
	}
	if limits.Steps > 0 {
		c.end = min(c.end, c.at+limits.Steps)
	}
	if err := s.absent(ctx, c); err != nil {
		s.away(ctx, err)
		return
	}
	if !s.admit(c, int64(h.ContentLength())) {
		s.busy(ctx)
		return
	}
	s.runChain(ctx, c)
}

// absent returns an error if the pod is terminating or one of the chain's steps is not listening. Kubernetes stops the steps before the
// sidecar, so a dead step may be the first sign of termination.
func (s *Server) absent(ctx context.Context, c *chain) error {
	if s.s.draining.Load() {
		return errStopping
	}
	for i := c.at; i < c.end; i++ {
		if st := c.slip.calls[i].step; st.isDown(ctx, &s.s.dialer) {
			return st.errDown()
		}
	}
	return nil
}

// admit reserves memory for a new chain, and a concurrency slot at its first step. It returns false if the pod is busy. A request that is
// willing to queue (Limits.Wait) is admitted even if no slot is free.
func (s *Server) admit(c *chain, length int64) bool {
	if s.s.chains.Add(1) > int64(s.s.MaxChains) || s.s.draining.Load() {
		s.s.chains.Add(-1)
		return false
	}
	s.s.countIfFull()
	first := c.next(&c.position).step
	c.hasSlot = first.try()
	if !c.hasSlot && c.limits.Wait <= 0 {
		s.s.chains.Add(-1)
		return false
	}
	// Receiving a large event takes a while. Release the slot, so that other chains can use the step meanwhile.
	if length < 0 || length > int64(s.s.Inline) {
		length = int64(s.s.Inline)
		if c.hasSlot {
			first.leave()
			c.hasSlot = false
		}
	}
	if n := length + overhead; s.s.memory.TryAcquire(n) {
		c.charged = n
		c.begin()
		return true
	}
	if c.hasSlot {
		first.leave()
	}
	s.s.chains.Add(-1)
	return false
}

func (s *Server) runChain(ctx *fasthttp.RequestCtx, c *chain) {
	defer func() {
		if !ctx.Response.IsBodyStream() { // for a streamed answer, sending.Close closes the chain
			c.close()
		}
	}()
	conn, _ := ctx.Conn().(*conn)
	conn.linger.Store(false)
	e, err := s.read(ctx, c, conn.ctx)
	if err != nil {
		var r *refusal
		if errors.As(err, &r) {
			s.refuse(ctx, c.at, r)
			return
		}
		s.hangUp(ctx, err)
		return
	}
	c.event = e
	if e.Size() > int64(s.s.Inline) {
		c.reading = time.Since(c.began)
	}
	conn.begin(h11(ctx))
	defer conn.end() // heartbeats stop before the answer, which fasthttp writes only after the handler returns
	if err := c.run(conn.ctx); err != nil {
		s.hangUp(ctx, err)
		return
	}
	s.answer(ctx, c)
}

func h11(ctx *fasthttp.RequestCtx) bool { return ctx.Request.Header.IsHTTP11() }

// read reads the event into memory, or into a file if there is no room for it.
func (s *Server) read(ctx *fasthttp.RequestCtx, c *chain, life context.Context) (*event.Event, error) {
	length := int64(ctx.Request.Header.ContentLength())
	body := ctx.RequestBodyStream()
	if body == nil {
		body = http.NoBody
	}
	inline := s.s.Inline
	if length > int64(inline) && length <= s.s.MaxEventBytes && !c.wantsFiles() && c.replies.Take(length) {
		inline = int(length)
		c.replies.Came(length) // charge the body to the memory budget as if it were a step's reply
	}
	head, more, err := readHead(body, length, inline)
	if err != nil {
		return nil, err
	}
	header := (*fields)(&ctx.Request.Header).all
	structured := more && event.IsStructured(header)
	if structured {
		rest, err := io.ReadAll(io.LimitReader(body, maxStructured+1-int64(len(head))))
		if err != nil {
			return nil, err
		}
		if head = append(head, rest...); len(head) > maxStructured {
			return nil, tooLarge(fmt.Errorf("larger than %d bytes, the most in structured mode", maxStructured))
		}
	}
	data := head
	if more && !structured {
		data = nil
	}
	e, err := event.FromHTTP(header, data)
	switch {
	case err != nil:
		return nil, notMine(http.StatusBadRequest, err)
	case structured && len(e.Data) > s.s.Inline:
		data := e.Data
		e.Data = nil
		return s.store(life, c, e, event.Incoming{Head: data, Length: int64(len(data))})
	case more && !structured:
		return s.store(life, c, e, event.Incoming{Head: head, Rest: body, Length: length})
	}
	return e, nil
}

func (s *Server) store(life context.Context, c *chain, e *event.Event, in event.Incoming) (*event.Event, error) {
	in.Owner = c.owner
	p, err := s.s.spool.Store(life, in)
	if errors.Is(err, event.ErrPayloadUnavailable) {
		return nil, tooLarge(err)
	}
	if err != nil {
		return nil, err
	}
	e.Payload = p
	return e, nil
}

// readHead reads the part of a body that is kept in memory, and reports whether more follows. Unlike fasthttp, it treats a
// truncated body as an error.
func readHead(body io.Reader, length int64, inline int) (head []byte, more bool, err error) {
	if length >= 0 && length <= int64(inline) {
		head = make([]byte, length)
		_, err = io.ReadFull(body, head)
		return head, false, err
	}
	if length > 0 {
		return nil, true, nil
	}
	head, err = io.ReadAll(io.LimitReader(body, int64(inline)+1))
	return head, len(head) > inline, err
}

// fields iterates over request headers without copying them. That is safe because event.FromHTTP copies the values that it keeps.
type fields fasthttp.RequestHeader

func (f *fields) all(yield func(string, string) bool) {
	for k, v := range (*fasthttp.RequestHeader)(f).All() {
		if !yield(view(k), view(v)) {
			return
		}
	}
}

func view(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// scratch pools buffers for header values.
var scratch = sync.Pool{New: func() any { return new([]byte) }}

// head records the outcome in the metrics, and sets the two headers that every answer has: the outcome and the load report.
func (s *Server) head(ctx *fasthttp.RequestCtx, o *wire.Outcome, elapsed time.Duration) {
	s.s.counts.outcome(o)
	if o.Reason == wire.TooLarge && o.Seen.Error != "" {
		s.logNoSpace(o.Seen.Error)
	}
	buf, _ := scratch.Get().(*[]byte)
	defer scratch.Put(buf)
	h := &ctx.Response.Header
	h.DisableNormalizing()
	*buf = o.Append((*buf)[:0])
	h.SetBytesV(wire.OutcomeHeader, *buf)
	*buf = s.s.appendReport((*buf)[:0], elapsed)
	h.SetBytesV(reportHeader, *buf)
}

// retryAfter is the Retry-After that a busy sidecar sends, in seconds. It is fixed, because the sidecar cannot predict when a
// slot will be free, and the client should try another pod anyway.
const retryAfter = 1

func (s *Server) busy(ctx *fasthttp.RequestCtx) {
	linger(ctx)
	ctx.SetStatusCode(http.StatusServiceUnavailable)
	o := wire.Outcome{Kind: wire.Busy, Reason: wire.Overload, Seen: wire.Seen{RetryAfter: retryAfter * time.Second}}
	s.head(ctx, &o, 0)
	ctx.Response.Header.Set("retry-after", fmt.Sprint(retryAfter))
}

// away refuses a chain because a step is down or the pod is stopping. It omits Retry-After, because that header would make older
// dispatchers wait for this pod instead of trying another.
func (s *Server) away(ctx *fasthttp.RequestCtx, why error) {
	linger(ctx)
	ctx.SetStatusCode(http.StatusServiceUnavailable)
	s.head(ctx, &wire.Outcome{Kind: wire.Busy, Reason: wire.Overload, Seen: wire.Seen{Away: true, Error: why.Error()}}, 0)
}

// fasthttpReads is the largest unread request body that fasthttp drains. For a larger body it closes the connection.
const fasthttpReads = 256 << 10

// linger makes sure that an unread request body is drained before the connection closes. Otherwise the kernel would reset the connection,
// and the client could lose the response. Call it whenever you respond without reading the body.
func linger(ctx *fasthttp.RequestCtx) {
	// fasthttp drains small bodies itself.
	if n := ctx.Request.Header.ContentLength(); n >= 0 && n <= fasthttpReads {
		return
	}
	ctx.SetConnectionClose() // keep the client from reusing the connection
	if c, ok := ctx.Conn().(*conn); ok {
		c.linger.Store(true)
	}
}

// refuse answers that no step was run, and why. The argument "at" is the index of the chain's first step, if known.
func (s *Server) refuse(ctx *fasthttp.RequestCtx, at int, r *refusal) {
	if r.reason == wire.NotMine {
		s.s.counts.refused.Add(1)
		s.complain(ctx.RemoteAddr(), r.err)
	}
	linger(ctx)
	respond(ctx, r.status, r.err.Error())
	s.head(ctx, &wire.Outcome{Kind: wire.Spilled, Step: at, Reason: r.reason, Seen: wire.Seen{Error: r.err.Error()}}, 0)
}

// logInterval limits how often refused chains are logged, because a dispatcher with a wrong key sends many.
const logInterval = 10 * time.Second

// due reports whether logInterval has passed since the given timestamp. If so, it sets the timestamp to the current time.
func due(last *atomic.Int64) bool {
	now, before := time.Now().UnixNano(), last.Load()
	return now-before >= int64(logInterval) && last.CompareAndSwap(before, now)
}

func (s *Server) complain(client net.Addr, err error) {
	if due(&s.complained) {
		s.s.Logger.Warn("refused a chain", "client", client, "error", err, "refused", s.s.counts.refused.Load())
	}
}

// logNoSpace logs that an event did not fit in the pod, and which settings provide more space.
func (s *Server) logNoSpace(why string) {
	if due(&s.crowded) {
		s.s.Logger.Warn("no room for an event in this pod; its steps are called by their addresses", "error", why,
			"mend", "give the sidecar --claims=FOLDER in a memory volume, or a larger volume and --claim-bytes")
	}
}

// hangUp responds with 500 and closes the connection when a chain has no result to report. The response has no outcome header, which tells
// the dispatcher that the chain was lost.
func (s *Server) hangUp(ctx *fasthttp.RequestCtx, err error) {
	if errors.Is(err, errLost) {
		s.s.counts.lost.Add(1)
		s.s.Logger.Error("a chain is lost; its dispatcher runs it anew", "error", err)
	} else {
		s.s.counts.gone.Add(1)
	}
	ctx.SetConnectionClose()
	respond(ctx, http.StatusInternalServerError, err.Error())
}

// answer sends the chain's outcome and event to the dispatcher. A large event is streamed, and c is then released when the stream closes.
func (s *Server) answer(ctx *fasthttp.RequestCtx, c *chain) {
	ctx.SetStatusCode(http.StatusOK)
	e := c.event
	var stream io.ReadCloser
	if e != nil && e.Payload != nil {
		var err error
		if stream, err = e.Payload.Open(ctx); err != nil {
			s.hangUp(ctx, errors.Join(errLost, err))
			return
		}
	}
	s.head(ctx, &c.outcome, time.Since(c.began))
	if e == nil {
		return
	}
	data := wire.Message(ctx.Response.Header.Add, e)
	length := e.Size()
	switch {
	case stream != nil:
	case len(data) > s.s.Inline:
		// Stream the data, so that it stays charged to the memory budget until it is sent.
		stream, length = io.NopCloser(bytes.NewReader(data)), int64(len(data))
	default:
		// The chain releases its memory budget before fasthttp sends this body. The body is small, so briefly not counting it is harmless.
		ctx.Response.SetBodyRaw(before(c.entered, data))
		return
	}
	var from io.Reader = stream
	if e.Payload != nil && event.StructuredOnly(e) {
		from, length = event.StructuredStream(e, stream)
	}
	if len(c.entered) > 0 {
		from = io.MultiReader(bytes.NewReader(c.entered), from)
	}
	ctx.Response.SetBodyStream(&sending{from, stream, c}, int(length)+len(c.entered))
}

func before(first, data []byte) []byte {
	if len(first) == 0 {
		return data
	}
	return append(first, data...)
}

// sending is the body stream of an answer.
type sending struct {
	io.Reader
	file  io.Closer
	chain *chain
}

// WriteTo implements io.WriterTo, because fasthttp would otherwise read only 4 KiB at a time.
func (s *sending) WriteTo(w io.Writer) (int64, error) { return copyTo(w, s.Reader) }

// copyTo is io.Copy with a large pooled buffer, which is faster on loopback.
func copyTo(w io.Writer, r io.Reader) (_ int64, err error) {
	defer panics.AsError(&err) // return a panic as an error, because fasthttp would swallow it
	buf, _ := copyBuffers.Get().(*[copyBuffer]byte)
	defer copyBuffers.Put(buf)
	return io.CopyBuffer(struct{ io.Writer }{w}, r, buf[:])
}

// Close releases the answer's file and the request's other resources. It is called once the answer has been sent or abandoned.
func (s *sending) Close() error {
	if s.chain == nil {
		return nil
	}
	err := s.file.Close()
	s.chain.close()
	s.chain = nil
	return err
}
