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
	"github.com/sidestep-dev/sidestep/internal/base/socket"
)

// Request is one event for one target.
type Request struct {
	Target *Target
	Event  *event.Event
	// Namespace is the Subscription's namespace, sent in the Kn-Namespace header.
	Namespace string
	// PreferReply sends "Prefer: reply". It is set when the target is a subscriber.
	PreferReply bool
	// Called, if non-nil, receives the time at which the attempt acquired a slot at the target, in Unix nanoseconds.
	Called *atomic.Int64
	// Pod, if non-nil, receives the name of the pod that is being called.
	Pod *atomic.Pointer[string]
	// IdempotencyKey, if not empty, is sent in the Idempotency-Key header.
	IdempotencyKey string
	// Extra holds additional headers, with lower-case names.
	Extra []event.Attribute
	// Once guarantees that the attempt sends the event at most once. It uses a new connection, because after a pooled one breaks we cannot
	// tell whether the event arrived.
	Once bool
	// BeforeSend, if set, is called once the request has acquired a slot at the target. If it fails, nothing is sent.
	BeforeSend func(context.Context) error
	// Queue is the context for waiting on the target's concurrency limit. Cancelling it does not affect a request that has started. If
	// nil, Send's context is used.
	Queue context.Context
	// Ticket makes the request wait for the limits in Target.PerKey, such as a limit per customer. It is nil if there are none.
	Ticket Ticket
	// ReplyOwner is the channel ("namespace/name") that owns the stored payload if the reply is too large for memory.
	ReplyOwner string
	// ReplyMemory lets a large reply stay in memory for the next step, which saves a trip through the payload store. If it is nil, large
	// replies are stored.
	ReplyMemory ReplyMemory
	// Relay, if set, may stream a large reply to the next step while it is still arriving. It requires ReplyMemory.
	Relay Relay
	// MaxRefusal, if positive, asks for an error response to be returned in Result.Refusal, with up to this many bytes of its body.
	MaxRefusal int
	// MaxStructured raises Config.MaxReplyBytes for a reply in structured mode; see Config.OversizedReplyBytes.
	MaxStructured int

	// Fields lists the lower-case names of the response headers to return in Result.Fields.
	Fields []string
	// Before is for servers, such as our sidecar, that put extra bytes ahead of the event in a 2xx body. If set, it gets the values of the
	// headers listed in Fields, and returns the number of extra bytes. Those bytes end up in Result.Before.
	Before func(fields []string) int
	// Quiet, if positive, is how long the server may stay silent before the attempt fails. It is set for requests to our sidecar, which
	// sends 1xx heartbeats while it works.
	//
	// Setting it has two more effects. MaxConnsPerHost replaces the adaptive concurrency limit, because the sidecar reports overload
	// itself. And the request is not resent when a pooled connection breaks, because that could rerun several steps.
	Quiet time.Duration
}

// ReplyMemory grants memory for replies with more data than the threshold of Config.Payloads.
type ReplyMemory interface {
	// Take reports whether n more bytes may be used for the reply. The implementation decides when
	// they are released.
	Take(n int64) bool
}

// Spooler is a ReplyMemory that may offer faster storage than Config.Payloads for replies that do not fit in memory.
type Spooler interface {
	// Spool stores a large reply's data, like event.PayloadStore.Store. It may decline by returning nil, nil without reading any data.
	// "worked" is how long the step took to begin its response.
	Spool(ctx context.Context, reply *event.Event, in event.Incoming, worked time.Duration) (event.Payload, error)
}

// Result is the outcome of an attempt, or of the last of several.
type Result struct {
	// Status is the HTTP status, or 0 if no complete response arrived.
	Status int
	// Reply is the event that a 2xx other than 202 carried, or nil.
	Reply *event.Event
	// Body holds the start of an error response, or else a description of the failure. It is at most MaxErrorBody bytes.
	Body []byte
	// Refusal is the error response, including its header. It is set only if Request.MaxRefusal is.
	Refusal *Response
	// RetryAfter is the pause that a 429 or 503 asked for, or 0.
	RetryAfter time.Duration
	// Attempts counts the attempts so far, including attempts by other processes.
	Attempts int
	// Busy means that the target rejected the event for lack of capacity while still serving others. The event is not at fault,
	// so the attempt does not count against its retries.
	Busy bool
	// Again means that streaming the event straight from the previous step failed. The caller should send it again once it has all the
	// data. The failed attempt does not use up a retry.
	Again bool
	// Resent means that the request was sent again after a pooled connection broke. The target may have received it twice.
	Resent bool
	// Discarded means that a successful response could have carried a reply, but its body was not an event.
	Discarded bool
	// Pod names the pod that the Client chose. It is "" if the URL was called.
	Pod string
	// Waited is how long the attempt waited for a slot at the target.
	Waited time.Duration
	// Moved is the time that the attempt spent transferring large data, in either direction.
	Moved time.Duration
	// Err is nil for a 2xx response, unless its body is a malformed event. Every other outcome sets Err.
	Err error
	// Fields holds the values of the response headers named in Request.Fields. Before holds any extra bytes that the server put ahead of
	// the event in the body; see Request.Before.
	Fields []string
	Before []byte
}

