package direct

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync/atomic"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
)

// table maps the host of each step that may be called directly to its routes.
type table map[string][]path

// path is a KIngress route whose revisions have been resolved to servers.
type path struct {
	match  []event.Attribute
	shares []share
	total  int
}

// share is one revision's share of the traffic. upTo is the sum of the percentages of this share and all earlier ones.
type share struct {
	upTo       int
	servers    []*server
	activators []*server // fallback for when none of the pods in servers is usable
}

// server is a pod or activator that serves a revision's requests.
type server struct {
	*peer
	headers []event.Attribute
}

// peer is the address of a pod or an activator. It may serve several revisions.
type peer struct {
	address  string
	usable   atomic.Bool  // the peer answered a probe and has not been lost since
	inFlight atomic.Int64 // number of events being sent to the peer
	lost     chan struct{}
	stop     context.CancelFunc // ends the probing that updates usable
}

var _ egress.Server = (*server)(nil)

// Address implements egress.Server.
func (s *server) Address() string { return s.address }

// Headers implements egress.Server.
func (s *server) Headers() []event.Attribute { return s.headers }

// Done implements egress.Server.
func (s *server) Done(lost bool) {
	s.inFlight.Add(-1)
	if lost && s.usable.CompareAndSwap(true, false) {
		select {
		case s.peer.lost <- struct{}{}:
		default:
		}
	}
}

// choose returns the server for an event, nil if the step has to be called by its URL.
func (t table) choose(host string, e *event.Event) *server {
	paths := t[host]
	for i := range paths {
		if p := &paths[i]; p.fits(e) {
			return p.choose()
		}
	}
	return nil
}

// callable returns the number of hosts for which every path has usable servers.
func (t table) callable() (n int) {
	for _, paths := range t {
		if !slices.ContainsFunc(paths, func(p path) bool { return !p.callable() }) {
			n++
		}
	}
	return n
}

// fits reports whether e has all the headers that the path matches on.
func (p *path) fits(e *event.Event) bool {
	for _, want := range p.match {
		if !slices.ContainsFunc(e.Transport, func(h event.Attribute) bool {
			return h.Name == want.Name && (want.Value == "" || h.Value == want.Value)
		}) {
			return false
		}
	}
	return true
}

// choose picks a random revision, weighted by traffic share, and returns one of its servers. If any revision has no usable
// server, it returns nil, so that all events go through the ingress. Sending only that revision's events there would skew the
// shares, because the ingress splits them among all revisions again.
func (p *path) choose() *server {
	if !p.callable() {
		return nil
	}
	n := rand.IntN(p.total)
	for i := range p.shares {
		if n < p.shares[i].upTo {
			return p.shares[i].use()
		}
	}
	return nil
}

// callable reports whether each revision has a server that can be called.
func (p *path) callable() bool {
	for i := range p.shares {
		if s := &p.shares[i]; !slices.ContainsFunc(s.servers, (*server).isUsable) && !slices.ContainsFunc(s.activators, (*server).isUsable) {
			return false
		}
	}
	return true
}

func (s *server) isUsable() bool { return s.usable.Load() }

// use picks a server for an event and increments its in-flight count.
func (s *share) use() *server {
	best := draw(s.servers)
	if best == nil {
		best = draw(s.activators)
	}
	if best != nil {
		best.inFlight.Add(1)
	}
	return best
}

// draw picks two random servers and returns the one with fewer events in flight. It returns nil if no server is usable.
func draw(from []*server) *server {
	n := len(from)
	if n == 0 {
		return nil
	}
	i, j := rand.IntN(n), 0
	if n > 1 {
		if j = rand.IntN(n - 1); j >= i {
			j++
		}
	}
	best := fewer(from[i], from[j])
	for k := 0; best == nil && k < n; k++ { // neither pick is usable, so scan all servers
		best = fewer(from[k], from[(k+1)%n])
	}
	return best
}

// fewer returns the usable server with fewer events in flight, or nil if neither is usable.
func fewer(a, b *server) *server {
	switch {
	case !a.isUsable():
		a, b = b, a
		if !a.isUsable() {
			return nil
		}
	case b.isUsable() && b.inFlight.Load() < a.inFlight.Load():
		return b
	}
	return a
}
