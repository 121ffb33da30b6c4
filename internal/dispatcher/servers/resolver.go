package servers

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// lookupPause is the minimum pause between two rounds of DNS lookups. With many names, the pause grows to lookupGap per name.
	lookupPause, lookupGap = 2 * time.Second, 20 * time.Millisecond
	lookupTimeout          = 3 * time.Second
	lookupsAtOnce          = 16
	maxAddresses           = 1024 // per name
)

// Declared is a Service from the YAML files. An entry in Pods without an ID stands for a host name. The Resolver looks the name up, and
// makes a pod of each IP address.
type Declared struct {
	Service
	// Limited is set if the concurrent calls to each pod are limited. If not, a Service with a single pod is simply called by its URL.
	Limited bool
}

// Resolver keeps a View up to date with declared Services and DNS.
type Resolver struct {
	view    *View
	lookup  func(ctx context.Context, network, host string) ([]netip.Addr, error)
	changed chan struct{} // capacity 1

	mu       sync.Mutex
	declared []Declared
	found    map[string][]netip.Addr // by name
}

// NewResolver returns a Resolver that updates v. Pods that are given by host name appear only after Run has resolved the name.
func NewResolver(v *View) *Resolver {
	return &Resolver{view: v, lookup: net.DefaultResolver.LookupNetIP, changed: make(chan struct{}, 1)}
}

// Set replaces the Services.
func (r *Resolver) Set(all []Declared) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.declared = all
	r.publish()
	select {
	case r.changed <- struct{}{}:
	default:
	}
}

// publish passes the declared Services, with their resolved addresses, to the View. It also updates r.found to list exactly the DNS names
// that those Services use.
func (r *Resolver) publish() {
	var all []Service
	used := make(map[string][]netip.Addr)
	for _, d := range r.declared {
		s, seen := Service{ID: d.ID, Origins: d.Origins, ByURL: d.ByURL}, make(map[string]bool)
		// The name is part of a pod's identity, because a gateway serves several names at one address.
		add := func(p Pod, name, address string) {
			if p.Address = address; p.ID == "" {
				if p.ID, p.Name = name+address, address; len(d.Pods) > 1 {
					p.Name = p.ID
				}
			}
			if !seen[name+address] {
				s.Pods, seen[name+address] = append(s.Pods, p), true
			}
		}
		for _, p := range d.Pods {
			host, port, _ := net.SplitHostPort(p.Address)
			if _, err := netip.ParseAddr(host); err == nil || p.ID != "" || host == "localhost" {
				add(p, "", p.Address)
				continue
			}
			used[host] = r.found[host]
			for _, ip := range used[host] {
				address := net.JoinHostPort(ip.String(), port)
				if !slices.ContainsFunc(d.Pods, func(local Pod) bool { return local.ID != "" && local.Address == address }) {
					add(p, host+"/", address)
				}
			}
		}
		if len(s.Pods) > 1 || len(d.Pods) > 1 || d.Limited {
			all = append(all, s)
		}
	}
	r.found = used
	r.view.Set(all)
}

// Run periodically resolves the host names of the declared Services, until ctx ends.
func (r *Resolver) Run(ctx context.Context) {
	for {
		r.mu.Lock()
		names := slices.Collect(maps.Keys(r.found))
		r.mu.Unlock()
		var lookups sync.WaitGroup
		slots := make(chan struct{}, lookupsAtOnce)
		for _, name := range names {
			slots <- struct{}{}
			lookups.Go(func() { r.refresh(ctx, name); <-slots })
		}
		lookups.Wait()
		select {
		case <-ctx.Done():
			return
		case <-r.changed:
		case <-time.After(max(lookupPause, time.Duration(len(names))*lookupGap)):
		}
	}
}

// refresh looks up one name. While DNS does not answer, the name keeps its addresses.
func (r *Resolver) refresh(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	ips, err := r.lookup(ctx, "ip", name)
	if dns := (*net.DNSError)(nil); err != nil && !(errors.As(err, &dns) && dns.IsNotFound) {
		return
	}
	for i := range ips {
		ips[i] = ips[i].Unmap()
	}
	if slices.ContainsFunc(ips, netip.Addr.Is4) { // prefer IPv4, so that a dual-stack server does not count twice
		ips = slices.DeleteFunc(ips, netip.Addr.Is6)
	}
	slices.SortFunc(ips, netip.Addr.Compare)
	ips = ips[:min(len(ips), maxAddresses)]
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.Equal(ips, r.found[name]) {
		r.found[name] = ips
		r.publish()
	}
}
