package egress

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/valyala/fasthttp"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/base/socket"
)

// conn is a connection to one host. It is in a pool's idle list, or in use by
// one attempt.
type conn struct {
	net.Conn
	used     bool      // the connection was pooled, so the server may have closed it while it was idle
	answered time.Time // when the first response ended
	since    time.Time // when the connection became idle
	deadline socket.Deadline

	// Connections in use under the same context form a linked list, so that all can be closed when the context ends.
	group      *abortGroup
	prev, next *conn
}

// pool holds the idle connections of our own HTTP client (lean.go) to one host:port. All URLs there share it, and it survives
// routing table changes. Requests sent with net/http use other connections, but count against the same limiter.
type pool struct {
	addr    string
	dial    dialFunc
	limiter *limiter
	// A request passes these pacers before it waits for a slot, when it has the slot, and after Request.BeforeSend.
	pacer, slotPacer, sendPacer *pacer
	renewal                     renewal
	forCalls                    bool
	chosen                      atomic.Pointer[pool] // the pool of the pod that was last called directly, bypassing addr

	mu     sync.Mutex
	idle   []*conn // most recently used last
	closed bool
}

// dialFunc is the type of Config.Dial.
type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

func newPool(addr string, dial dialFunc, limit int) *pool {
	return &pool{addr: addr, dial: dial, limiter: newLimiter(limit), pacer: newPacer(), slotPacer: newPacer(), sendPacer: newPacer()}
}

// pool returns the pool for targets at addr without a LimitKey. c.mu must be held.
func (c *Client) pool(addr string) *pool { return c.poolFor(addr, "") }

// poolFor returns the pool for targets at addr with the given LimitKey. c.mu must be held.
func (c *Client) poolFor(addr, limitKey string) *pool {
	key := addr
	if limitKey != "" {
		key += " " + limitKey
	}
	p := c.pools[key]
	if p == nil {
		p = newPool(addr, c.Dial, c.MaxConnsPerHost)
		// HTTP calls from workflows get their own connections, but share the server's concurrency limit with events.
		if limitKey == forCalls {
			p.dial, p.limiter, p.forCalls = dialForCalls(c.Dial), c.pool(addr).limiter, true
		}
		c.pools[key] = p
	}
	return p
}

// take returns an idle connection, or dials if there is none. If "fresh" is true, it always dials. It asks the OS about
// a connection that has been idle for a while, and skips it if it is closed.
func (p *pool) take(ctx context.Context, deadline time.Time, fresh bool) (*conn, error) {
	for !fresh {
		c := p.pop()
		if c == nil {
			break
		}
		if time.Since(c.since) < trusted || known(c.Conn).open {
			return c, nil
		}
		c.Close()
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	defer p.limiter.dialing()()
	nc, err := socket.Dial(ctx, p.dial, "tcp", p.addr)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDial, err)
	}
	if tcp, ok := nc.(*net.TCPConn); ok {
		socket.CloseWhenLost(tcp)
		nc = socket.Of(tcp)
	}
	return &conn{Conn: nc}, nil
}

// trusted is how long a pooled connection may be idle before we check that it is still open when reusing it.
const trusted = time.Second

func (p *pool) pop() *conn {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := len(p.idle)
	if n == 0 {
		return nil
	}
	c := p.idle[n-1]
	p.idle[n-1] = nil
	p.idle = p.idle[:n-1]
	return c
}

// resetOnClose makes Close free the local port immediately, skipping the minute of TIME_WAIT. Otherwise the 28,000 ephemeral
// ports would run out at 500 connections per second to one server.
func resetOnClose(c net.Conn) {
	if tcp, ok := c.(interface{ SetLinger(sec int) error }); ok {
		_ = tcp.SetLinger(0) // ignore the error: the caller closes the connection anyway
	}
}

// put returns a reusable connection to the pool.
func (p *pool) put(c *conn) {
	if c.since = time.Now(); !c.used {
		c.used, c.answered = true, c.since
	}
	p.mu.Lock()
	closed := p.closed
	if !closed {
		p.idle = append(p.idle, c)
	}
	p.mu.Unlock()
	if closed {
		c.Close()
	}
}

// reap closes connections that have been idle since before t, and reports whether the whole
// pool was unused since then.
func (p *pool) reap(t time.Time) (unused bool) {
	p.mu.Lock()
	n := 0
	for n < len(p.idle) && p.idle[n].since.Before(t) {
		n++
	}
	old := append([]*conn(nil), p.idle[:n]...)
	p.idle = append(p.idle[:0], p.idle[n:]...)
	unused = len(p.idle) == 0 && p.limiter.unusedSince(t) && p.pacer.idle() && p.sendPacer.idle()
	p.mu.Unlock()
	for _, c := range old {
		c.Close()
	}
	return unused
}

