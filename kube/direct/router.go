package direct

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
	toolscache "k8s.io/client-go/tools/cache"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// The Router pauses between two updates, as scaling revisions causes many changes. The pause is so
// long that updates take at most a tenth of a processor, however large the cluster is.
const (
	minPause = 50 * time.Millisecond
	idleness = 9
)

// Router knows where the ingress would send the events for steps. Its methods may be called from any
// goroutine.
type Router struct {
	domain string
	logger *slog.Logger
	prober *prober

	guard atomic.Pointer[Guard]
	steps atomic.Pointer[channel.Table]
	table atomic.Pointer[table] // nil while Run does not run
	dirty chan struct{}         // one place

	mu   sync.Mutex // guards the fields below
	told map[string]bool
}

// New makes a Router that knows nothing yet. domain ends the host names of Services, "" means
// cluster.local.
func New(domain string, logger *slog.Logger) *Router {
	r := &Router{
		domain: strings.ToLower(cmp.Or(domain, "cluster.local")), logger: logger,
		dirty: make(chan struct{}, 1), told: make(map[string]bool),
	}
	r.prober = newProber(func(err error) {
		r.tell("a server of a Knative Service cannot be called directly; the Service is called by its URL, unless others can be", "why", err.Error())
	})
	return r
}

// Choose implements egress.Config.Direct: it picks the server that gets e.
func (r *Router) Choose(host string, e *event.Event) egress.Server {
	t := r.table.Load()
	if t == nil {
		return nil
	}
	if s := t.choose(host, e); s != nil {
		return s
	}
	return nil // a nil interface, not a nil *server
}

// Steps returns how many Knative Services are called directly now.
func (r *Router) Steps() int {
	if t := r.table.Load(); t != nil {
		return t.callable()
	}
	return 0
}

// Follow makes t the table whose steps count. t is not changed, nor is it looked at unless Run runs.
func (r *Router) Follow(t *channel.Table) {
	r.steps.Store(t)
	r.mark()
}

// mark asks the Router for an update.
func (r *Router) mark() {
	select {
	case r.dirty <- struct{}{}:
	default:
	}
}

// Run watches until ctx ends, and then forgets everything. The Cache has to be started; see
// ByObject. autoscalers says that it may also watch the revisions' autoscalers, without which
// activators stay in between where Serving has them. Only one Run may run at a time.
func (r *Router) Run(ctx context.Context, c cache.Cache, autoscalers bool) error {
	all := newObjects(r.mark)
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
		defer informer.RemoveEventHandler(registered) // the cache ends, too
		if !toolscache.WaitForCacheSync(ctx.Done(), registered.HasSynced) {
			return nil
		}
	}
	r.route(ctx, all)
	return nil
}

// contained returns a set that takes an object for deleted if storing it panics. An informer would end the process.
func (r *Router) contained(set func(key string, object any) bool) func(key string, object any) bool {
	return func(key string, object any) (news bool) {
		if panics.Contain(r.logger, func() error { news = set(key, object); return nil }, "object", key) != nil {
			return set(key, nil)
		}
		return news
	}
}

// route keeps the table as the objects say, until ctx ends.
func (r *Router) route(ctx context.Context, all *objects) {
	known := &peers{prober: r.prober, byAddress: make(map[string]*peer)}
	defer known.forget()
	defer r.table.Store(nil)
	for {
		began := time.Now()
		if panics.Contain(r.logger, func() error { r.apply(ctx, all, known); return nil }) != nil {
			r.table.Store(nil) // steps are called by their URLs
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

// apply makes the table from the current objects. Changes that come meanwhile are in the next one.
func (r *Router) apply(ctx context.Context, all *objects, known *peers) {
	var g Guard
	if set := r.guard.Load(); set != nil {
		g = *set
	}
	ways, at, barred := all.find(hostsOf(r.steps.Load()), r.domain, g)
	t, used := make(table, len(ways)), make(map[string]bool)
	for host, all := range ways {
		for _, w := range all {
			p := path{match: w.match}
			for _, s := range w.splits {
				p.total += s.percent
				servers := func(addresses []string) (all []*server) {
					for _, address := range addresses {
						used[address] = true
						all = append(all, &server{known.at(ctx, address), s.headers})
					}
					return all
				}
				part := share{upTo: p.total, servers: servers(at[s.service].public)}
				if pods := servers(at[s.service].pods); len(pods) > 0 {
					part.servers, part.activators = pods, part.servers
				}
				p.shares = append(p.shares, part)
			}
			t[host] = append(t[host], p)
		}
	}
	r.table.Store(&t)
	known.keep(used)
	for host, why := range barred {
		if !errors.Is(why, errNotReady) && !errors.Is(why, errOptedOut) { // that passes, or is known
			r.tell("a step is called by its URL", "host", host, "why", why.Error())
		}
	}
}

// mostTold limits how many logged messages are remembered.
const mostTold = 4096

// tell logs something, and not again.
func (r *Router) tell(what string, about ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if key := fmt.Sprint(append(about, what)...); !r.told[key] && len(r.told) < mostTold {
		r.told[key] = true
		r.logger.Info(what, about...)
	}
}