// MaxErrorBody bounds Result.Body, in bytes.
const MaxErrorBody = 1024

// Tried describes the attempts to deliver an event to one target so far, including attempts made
// before the event was stored and read again.
type Tried struct {
	// Attempts is the number of attempts that count against the retry limit; see Result.Busy.
	Attempts int
	// NotBefore is the earliest time for the next attempt. It is zero before the first attempt.
	NotBefore time.Time
	// Last is the outcome of the last attempt that counted against the retry limit. Its Reply is nil.
	Last Result
}

// Sender makes delivery attempts. *Client implements it, and simulations substitute their own.
type Sender interface {
	// Send makes one delivery attempt. The timeout excludes waiting for the target's concurrency limit; ctx covers the whole call.
	Send(ctx context.Context, r *Request, format Format, timeout time.Duration) Result
}

// Errors in Result.Err, besides network errors.
var (
	// ErrStatus: the response was not a 2xx.
	ErrStatus = errors.New("not a success")
	// ErrReply: a 2xx response held an invalid or oversized event. The step has run, so a retry is pointless.
	ErrReply = errors.New("unusable reply")
	// ErrTarget: the target's URL or TLS configuration is invalid.
	ErrTarget = errors.New("unusable target")
	// ErrPayload: reading the event's data or storing the reply's data failed. It wraps one of the errors of event.Payload. The
	// step is not at fault.
	ErrPayload = errors.New("payload")
	// ErrDial: connecting failed, so nothing was sent.
	ErrDial = errors.New("cannot connect")
	// ErrHandshake comes with ErrDial if the server accepted the connection, but TLS could not be set up.
	ErrHandshake = errors.New("TLS handshake")
	// ErrHungUp: the server closed the connection before it began to respond. It may have received the event.
	ErrHungUp = errors.New("connection closed before an answer")
	// ErrClosed: the Client was closed.
	ErrClosed = errors.New("egress client closed")
)

// Config configures a Client. The zero value is ready to use.
type Config struct {
	// Payloads stores replies that are too large for memory. If nil, replies are limited to MaxReplyBytes.
	Payloads event.PayloadStore
	// MaxReplyBytes limits response bodies that must be held in memory. With Payloads set, that applies only to structured mode.
	// The default is 8 MiB.
	MaxReplyBytes int
	// OversizedReplyBytes is the memory for a reply that only Request.MaxStructured allows. Such replies are read one at a time. A reply
	// that does not fit fails with event.ErrPayloadUnavailable.
	OversizedReplyBytes int
	// MaxConnsPerHost caps the attempts in flight to one host and port. The actual limit starts lower and rises only while the
	// server keeps up; further attempts wait. The default is 1024.
	MaxConnsPerHost int
	// DialTimeout limits the time to connect. The default is 5 s.
	DialTimeout time.Duration
	// IdleTimeout is how long an unused connection stays open. The default is 90 s.
	IdleTimeout time.Duration
	// Token, if set, returns the bearer token for a Target with an Audience and an Identity. It is called for each attempt.
	Token func(ctx context.Context, identity, audience string) (string, error)
	// TLS returns the configuration for https targets with the given CACerts, which may be empty. Results are cached until
	// Forget. By default the system roots and CACerts are trusted, and TLS 1.2 or later is required.
	TLS func(caCerts string) (*tls.Config, error)
	// Proxy returns the proxy for a request, as in http.Transport. The default is http.ProxyFromEnvironment.
	Proxy func(*http.Request) (*url.URL, error)
	// Dial opens connections, as in http.Transport. The default dialer applies DialTimeout and Refuse.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Refuse returns an error if connections to a resolved address of a target are forbidden. A nil
	// func allows all addresses.
	Refuse func(to netip.AddrPort) error
	// RefuseCalls is like Refuse, but applies only to Calls. Link-local addresses are always forbidden to Calls. Behind a proxy,
	// only literal IP addresses in URLs are checked.
	RefuseCalls func(to netip.AddrPort) error
	// Direct picks a server to receive an event, bypassing the load balancer at the URL's host. If Direct is nil or returns nil, the event
	// goes to that host as usual. It is called only for plain http without a proxy, and must not block.
	Direct func(host string, e *event.Event) Server
	// Replicas returns a service's pods, so that the Client can call them directly, or nil if it does not know them. It must not block.
	// "limited" is true if the target sets MaxInFlightPerPod.
	//
	// The Client tries Replicas before Direct, and also uses it for https and for workflow calls. Neither is used behind a proxy.
	Replicas func(o Origin, limited bool) Replicas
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
		c.Dial = (&net.Dialer{Timeout: c.DialTimeout, KeepAliveConfig: socket.KeepAlive(), ControlContext: c.mayDial}).DialContext
	}
	if c.Proxy == nil {
		c.Proxy = http.ProxyFromEnvironment
	}
	return c
}