// close closes the idle connections now, and busy connections when they are given back.
func (p *pool) close() {
	p.renewal.closeIdle()
	p.mu.Lock()
	idle := p.idle
	p.idle, p.closed = nil, true
	p.mu.Unlock()
	for _, c := range idle {
		c.Close()
	}
}

// aborts closes the connections of requests whose context has ended. Calling context.AfterFunc for each request would be costly. Since a
// subscription's requests share one long-lived context, aborts calls it once per context, and keeps a list of the connections to close.
type aborts struct {
	mu     sync.RWMutex
	groups map[<-chan struct{}]*abortGroup // keyed by the context's Done channel
}

type abortGroup struct {
	mu    sync.Mutex
	ended bool
	first *conn
}

func (a *aborts) group(ctx context.Context) *abortGroup {
	done := ctx.Done()
	a.mu.RLock()
	g := a.groups[done]
	a.mu.RUnlock()
	if g != nil {
		return g
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if g = a.groups[done]; g != nil {
		return g
	}
	g = new(abortGroup)
	if a.groups == nil {
		a.groups = make(map[<-chan struct{}]*abortGroup)
	}
	a.groups[done] = g
	context.AfterFunc(ctx, func() {
		a.mu.Lock()
		delete(a.groups, done)
		a.mu.Unlock()
		g.end()
	})
	return g
}

// register arranges for c to be closed when ctx ends. It returns false if ctx has already ended.
func (a *aborts) register(ctx context.Context, c *conn) bool {
	if ctx.Done() == nil {
		return true
	}
	if ctx.Err() != nil {
		return false
	}
	g := a.group(ctx)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ended {
		return false
	}
	c.group, c.prev, c.next = g, nil, g.first
	if g.first != nil {
		g.first.prev = c
	}
	g.first = c
	return true
}

// unregister undoes register. Once it has returned, the end of the context no longer touches c.
func (a *aborts) unregister(c *conn) {
	g := c.group
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if c.prev != nil {
		c.prev.next = c.next
	} else {
		g.first = c.next
	}
	if c.next != nil {
		c.next.prev = c.prev
	}
	c.group, c.prev, c.next = nil, nil, nil
}

func (g *abortGroup) end() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ended = true
	for c := g.first; c != nil; c = c.next {
		c.Close()
	}
}

// Read buffers (inboxes) and write buffers (outboxes) have their own pools, so that a connection holds them only while it needs them. A
// response header must fit in readerSize.
const (
	readerSize = event.HeaderRoom + 8<<10 // fits the largest event header, plus 8 KiB for fields that a server adds
	outboxSize = 4 << 10
	keepOutbox = 32 << 10 // larger outboxes are not pooled
)

type buffers struct{ inboxes, outboxes sync.Pool }

// inbox holds the buffers for reading a response.
type inbox struct {
	reader *bufio.Reader
	header fasthttp.ResponseHeader
	fields []event.Attribute // the parsed response headers; they point into inbox.header's memory
}

func (b *buffers) inbox() *inbox {
	if in, ok := b.inboxes.Get().(*inbox); ok {
		return in
	}
	in := &inbox{reader: bufio.NewReaderSize(nil, readerSize)}
	in.header.DisableNormalizing()
	in.header.SetNoDefaultContentType(true)
	return in
}

// read parses a response header into the inbox, reusing the previous header's memory. Events decoded earlier are unaffected,
// because event.FromFields copies the strings.
func (in *inbox) read(r *bufio.Reader) error {
	if err := in.header.Read(r); err != nil {
		return err
	}
	in.fields = in.fields[:0]
	for k, v := range in.header.All() {
		in.fields = append(in.fields, event.Attribute{Name: view(k), Value: view(v)})
	}
	return nil
}

// outbox is the buffer for the header of a request, and for the body if there is room.
type outbox struct{ head []byte }

func (b *buffers) outbox() *outbox {
	if o, ok := b.outboxes.Get().(*outbox); ok {
		o.head = o.head[:0]
		return o
	}
	return &outbox{make([]byte, 0, outboxSize)}
}

func (b *buffers) putOutbox(o *outbox) {
	if cap(o.head) <= keepOutbox {
		b.outboxes.Put(o)
	}
}

func (o *outbox) add(parts ...string) {
	for _, p := range parts {
		o.head = append(o.head, p...)
	}
}

// field adds a header. It replaces line breaks with spaces, so that they cannot begin another header.
func (o *outbox) field(name, value string) {
	head := append(append(append(o.head, name...), ": "...), value...)
	line := head[len(o.head):]
	for i, c := range line {
		if c <= '\r' && (c == '\r' || c == '\n') { // the first comparison rules out nearly all bytes
			line[i] = ' '
		}
	}
	o.head = append(head, "\r\n"...)
}

func view(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
