package egress

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// Request is one event for one target.
type Request struct {
	Target *Target
	Event  *event.Event
	// Namespace is the Subscription's, for the Kn-Namespace header.
	Namespace string
	// PreferReply sends "Prefer: reply": the target is a subscriber.
	PreferReply bool
	// Called, unless nil, is set to the time at which the attempt got a place at the target, in Unix
	// nanoseconds.
	Called *atomic.Int64
	// IdempotencyKey is sent as the header of that name, unless it is "".
	IdempotencyKey string
	// Extra headers, names in lower case.
	Extra []event.Attribute
	// Once: the target must not get the event twice within an attempt. The event goes on a connection of
	// its own: if a kept one breaks, the server may have died of the event, or have closed the connection
	// while it was idle.
	Once bool
	// BeforeSend, unless nil, is called when the request has its place at the target. After an error nothing is sent.
	BeforeSend func(context.Context) error
	// Queue cancels the wait for a place at the target, but not the attempt that follows. nil: Send's
	// context cancels both.
	Queue context.Context
	// Ticket is nil unless the request has a limit by key.
	Ticket Ticket
	// ReplyOwner is the channel, "namespace/name", for whose record the
	// payload of a reply is stored if it is too large for memory.
	ReplyOwner string
	// ReplyMemory may keep such a large reply in memory instead, because it is needed at once and
	// perhaps never again. nil: the payload is stored.
	ReplyMemory ReplyMemory
	// Relay may have the next step read such a reply while it comes. It needs a ReplyMemory. nil: no step does.
	Relay Relay
	// MaxRefusal, unless 0, asks for Result.Refusal with a body of up to so many bytes.
	MaxRefusal int

	// Fields are the names, in lower case, of the response headers that
	// Result.Fields is to have.
	Fields []string
	// Before returns, given the values of Fields, how many bytes precede the event in the body of a
	// 2xx. They become Result.Before. nil: no bytes do.
	Before func(fields []string) int
	// Quiet ends the attempt when the server has sent nothing for so long before its answer,
	// not even an informational response. 0: only the timeout ends it. A server that gives such
	// signs of life also says when it is busy, so only MaxConnsPerHost limits how many attempts
	// it gets. If a kept connection breaks, the event is not sent again: its chain may have run.
	Quiet time.Duration
}

// ReplyMemory grants memory for replies with more data than the threshold of Config.Payloads.
type ReplyMemory interface {
	// Take reports whether n more bytes may be used for the reply. The implementation decides when
	// they are released.
	Take(n int64) bool
}

// Spooler is a ReplyMemory that may have a quicker place than Config.Payloads for a reply beyond memory.
type Spooler interface {
	// Spool is like event.PayloadStore.Store. If it returns neither a payload nor an error, it has read nothing.
	// worked is as in Relay.
	Spool(ctx context.Context, reply *event.Event, in event.Incoming, worked time.Duration) (event.Payload, error)
}

// Result is the outcome of an attempt, or of the last of several.
type Result struct {
	// Status is the HTTP status, 0 if no complete response came.
	Status int
	// Reply is the event that a 2xx other than 202 carried, or nil.
	Reply *event.Event
	// Body is the beginning of a failing response's body, or why there was no
	// answer of use: at most MaxErrorBody bytes.
	Body []byte
	// Refusal is a failing response with its header, if Request.MaxRefusal asks for it.
	Refusal *Response
	// RetryAfter is the pause that a 429 or 503 asked for, or 0.
	RetryAfter time.Duration
	// Attempts counts the attempts so far, including attempts by other processes.
	Attempts int
	// Busy: the target refused the event for lack of capacity, and takes others meanwhile. The
	// attempt says nothing about the event, and does not count against its retries.
	Busy bool
	// Again: the attempt began with a Stream, has failed, and does not count. The step is to get the event
	// again, once that is whole.
	Again bool
	// Resent: a kept connection has broken, and the request was sent again within the attempt. The target may have got both.
	Resent bool
	// Discarded: the attempt has succeeded with a status that may carry a reply, and with a body that is no event.
	Discarded bool
	// Waited is the time until there was a place at the target, before the attempt began.
	Waited time.Duration
	// Moved is the part of the attempt in which large data was on its way, to the target or back.
	Moved time.Duration
	// Err is nil exactly if Status is a 2xx and its body was understood or is no event.
	Err error
	// Fields and Before are the header values and leading bytes that Request.Fields and
	// Request.Before asked for.
	Fields []string
	Before []byte
}

// MaxErrorBody bounds Result.Body, in bytes.
const MaxErrorBody = 1024

// Tried describes the attempts to deliver an event to one target so far, including attempts made
// before the event was stored and read again.
type Tried struct {
	// Attempts that count: see Result.Busy.
	Attempts int
	// NotBefore is when the next one may be made; zero before the first.
	NotBefore time.Time
	// Last is the outcome of the last attempt that counts, without a Reply.
	Last Result
}

