package direct

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/servers"
)

// The Router pauses between updates, because scaling causes bursts of changes. It pauses nine times as long as the last update
// took, which limits updates to a tenth of a CPU in a cluster of any size.
const (
	minPause = 50 * time.Millisecond
	idleness = 9
)

// Router picks the server to which the ingress would send a step's event. It is safe for concurrent use.
type Router struct {
	// Scaled is told which Knative Services have pods, after each change. It may be replaced before Run.
	Scaled func(map[string]flow.Scale)

	domain string
	logger *slog.Logger
	prober *prober
	view   *servers.View

	guards atomic.Pointer[guards]
	steps  atomic.Pointer[flow.Table]
	table  atomic.Pointer[table] // nil unless Run is running
	dirty  chan struct{}         // requests an update; capacity 1

	standIns        atomic.Pointer[StandIns]
	startups        startups // used only by Run
	meshed          func(namespace string) bool
	standInsChanged func(was, now *StandIns)

	mu     sync.Mutex // guards the fields below
	logged map[string]bool
}

// New returns a Router without routes. domain is the cluster's DNS suffix, and defaults to cluster.local.
func New(domain string, logger *slog.Logger) *Router {
	r := &Router{
		domain: strings.ToLower(cmp.Or(domain, "cluster.local")), logger: logger, Scaled: func(map[string]flow.Scale) {},
		dirty: make(chan struct{}, 1), logged: make(map[string]bool), view: servers.NewView(logger),
	}
	r.prober = newProber(func(err error) {
		r.logOnce("a server of a Knative Service cannot be called directly; the Service is called by its URL, unless others can be", "why", err.Error())
	})
	return r
}

// View returns the registry of servers and their load that the Router uses. The rest of the dispatcher should share it.
func (r *Router) View() *servers.View { return r.view }

// Choose implements egress.Config.Direct: it picks the server that gets e.
func (r *Router) Choose(host string, e *event.Event) egress.Server {
	t := r.table.Load()
	if t == nil {
		return nil
	}
	return t.choose(host, e)
}

// Steps returns how many Knative Services are called directly now.
func (r *Router) Steps() int {
	if t := r.table.Load(); t != nil {
		return t.callable()
	}
	return 0
}

// Follow tells the Router which steps need routes: those of the channels in t. The Router only reads t, and only during Run.
func (r *Router) Follow(t *flow.Table) {
	r.steps.Store(t)
	r.markDirty()
}

// markDirty schedules an update of the routing table.
func (r *Router) markDirty() {
	select {
	case r.dirty <- struct{}{}:
	default:
	}
}

// Run keeps the routes up to date until ctx ends, and then clears them. Do not call it concurrently. The caller must create c with the
// options from ByObject, and start it. Set autoscalers if we may watch PodAutoscalers and Metrics; without them, calls never bypass
// Knative's activator.
func (r *Router) Run(ctx context.Context, c cache.Cache, autoscalers bool) error {
	all := newObjects(r.markDirty)
	type watched struct {
		object client.Object
		set    func(key string, object any) (news bool)
	}
	kinds := []watched{{ofKind(IngressKind), all.setIngress}, {&discoveryv1.EndpointSlice{}, all.setSlice}}
	if autoscalers {
		kinds = append(kinds, watched{ofKind(AutoscalerKind), all.setAutoscaler}, watched{ofKind(MetricKind), all.setMetric})
	}
	for _, on := range kinds {
		informer, err := c.GetInformer(ctx, on.object)
		if err != nil {
			return unlessEnded(ctx, fmt.Errorf("watch %T: %w", on.object, err))
		}
		registered, err := informer.AddEventHandler(all.handler(r.contained(on.set)))
		if err != nil {
			return unlessEnded(ctx, fmt.Errorf("watch %T: %w", on.object, err))
		}
		defer informer.RemoveEventHandler(registered) // an error is harmless, as the cache stops too
		if !toolscache.WaitForCacheSync(ctx.Done(), registered.HasSynced) {
			return nil
		}
	}
	r.route(ctx, all)
	return nil
}

// contained wraps an informer's callback, so that a panic does not crash the process. An object that causes a panic is treated as
// deleted.
func (r *Router) contained(set func(key string, object any) bool) func(key string, object any) bool {
	return func(key string, object any) (news bool) {
		if panics.Contain(r.logger, func() error { news = set(key, object); return nil }, "object", key) != nil {
			return set(key, nil)
		}
		return news
	}
}

// route rebuilds the routing table whenever the objects change, until ctx ends.
func (r *Router) route(ctx context.Context, all *objects) {
	known := &peers{prober: r.prober, view: r.view, byAddress: make(map[string]*peer), groups: make(map[string]*servers.Group)}
	defer known.forget()
	defer r.Scaled(nil)
	defer r.table.Store(nil)
	defer r.setStandIns(noStandIns)
	defer r.view.SetRoutes(nil)
	for {
		began := time.Now()
		if panics.Contain(r.logger, func() error { r.apply(ctx, all, known); return nil }) != nil {
			r.table.Store(nil) // fall back to calling steps by their URLs
			r.setStandIns(noStandIns)
		}
		if !sleep.For(ctx, max(minPause, idleness*time.Since(began))) {
			return
		}
		select {
		case <-r.dirty:
		case <-ctx.Done():
			return
		}
	}
}

func unlessEnded(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// apply builds the routing table from the current objects. The next call picks up concurrent changes.
func (r *Router) apply(ctx context.Context, all *objects, known *peers) {
	g := cmp.Or(r.guards.Load(), new(guards))
	routes, at, barred := all.find(r.withStandIns(all, g.standIns, hostsOf(r.steps.Load())), r.domain, g.calls)
	t, used := make(table, len(routes)), make(map[string]bool)
	names, shown := all.podNames(), make(map[string]servers.Route)
	for host, all := range routes {
		for _, w := range all {
			p := path{match: w.match}
			for _, s := range w.splits {
				p.total += s.percent
				part := share{upTo: p.total, headers: s.headers}
				add := func(kind string, addresses []string) []*peer {
					g, members := known.group(ctx, s.service+kind, addresses, names, used)
					if part.groups = append(part.groups, g); !slices.Contains(shown[host].Groups, g) {
						shown[host] = servers.Route{Groups: append(shown[host].Groups, g)}
					}
					return members
				}
				if of := at[s.service]; len(of.pods) > 0 {
					part.servers, part.activators = add(" pods", of.pods), add("", of.public)
				} else {
					part.servers = add("", of.public)
				}
				p.shares = append(p.shares, part)
			}
			t[host] = append(t[host], p)
		}
	}
	r.table.Store(&t)
	r.Scaled(r.scales(all))
	known.keep(used)
	defer r.view.SetRoutes(shown)
	for host, why := range barred {
		shown[host] = servers.Route{ByURL: why.Error()}
		if !errors.Is(why, errNotReady) && !errors.Is(why, errOptedOut) { // do not log transient or intended causes
			r.logOnce("a step is called by its URL", "host", host, "why", why.Error())
		}
	}
}

// maxLogged limits how many messages logOnce remembers.
const maxLogged = 4096

// logOnce logs a message unless it has been logged before.
func (r *Router) logOnce(what string, about ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if key := fmt.Sprint(append(about, what)...); !r.logged[key] && len(r.logged) < maxLogged {
		r.logged[key] = true
		r.logger.Info(what, about...)
	}
}
