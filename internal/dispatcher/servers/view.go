package servers

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/colocate/balance"
)

// Service describes one port of a Service. It must not be modified after it is passed to a View.
type Service struct {
	// ID is optional. It lets the View recognize a Service whose addresses have changed, and keep its call counts and waiting calls.
	ID string
	// Origins are the Service's addresses, the usual one first. If ByURL is set, an Origin that has only a Host matches all ports.
	Origins []egress.Origin
	Pods    []Pod
	// ByURL, if not empty, is the reason why calls must go to the Service's URL rather than straight to a pod.
	ByURL string
}

// Pod is a server behind an address.
type Pod struct {
	// ID identifies the pod, and is the same in every Service and chain of steps that the pod serves. Name is for display.
	ID, Name string
	// Address is the pod's host and port. Host, if set, replaces the URL's host in the Host header and in certificate verification.
	Address, Host string
	Weight        int
	// Probe is optional. Set it if the caller has its own check of whether the pod is reachable.
	Probe Probe
}

// Probe knows whether a pod can be reached. Its methods must not block.
type Probe interface {
	Usable() bool
	// Lost reports that the pod could not be reached, or hung up.
	Lost()
}

// Route describes how a Knative Service is called. Either calls go directly to the servers in Groups, or they go to the Service's URL, and
// ByURL gives the reason.
type Route struct {
	Groups []*Group
	ByURL  string
}

// View knows the servers behind all addresses. It is safe for concurrent use.
type View struct {
	// Balancer has the load of all pods.
	Balancer *balance.Balancer

	dial    func(ctx context.Context, network, address string) (net.Conn, error)
	dialing sync.WaitGroup
	off     atomic.Bool

	mu     sync.RWMutex
	groups map[egress.Origin]*Group
	byURL  map[egress.Origin]string
	routes map[string]Route
	byID   map[string]*Group
	moved  map[egress.Origin]*Group // Services' old addresses from before the last Set; the routing table may still use them
}

// NewView returns an empty View. The caller must Close it if it calls Set or Replicas.
func NewView(logger *slog.Logger) *View {
	b, _ := balance.New(balance.Config{Ejected: func(id string, d time.Duration) { // the defaults are valid
		logger.Warn("a pod failed again and again; it is left out", "pod", id, "for", d)
	}})
	return &View{Balancer: b, dial: (&net.Dialer{Timeout: 5 * time.Second}).DialContext, groups: map[egress.Origin]*Group{}}
}

// Close forgets all Services, and waits for the View's goroutines.
func (v *View) Close() {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, g := range v.groups {
		g.Update(nil)
	}
	v.dialing.Wait()
}

// Use sets the policy for choosing pods. If "off" is true, no pod is chosen, and calls go to each Service's own URL.
func (v *View) Use(p balance.Policy, off bool) error {
	v.off.Store(off)
	return v.Balancer.SetPolicy(p)
}

// Set replaces the Services. Pods that remain keep their state. If two Services share an Origin, the first wins.
func (v *View) Set(all []Service) {
	v.mu.Lock()
	defer v.mu.Unlock()
	old, byID, kept := v.groups, map[string]*Group{}, map[*Group]bool{}
	for _, s := range all {
		if g := v.byID[s.ID]; g != nil && s.ByURL == "" {
			kept[g] = true
		}
	}
	v.groups, v.byURL = make(map[egress.Origin]*Group, len(old)), map[egress.Origin]string{}
	for _, s := range all {
		if first := s.Origins[0]; s.ByURL != "" {
			for _, o := range s.Origins {
				v.byURL[o] = s.ByURL
			}
		} else if v.groups[first] == nil {
			g := v.byID[s.ID]
			if g == nil {
				if g = old[first]; g == nil || kept[g] {
					g = v.NewGroup()
				}
			}
			if s.ID != "" {
				byID[s.ID] = g
			}
			g.moveTo(first)
			g.Update(s.Pods)
			for _, o := range s.Origins {
				v.groups[o] = g
			}
		} else {
			delete(kept, v.byID[s.ID])
		}
	}
	v.byID, v.moved = byID, map[egress.Origin]*Group{}
	for o, g := range old {
		if now, why := v.find(o); now == nil && why == "" && g.isBusyAlone() {
			v.groups[o] = g
		} else if now != g && kept[g] {
			v.moved[o] = g
		} else if now != g {
			g.Update(nil)
		}
	}
}

// SetRoutes replaces the Knative Services that Describe knows, keyed by host.
func (v *View) SetRoutes(all map[string]Route) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.routes = all
}

func (g *Group) moveTo(o egress.Origin) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.url.Address = net.JoinHostPort(o.Host, o.Port)
}

// find returns the pods behind an address. If calls must go to the URL rather than to a pod, it returns the reason instead. For an unknown
// address it returns neither. v.mu must be held.
func (v *View) find(o egress.Origin) (*Group, string) {
	if g := v.groups[o]; g != nil {
		return g, ""
	}
	if why := cmp.Or(v.byURL[o], v.byURL[egress.Origin{Host: o.Host}]); why != "" || o.LimitKey == "" {
		return nil, why
	}
	return v.find(egress.Origin{Host: o.Host, Port: o.Port})
}

// Replicas returns the pods behind an address, for egress.Config.Replicas. A new Service's pods may not be known yet. If the Service has a
// per-pod limit, its URL is treated as a single pod until they are, so that calls are still limited.
func (v *View) Replicas(o egress.Origin, limited bool) egress.Replicas {
	if v.off.Load() {
		return nil
	}
	v.mu.RLock()
	g, why := v.find(o)
	v.mu.RUnlock()
	if g == nil && why == "" && limited {
		v.mu.Lock()
		defer v.mu.Unlock()
		if g = cmp.Or(v.groups[o], v.moved[o]); g == nil {
			g = v.NewGroup()
			g.moveTo(o)
			g.alone, v.groups[o] = true, g
		}
	}
	if g == nil {
		return nil // a nil interface, not a nil *Group
	}
	return g
}

// Description says how a target is called.
type Description struct {
	// Chosen is true if Sidestep picks a pod for each call, even if there are no pods right now. Otherwise calls go to the URL, and ByURL
	// gives the reason. ByURL is empty if the URL is simply that of a single server.
	Chosen bool
	ByURL  string
	Pods   []State
}

// Describe returns how t is called now.
func (v *View) Describe(t *egress.Target) Description {
	o := t.Origin()
	v.mu.RLock()
	g, why := v.find(o)
	route, knative := v.routes[o.Host]
	v.mu.RUnlock()
	switch {
	case !knative && g == nil && (why != "" || t.MaxInFlightPerPod == 0):
		return Description{ByURL: why}
	case isProxied(t.URL):
		return Description{ByURL: "HTTP_PROXY or HTTPS_PROXY covers it; add it to NO_PROXY"}
	case knative:
		d := Description{Chosen: route.ByURL == "", ByURL: route.ByURL}
		for _, g := range route.Groups {
			d.Pods = append(d.Pods, g.describe().Pods...)
		}
		return d
	case v.off.Load():
		return Description{ByURL: "dispatch.choosePods is false"}
	case g == nil:
		return Description{}
	}
	return g.describe()
}

func isProxied(address string) bool {
	u, err := url.Parse(address)
	if err == nil {
		u, err = http.ProxyFromEnvironment(&http.Request{URL: u})
	}
	return u != nil || err != nil
}