// Sender makes attempts; *Client is one, and simulations have their own.
type Sender interface {
	// Send makes one attempt. timeout limits it, from when the target has a place
	// for it; ctx may end it sooner.
	Send(ctx context.Context, r *Request, format Format, timeout time.Duration) Result
}

// Errors in Result.Err, besides network errors.
var (
	// ErrStatus: the response was not a 2xx.
	ErrStatus = errors.New("not a success")
	// ErrReply: the response was a 2xx with an event in it that cannot be
	// read, or is too large. The step has run; trying again is of no use.
	ErrReply = errors.New("unusable reply")
	// ErrTarget: the URL cannot be sent to.
	ErrTarget = errors.New("unusable target")
	// ErrPayload: the event's data could not be read, or the reply's not be
	// stored. It wraps one of the errors of event.Payload. The step is not to blame.
	ErrPayload = errors.New("payload")
	// ErrDial: there is no connection, and nothing was sent.
	ErrDial = errors.New("cannot connect")
	// ErrHungUp: the other side closed the connection, and had not begun to answer.
	// It may have got the event.
	ErrHungUp = errors.New("connection closed before an answer")
	// ErrClosed: the Client was closed.
	ErrClosed = errors.New("egress client closed")
)

// Config of a Client. The zero value is a sound default.
type Config struct {
	// Payloads stores replies that are too large for memory. nil: MaxReplyBytes limits replies.
	Payloads event.PayloadStore
	// MaxReplyBytes bounds the body of a response that has to be in memory:
	// any if there are no Payloads, else one in structured mode. 0: 8 MiB.
	MaxReplyBytes int
	// MaxConnsPerHost bounds the attempts under way to one host and port. The limit starts lower, and
	// rises only while the server keeps up; further attempts wait. 0: 1024.
	MaxConnsPerHost int
	// DialTimeout bounds the making of a connection. 0: 5 s.
	DialTimeout time.Duration
	// IdleTimeout is how long an unused connection is kept. 0: 90 s.
	IdleTimeout time.Duration
	// Token is the bearer token for a Target that has an Audience and an
	// Identity; it is called for each attempt. nil: there are none.
	Token func(ctx context.Context, identity, audience string) (string, error)
	// TLS is the configuration for https targets with the CACerts, "" for none. nil: the system's
	// authorities and CACerts, from TLS 1.2 on. It is called again after Forget.
	TLS func(caCerts string) (*tls.Config, error)
	// Proxy tells which proxy serves a URL, nil for none, as in
	// http.Transport. A nil func: http.ProxyFromEnvironment.
	Proxy func(*http.Request) (*url.URL, error)
	// Dial makes connections, as in http.Transport. nil: the system does, within DialTimeout, and Refuse is
	// asked.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Refuse returns an error if connections to a resolved address of a target are forbidden. A nil
	// func allows all addresses.
	Refuse func(to netip.AddrPort) error
	// RefuseCalls is a Refuse that only a Call asks. No Call reaches a link-local address. Behind a proxy, only
	// addresses that a URL spells out are checked.
	RefuseCalls func(to netip.AddrPort) error
	// Direct chooses the server for an event to a step, or to several steps in one pod, in place of the
	// load balancer behind the URL. host is the URL's host. It is called only for plain http without a
	// proxy, and must not block. If Direct is nil or returns nil, the event goes to the URL.
	Direct func(host string, e *event.Event) Server
}

func (c Config) withDefaults() Config {
	set := func(v *int, d int) {
		if *v <= 0 {
			*v = d
		}
	}
	set(&c.MaxReplyBytes, 8<<20)
	set(&c.MaxConnsPerHost, 1024)
	if c.DialTimeout <= 0 {
		c.DialTimeout = 5 * time.Second
	}
	if c.IdleTimeout <= 0 {
		c.IdleTimeout = 90 * time.Second
	}
	if c.Dial == nil {
		c.Dial = (&net.Dialer{Timeout: c.DialTimeout, ControlContext: c.mayDial}).DialContext
	}
	if c.Proxy == nil {
		c.Proxy = http.ProxyFromEnvironment
	}
	return c
}

// Client sends events over HTTP. Plain http goes through a lean client on kept connections; https,
// proxied requests, and events whose data is not in memory, through net/http. Both interpret the
// response with the same code. Its methods may be called from any goroutine.
type Client struct {
	Config
	aborts  aborts
	buffers buffers

	mu         sync.RWMutex
	endpoints  map[Target]*endpoint
	pools      map[string]*pool     // by host:port
	transports map[string]*standard // by CACerts
	closed     bool

	stop    chan struct{}
	stopped sync.WaitGroup
}

