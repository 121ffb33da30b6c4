package egress

import (
	"cmp"
	"context"
	"math"
	"net"
	"net/url"
	"strings"
)

// Origin identifies a service: the host and port of its URL, Target.LimitKey and Target.Service.
type Origin struct{ Host, Port, LimitKey, Service string }

// Origin returns the service that t belongs to. It has no Host if the URL is invalid.
func (t *Target) Origin() (o Origin) {
	if u, err := url.Parse(t.URL); err == nil {
		o.Host, o.Port, _ = net.SplitHostPort(strings.ToLower(hostPort(u))) // cannot fail, as hostPort has just joined them
	}
	if o.Host = strings.TrimSuffix(o.Host, "."); t.LimitKey != forCalls {
		o.LimitKey, o.Service = t.LimitKey, t.Service
	}
	return o
}

// Replicas is the set of pods behind one service. Its methods take the event's partition key, and the limit of requests in flight per pod.
type Replicas interface {
	// Len returns the number of pods.
	Len() int
	// Take reserves a pod without waiting. It returns nil if none can take a call now.
	Take(key string, limit int) Replica
	// Await reserves the first pod that becomes free. If there are no pods at all, it returns ErrNoPod within PlaceWait.
	Await(ctx context.Context, key string, limit int) (Replica, error)
	// Present returns a channel that is closed once there is a pod, free or not.
	Present() <-chan struct{}
	// SetLimit replaces the per-pod limit for all calls, including calls that are already waiting. Calls without a limit stay unlimited.
	SetLimit(limit int)
}

// Chooser is an optional extension of Replicas that tells a retry from a new event. The id is the same for all attempts at one event or
// Call, or "" if unknown.
type Chooser interface {
	TakeFor(id, key string, limit int) Replica
	AwaitFor(ctx context.Context, id, key string, limit int) (Replica, error)
}

// Replica is a pod that we call directly, with the scheme of the target's URL. The result of each call updates the pod's health. If its
// Address is empty, the request goes to the URL's host instead.
type Replica interface {
	Server
	// Name returns the pod's name. The string never changes.
	Name() *string
	// Host, if not "", replaces the URL's host in the Host header and in certificate verification.
	Host() string
	// End releases the pod and records how the call went. Call it instead of Done, and call no method afterwards. It returns true if this
	// pod keeps failing while another pod is healthy.
	End(Health) (outlier bool)
}

// Health is a Replica's condition, judged by the result of one call.
type Health uint8

// The values of Health.
const (
	HealthUnknown Health = iota // the call was cancelled, or failed on our side
	Healthy
	Overloaded // 429 or 503
	Failing    // another 5xx, a broken answer, or a 4xx that another pod might not give
	HungUp
	Unreachable
	TimedOut // the pod may still be working on the call
)

// ErrNoPod means that no pod was available for a target with MaxInFlightPerPod. It also matches ErrNoPlace and ErrDial in errors.Is,
// because callers check for those to learn that nothing was sent.
var ErrNoPod error = noPodError{}

type noPodError struct{}

func (noPodError) Error() string   { return ErrDial.Error() + ": waiting for a pod" }
func (noPodError) Unwrap() []error { return []error{ErrNoPlace, ErrDial} }

// route says how to pick the pod that gets a request. With the zero value, the request goes to the host in the target's URL.
type route struct {
	direct   bool // ask Config.Direct
	replicas Replicas
	id, key  string // see Chooser and Replicas
	limit    int
}

func (w *route) take() Replica {
	if c, ok := w.replicas.(Chooser); ok {
		return c.TakeFor(w.id, w.key, w.limit)
	}
	return w.replicas.Take(w.key, w.limit)
}

func (w *route) await(ctx context.Context) (Replica, error) {
	if c, ok := w.replicas.(Chooser); ok {
		return c.AwaitFor(ctx, w.id, w.key, w.limit)
	}
	return w.replicas.Await(ctx, w.key, w.limit)
}

// routeTo returns a route that calls the endpoint's pods directly, or the zero route if the pods are unknown.
func (c *Client) routeTo(e *endpoint, limit int) (w route) {
	if c.Replicas == nil || e.proxied {
		return w
	}
	if w.replicas = c.Replicas(e.origin, limit > 0); w.replicas != nil {
		w.limit = limit
		e.pool.limiter.atLeast(w.replicas.Len())
	}
	return w
}

// SetLimits applies a target's changed concurrency limits at once, even to requests that are already queued. From then on, the per-pod
// limit set here overrides the one in each request. So call SetLimits again whenever the service's limits change.
func (c *Client) SetLimits(t *Target) {
	e, err := c.endpoint(t)
	if err != nil {
		return // Send will report the error
	}
	if w := c.routeTo(e, t.MaxInFlightPerPod); w.replicas != nil {
		w.replicas.SetLimit(cmp.Or(t.MaxInFlightPerPod, math.MaxInt))
	}
	// Change or remove a MaxInFlight that is already in force. If there is none yet, the next Send applies the new one.
	if l := e.pool.limiter; l.asked.Load() != int64(c.MaxConnsPerHost) {
		l.limitTo(cmp.Or(t.MaxInFlight, c.MaxConnsPerHost))
	}
}

// routeOf decides whether an event goes straight to a pod, or to the host in the target's URL.
func (c *Client) routeOf(e *endpoint, r *Request) (w route) {
	if r.PreferReply {
		w = c.routeTo(e, r.Target.MaxInFlightPerPod)
	} else if r.Quiet <= 0 {
		w = c.routeTo(e, 0)
	}
	if w.replicas != nil {
		w.id, w.key = cmp.Or(r.IdempotencyKey, r.Event.ID), r.Event.Get("partitionkey")
		return w
	}
	// Do not use Config.Direct for an at-most-once request. The pod that it picks may just have exited, and we could not then try another.
	return route{direct: c.Direct != nil && e.lean && (r.PreferReply || r.Quiet > 0) && !r.Once}
}
