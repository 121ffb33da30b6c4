package egress

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// Server is one of the servers behind a step's URL, reserved for one attempt.
type Server interface {
	// Address returns the host and port at which the server accepts plain http.
	Address() string
	// Headers returns extra headers for the server, with names in lower case. They replace the event's headers of the same names.
	// The caller must not modify the result.
	Headers() []event.Attribute
	// Done releases the server. lost is true if it could not be reached, or hung up.
	Done(lost bool)
}

const (
	// maxLost is how many unreachable servers an attempt tries before it falls back to the URL.
	maxLost = 3
	// directDial limits the time to connect to a server. It is short because the URL remains as a
	// fallback, and a nearby server answers within a millisecond.
	directDial = time.Second
)

// reach sends r to the server that Config.Direct picks. If none is picked or reachable, it sends to the URL, with a new timeout.
func (c *Client) reach(ctx context.Context, e *endpoint, r *Request, f Format, timeout time.Duration) (res Result) {
	resent := false
	defer func() { res.Resent = res.Resent || resent }()
	for range maxLost {
		s := c.Direct(e.host, r.Event)
		if s == nil {
			break
		}
		there, sent := c.attemptAt(ctx, e, s, r, f, timeout)
		if sent {
			return there
		}
		resent = resent || errors.Is(there.Err, errStale)
	}
	return c.attempt(ctx, e, r, f, clock{began: time.Now(), timeout: timeout})
}

// attemptAt sends r to server s. sent is false if s could not be reached.
func (c *Client) attemptAt(
	ctx context.Context, e *endpoint, s Server, r *Request, f Format, timeout time.Duration,
) (res Result, sent bool) {
	lost := false
	defer func() { s.Done(lost) }()
	at := *e
	at.server = s.Address()
	if at.pool = c.poolOf(at.server); at.pool == nil || r.Event.Payload != nil && c.proxied(at.server) {
		return res, false
	}
	res = c.attempt(ctx, &at, withHeaders(r, s.Headers()), f, clock{began: time.Now(), timeout: timeout})
	// If the caller cancelled, do not blame this server or try another. Otherwise try another if connecting failed. That includes
	// errStale, which here means that a pooled connection was closed and reconnecting failed.
	if ctx.Err() != nil {
		return res, true
	}
	unsent := errors.Is(res.Err, ErrDial) || errors.Is(res.Err, errStale)
	lost = unsent || errors.Is(res.Err, ErrHungUp)
	return res, !unsent
}

// poolOf returns the connection pool for host:port, or nil if the Client is closed.
func (c *Client) poolOf(addr string) *pool {
	c.mu.RLock()
	p, closed := c.pools[addr], c.closed
	c.mu.RUnlock()
	if p != nil || closed {
		return p
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil
	}
	return c.pool(addr)
}

// proxied reports whether net/http would use a proxy to reach host:port.
func (c *Client) proxied(addr string) bool {
	proxy, err := c.Proxy(&http.Request{URL: &url.URL{Scheme: "http", Host: addr}})
	return proxy != nil || err != nil
}

// withHeaders returns r with extra headers, which replace the event's transport headers of the same names.
func withHeaders(r *Request, headers []event.Attribute) *Request {
	if len(headers) == 0 {
		return r
	}
	with := *r
	if with.Extra = slices.Clip(headers); len(r.Extra) > 0 {
		with.Extra = slices.Concat(r.Extra, headers)
	}
	replaced := func(own event.Attribute) bool {
		return slices.ContainsFunc(headers, func(h event.Attribute) bool { return h.Name == own.Name })
	}
	if slices.ContainsFunc(r.Event.Transport, replaced) {
		e := *r.Event
		e.Transport = slices.DeleteFunc(slices.Clone(e.Transport), replaced)
		with.Event = &e
	}
	return &with
}

// dialBy returns the deadline for connecting, given the attempt's deadline.
func (e *endpoint) dialBy(deadline time.Time) time.Time {
	if e.server == "" {
		return deadline
	}
	if soon := time.Now().Add(directDial); soon.Before(deadline) {
		return soon
	}
	return deadline
}
