package egress

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"sync"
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
	// maxLost is how many unreachable pods an attempt tries before it sends the request to the host in the target's URL.
	maxLost = 3
	// directDial is the timeout for connecting straight to a pod. It can be short: a nearby pod answers within a millisecond, and we can
	// fall back to the host in the target's URL.
	directDial = time.Second
)

// sendFunc sends a request to one server. Each call gets the full timeout. The endpoint is valid only during the call.
type sendFunc func(at *endpoint, headers []event.Attribute) Result

// reach sends r straight to one of the target's pods. If no pod is reachable, it falls back to the host in the target's URL. A target with
// MaxInFlightPerPod has no such fallback, because the load balancer might pick a pod that is already at its limit.
func (c *Client) reach(ctx context.Context, e *endpoint, r *Request, w route, held *slot, send sendFunc) (res Result) {
	var cutOff error // the error from a server that may have seen the request before it went away
	defer func() { res.Resent = res.Resent || cutOff != nil }()
	var handshake *Result // of the last pod whose TLS handshake failed; waiting will not mend that, so the error must name it
	for range maxLost {
		s := c.choose(e, r, w, held)
		if s == nil {
			break
		}
		there, h := c.sendAt(ctx, e, s, r, held, send)
		if h != Unreachable {
			return there
		}
		if errors.Is(there.Err, errStale) {
			cutOff = there.Err
		} else if errors.Is(there.Err, ErrHandshake) {
			handshake = new(there)
		}
	}
	if w.limit > 0 {
		noPod := ErrNoPod
		if handshake != nil {
			noPod = fmt.Errorf("%w: %w", ErrNoPod, errors.Unwrap(handshake.Err))
		}
		return Result{Err: cmp.Or(cutOff, sendFailed(r.Target, noPod).Err)}
	}
	if res = send(e, nil); cutOff != nil && errors.Is(res.Err, ErrDial) {
		res.Err = cutOff // report the earlier error, because ErrDial would claim that nothing was sent
	} else if handshake != nil && errors.Is(res.Err, ErrDial) {
		return *handshake
	}
	return res
}

// choose reserves the next server to try, or returns nil.
func (c *Client) choose(e *endpoint, r *Request, w route, held *slot) (s Server) {
	switch {
	case held.pod != nil:
		s, held.pod = held.pod, nil
	case w.replicas != nil:
		s = w.take()
	case w.direct:
		if s = c.Direct(e.host, r.Event); s != nil && r.Event.Payload != nil && c.proxied(s.Address()) {
			s.Done(false)
			return nil
		}
	}
	return s
}

// endpointCopies saves an allocation in sendAt, which copies the endpoint to point it at the chosen pod.
var endpointCopies = sync.Pool{New: func() any { return new(endpoint) }}

// sendAt sends a request to a server that was reserved for it, and then ends the reservation.
func (c *Client) sendAt(ctx context.Context, e *endpoint, s Server, r *Request, held *slot, send sendFunc) (res Result, h Health) {
	at := endpointCopies.Get().(*endpoint)
	defer endpointCopies.Put(at)
	*at = *e
	if pod, ok := s.(Replica); ok {
		defer func() { res.Pod = *pod.Name(); held.outlier = pod.End(h) }()
		at.setHost(pod.Host())
		if r.Pod != nil {
			r.Pod.Store(pod.Name())
			defer r.Pod.Store(nil)
		}
	} else {
		defer func() { s.Done(h == Unreachable || h == HungUp) }()
	}
	if at.server = s.Address(); at.server != "" {
		if at.pool = c.poolOf(at.server, e.pool.forCalls); at.pool == nil {
			return Result{Err: ErrClosed}, HealthUnknown
		}
		e.pool.chosen.Store(at.pool)
	}
	if res = send(at, s.Headers()); ctx.Err() != nil { // if the caller cancelled, do not blame this server or try another
		return res, HealthUnknown
	}
	return res, r.healthOf(&res)
}

// setHost applies Replica.Host to a copy of an endpoint.
func (e *endpoint) setHost(host string) {
	if e.host = cmp.Or(host, e.host); host != "" && e.tlsName != "" {
		e.tlsName = (&url.URL{Host: host}).Hostname()
	}
}

// mayBeThePod reports whether a 4xx can come from a pod that lacks its model, route or credentials, and not only from a bad event.
func mayBeThePod(status int) bool {
	switch status {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusRequestTimeout:
		return true
	}
	return false
}

// HealthOf returns what the result of sending an event says about the pod that got the event.
func HealthOf(res Result) Health { return (&Request{Event: new(event.Event)}).healthOf(&res) }

func (r *Request) healthOf(res *Result) Health {
	switch o := r.outcomeOf(res); {
	case mayBeThePod(res.Status) && r.Event != nil && r.Quiet <= 0: // for a Call, a 404 is an ordinary answer
		return Failing
	case o == answered, o == keyPaused:
		return Healthy
	case o == crowded:
		return Overloaded
	case o == refused, errors.Is(res.Err, errStale): // here errStale means that a pooled connection was closed, and dialing failed
		return Unreachable
	case o == hungUp:
		return HungUp
	case o == late:
		return TimedOut
	case errors.Is(res.Err, ErrPayload), errors.Is(res.Err, ErrAnswerTooLarge), errors.Is(res.Err, ErrForbidden):
		return HealthUnknown
	}
	return Failing
}

// poolOf returns the connection pool for host:port, or nil if the Client is closed. Set "calls" to get the separate pool for workflow
// calls.
func (c *Client) poolOf(addr string, calls bool) *pool {
	key, limitKey := addr, ""
	if calls {
		key, limitKey = addr+" "+forCalls, forCalls
	}
	c.mu.RLock()
	p, closed := c.pools[key], c.closed
	c.mu.RUnlock()
	if p != nil || closed {
		return p
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil
	}
	return c.poolFor(addr, limitKey)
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