// endpoint is a parsed Target with its connection pool.
type endpoint struct {
	host, path string
	server     string // host:port to call instead of the URL's, or ""
	pool       *pool
	lane       *lane     // of the pool's limiter
	firstOfKey *lane     // for requests with a Ticket whose key has no other under way: busy keys leave places for it
	paced      queue     // of the pool's pacer
	lean       bool      // plain http, without a proxy
	filter     bool      // see filterError
	standard   *standard // everything else, and large payloads
	err        error     // why the URL is unusable
}

// New makes a Client. Close frees it.
func New(c Config) *Client {
	cl := &Client{
		Config:     c.withDefaults(),
		endpoints:  make(map[Target]*endpoint),
		pools:      make(map[string]*pool),
		transports: make(map[string]*standard),
		stop:       make(chan struct{}),
	}
	cl.stopped.Add(1)
	go cl.reap()
	return cl
}

// Close closes the idle connections, and busy connections as soon as their attempts end. Attempts
// that begin afterwards fail with ErrClosed.
func (c *Client) Close() {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return
	}
	c.closed = true
	for _, p := range c.pools {
		p.close()
	}
	for _, t := range c.transports {
		t.kept.CloseIdleConnections()
	}
	c.mu.Unlock()
	close(c.stop)
	c.stopped.Wait()
}

// Forget has Config.TLS called again, after trusted certificates have changed. Connections with
// TLS that are in use are closed when their attempts end.
func (c *Client) Forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, t := range c.transports {
		t.kept.CloseIdleConnections()
	}
	c.transports = make(map[string]*standard)
	clear(c.endpoints)
}

func (c *Client) endpoint(t *Target) (*endpoint, error) {
	c.mu.RLock()
	e, closed := c.endpoints[*t], c.closed
	c.mu.RUnlock()
	switch {
	case closed:
		return nil, ErrClosed
	case e == nil:
		e = c.addEndpoint(*t)
	}
	return e, e.err
}

func (c *Client) addEndpoint(t Target) *endpoint {
	e := new(endpoint)
	u, err := url.Parse(t.URL)
	switch {
	case err != nil:
		// Without the URL, which the error has in full.
		e.err = fmt.Errorf("%w: %w", ErrTarget, errors.Unwrap(err))
	case u.Host == "" || (u.Scheme != "http" && u.Scheme != "https"):
		e.err = fmt.Errorf("%w: %q is not an absolute http or https URL", ErrTarget, t.Display())
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return &endpoint{err: ErrClosed}
	}
	if made := c.endpoints[t]; made != nil {
		return made // another attempt has just made it: both must share its lane
	}
	if e.err == nil {
		e.host, e.path, e.filter = cmp.Or(t.Host, u.Host), u.RequestURI(), isFilter(u)
		proxy, err := c.Proxy(&http.Request{URL: u})
		e.lean = u.Scheme == "http" && proxy == nil && err == nil && u.User == nil
		if t.LimitKey == forCalls && proxy == nil {
			e.standard, e.err = c.callTransports()
		} else {
			e.standard, e.err = c.transportsFor(t.CACerts)
		}
		if e.err == nil {
			e.pool, e.lane = c.poolFor(hostPort(u), t.LimitKey), new(lane)
			e.firstOfKey = new(lane)
			if t.Rate > 0 {
				e.paced = newQueue()
			}
		}
	}
	c.endpoints[t] = e
	return e
}

func hostPort(u *url.URL) string {
	port := u.Port()
	if port == "" && u.Scheme == "https" {
		port = "443"
	} else if port == "" {
		port = "80"
	}
	return net.JoinHostPort(u.Hostname(), port)
}

// reap closes idle connections, and forgets hosts that are no longer sent to.
func (c *Client) reap() {
	defer c.stopped.Done()
	tick := time.NewTicker(c.IdleTimeout / 2)
	defer tick.Stop()
	for {
		select {
		case <-c.stop:
			return
		case now := <-tick.C:
			c.reapBefore(now.Add(-c.IdleTimeout))
		}
	}
}

func (c *Client) reapBefore(t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for addr, p := range c.pools {
		if !p.reap(t) {
			continue
		}
		// An attempt may just have looked up an endpoint with this pool. It goes on to use the
		// pool, whose connections are then closed when they are given back.
		delete(c.pools, addr)
		p.close()
		for target, e := range c.endpoints {
			if e.pool == p {
				delete(c.endpoints, target)
			}
		}
	}
	// Each pod with a sidecar may have a certificate of its own, and pods come and go.
	used := make(map[*standard]bool, len(c.transports))
	for _, e := range c.endpoints {
		used[e.standard] = true
	}
	for caCerts, s := range c.transports {
		if !used[s] {
			s.kept.CloseIdleConnections()
			delete(c.transports, caCerts)
		}
	}
}