// Client sends events over HTTP, and is safe for concurrent use. For plain http it uses our own minimal ("lean") HTTP client. It uses
// net/http for https, proxies, and events whose data is not in memory. Responses are interpreted the same way in both cases.
type Client struct {
	Config
	aborts    aborts
	buffers   buffers
	oversized chan struct{} // full while a reply uses OversizedReplyBytes

	mu         sync.RWMutex
	endpoints  map[Target]*endpoint
	pools      map[string]*pool     // keyed by host:port
	transports map[string]*standard // keyed by CACerts
	closed     bool

	stop    chan struct{}
	stopped sync.WaitGroup
}

// endpoint is a parsed Target with its connection pool.
type endpoint struct {
	host, path string
	server     string // host:port to call instead of the URL's, or ""
	origin     Origin
	tlsName    string // the name to verify in the certificate when a pod is called directly
	proxied    bool
	pool       *pool
	list       *listLimit // usually nil
	lane       *lane      // this endpoint's share of the server's concurrency limit
	firstOfKey *lane      // a separate share for keys (Target.PerKey) with nothing in flight, so busy keys cannot starve them
	paced      queue      // where this endpoint's events wait for the server's rate limit
	lean       bool       // plain http, without a proxy
	filter     bool       // the target is a Knative broker filter; see filterError
	standard   *standard  // net/http transports, for https, proxies and large payloads
	err        error      // why the URL is unusable
}

// New returns a Client. The caller must Close it.
func New(c Config) *Client {
	cl := &Client{
		Config:     c.withDefaults(),
		endpoints:  make(map[Target]*endpoint),
		pools:      make(map[string]*pool),
		transports: make(map[string]*standard),
		oversized:  make(chan struct{}, 1),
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
		t.closeIdle()
	}
	c.mu.Unlock()
	close(c.stop)
	c.stopped.Wait()
}

// Forget drops the cached results of Config.TLS. Call it when the trusted certificates change. TLS connections that are in use
// are closed when their attempts end.
func (c *Client) Forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, t := range c.transports {
		t.closeIdle()
	}
	for _, p := range c.pools {
		p.renewal.closeIdle()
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
		// Unwrap the error, because its text contains the full URL, including any secrets.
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
		return made // another goroutine just created the endpoint; share it, so that both count against one limit
	}
	if e.err == nil {
		e.host, e.path, e.filter = cmp.Or(t.Host, u.Host), u.RequestURI(), isFilter(u)
		proxy, err := c.Proxy(&http.Request{URL: u})
		if e.origin, e.proxied = t.Origin(), proxy != nil || err != nil; u.Scheme == "https" {
			e.tlsName = u.Hostname()
		}
		e.lean = u.Scheme == "http" && !e.proxied && u.User == nil
		if t.LimitKey == forCalls && proxy == nil {
			e.standard, e.err = c.callTransports()
		} else {
			e.standard, e.err = c.transportsFor(t.CACerts)
		}
		if e.err == nil {
			e.pool, e.lane = c.poolFor(hostPort(u), t.LimitKey), new(lane)
			e.firstOfKey, e.list = new(lane), c.listLimitOf(&t)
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

// reap periodically closes idle connections and forgets unused hosts.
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
		// Closing is safe even if an attempt has just looked up this pool. The attempt proceeds, and then closes its connection.
		delete(c.pools, addr)
		p.close()
		for target, e := range c.endpoints {
			if e.pool == p {
				delete(c.endpoints, target)
			}
		}
	}
	// Drop unused transports. They would pile up, because each pod with a sidecar may have its own certificate.
	used := make(map[*standard]bool, len(c.transports))
	for _, e := range c.endpoints {
		used[e.standard] = true
	}
	for caCerts, s := range c.transports {
		if !used[s] {
			s.closeIdle()
			delete(c.transports, caCerts)
		}
	}
}
