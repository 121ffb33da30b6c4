package direct

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync/atomic"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/servers"
)

// table maps the host of each step that may be called directly to its routes.
type table map[string][]path

// path is a KIngress route whose revisions have been resolved to servers.
type path struct {
	match  []event.Attribute
	shares []share
	total  int
}

// share is one revision's part of a traffic split. Its upTo is cumulative: a 20/80 split has 20 and 100.
type share struct {
	upTo                int
	headers             []event.Attribute
	servers, activators []*peer          // the activators are used only if no server is usable
	groups              []*servers.Group // tried in order: the group of servers, then the group of activators
}

// peer is the address of a pod or an activator. It may serve several revisions.
type peer struct {
	address string
	usable  atomic.Bool // the peer answered a probe and has not been lost since
	lost    chan struct{}
	stop    context.CancelFunc // ends the probing that updates usable
}

// Usable implements servers.Probe.
func (p *peer) Usable() bool { return p.usable.Load() }

// Lost implements servers.Probe.
func (p *peer) Lost() {
	if p.usable.CompareAndSwap(true, false) {
		select {
		case p.lost <- struct{}{}:
		default:
		}
	}
}

// choose returns the pod or activator to send an event to, or nil if the step has to be called by its URL.
func (t table) choose(host string, e *event.Event) egress.Server {
	paths := t[host]
	for i := range paths {
		if p := &paths[i]; p.fits(e) {
			return p.choose(e.ID, e.Get("partitionkey"))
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

// choose picks a revision at random, weighted by traffic share, and returns one of its servers. If any revision has no usable server, it
// returns nil, so that every event goes through the ingress. A fallback for just that revision would skew the split, because the ingress
// would spread its events over all revisions.
func (p *path) choose(id, key string) egress.Server {
	if !p.callable() {
		return nil
	}
	n := rand.IntN(p.total)
	for i := range p.shares {
		if n < p.shares[i].upTo {
			return p.shares[i].use(id, key)
		}
	}
	return nil
}

// callable reports whether each revision has a server that can be called.
func (p *path) callable() bool {
	for i := range p.shares {
		if s := &p.shares[i]; !slices.ContainsFunc(s.servers, (*peer).Usable) && !slices.ContainsFunc(s.activators, (*peer).Usable) {
			return false
		}
	}
	return true
}

// use reserves one of the revision's servers for an event with the given id and partition key, or returns nil.
func (s *share) use(id, key string) egress.Server {
	for _, g := range s.groups {
		if chosen := g.TakeWith(id, key, 0, s.headers); chosen != nil {
			return chosen
		}
	}
	return nil
}
