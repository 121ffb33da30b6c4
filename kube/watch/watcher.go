package watch

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	toolscache "k8s.io/client-go/tools/cache"
	eventingv1alpha1 "knative.dev/eventing/pkg/apis/eventing/v1alpha1"
	"knative.dev/eventing/pkg/apis/feature"
	"knative.dev/eventing/pkg/eventingtls"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/channel/filter"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/tables"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
)

// After building a table, the Watcher sleeps restFactor times as long as the build took, up to maxRest. Otherwise a burst of
// changes would take CPU time away from delivering events.
const (
	restFactor = 9
	maxRest    = 250 * time.Millisecond
)

// Applier puts a table into effect. *channel.Dispatcher implements it.
type Applier interface {
	Apply(t *flow.Table) (uint64, error)
}

// Places tracks which backends each log is on. *swapbackend.Backend implements it.
type Places interface {
	// Set records which backends store a log. It fails if any of them is not open.
	Set(log string, p swapbackend.Place) error
	Leave(log string)
}

// Watcher keeps a dispatcher's table in sync with the Kubernetes objects. Its fields must not change once it runs.
type Watcher struct {
	// Cache supplies the watched objects. Its ConfigMaps must be limited to the system namespace.
	Cache   cache.Cache
	Applier Applier
	Status  *dispatcherstatus.Handler
	// Places is optional. Before applying a table, the Watcher tells it which backends store each log.
	Places Places
	// Options configures how tables are built. The four optional functions below supply settings that can change at runtime. Each is called
	// on every build, and overrides the Options field of the same name.
	Options      Options
	ShortCircuit func() flow.ShortCircuit
	Retry        func() int
	MaxBacklog   func() int64
	NoAnswers    func() bool
	// ReplyKeys, if set, lets Trigger filters verify the correlation IDs that Knative's RequestReply issues.
	ReplyKeys *filter.ReplyKeys
	// Trust, if set, is called when the trust bundles may have changed.
	Trust func()
	// Leads reports whether this dispatcher is in charge of a Service ("namespace/name") that has a rate or concurrency limit. Only that
	// one dispatcher calls the Service. If Leads is nil, it is in charge of all.
	Leads  func(service string) bool
	Logger *slog.Logger

	synced     atomic.Bool
	features   atomic.Pointer[feature.Flags]
	channels   atomic.Pointer[map[string]*v1alpha1.SidestepChannel]
	conditions atomic.Pointer[tables.Conditions]

	mu       sync.Mutex // guards the fields below
	known    map[string]*v1alpha1.SidestepChannel
	services map[string]service // only the Services with annotations of ours
	rules    map[string]rule    // EventPolicy rules, keyed by "namespace/name"
	dirty    chan struct{}      // requests a new table; capacity 1
	make     sync.Once          // initializes the dirty channel

	placed   map[string]bool   // channels whose log is registered with Places
	problems map[string]string // problems already logged, keyed by subscription
	filters  map[types.UID]compiled
	edits    map[string]*edit // ongoing Sequence edits, keyed by flow
}

// Synced reports whether the first complete table has been applied. The replica must not accept events before then.
func (w *Watcher) Synced() bool { return w.synced.Load() }

// Features returns the flags in config-features, never nil.
func (w *Watcher) Features() feature.Flags {
	if f := w.features.Load(); f != nil {
		return *f
	}
	return feature.Flags{}
}

// Channel returns the object of a channel in the current table, or nil if there is none. The caller must not modify the object.
func (w *Watcher) Channel(key string) *v1alpha1.SidestepChannel {
	if m := w.channels.Load(); m != nil {
		return (*m)[key]
	}
	return nil
}

// Run watches until ctx ends. The caller must start the Cache, before or during the call.
func (w *Watcher) Run(ctx context.Context) error {
	w.known = make(map[string]*v1alpha1.SidestepChannel)
	w.services = make(map[string]service)
	w.rules = make(map[string]rule)
	w.placed = make(map[string]bool)
	w.edits = make(map[string]*edit)
	w.problems = make(map[string]string)
	var synced []toolscache.InformerSynced
	for _, on := range []struct {
		object client.Object
		set    func(key string, object any) (news bool)
	}{
		{&v1alpha1.SidestepChannel{}, w.setChannel},
		{&corev1.ConfigMap{}, w.setConfigMap},
		{&corev1.Service{}, w.setService},
		{&eventingv1alpha1.EventPolicy{}, w.setPolicy},
	} {
		informer, err := w.Cache.GetInformer(ctx, on.object)
		if err != nil {
			return fmt.Errorf("watch %T: %w", on.object, err)
		}
		registered, err := informer.AddEventHandler(w.handler(on.set))
		if err != nil {
			return fmt.Errorf("watch %T: %w", on.object, err)
		}
		defer informer.RemoveEventHandler(registered) // an error is harmless, as the cache stops too
		synced = append(synced, registered.HasSynced)
	}
	if !toolscache.WaitForCacheSync(ctx.Done(), synced...) {
		return nil
	}
	for {
		began := time.Now()
		if err := panics.Contain(w.Logger, w.apply); err == nil {
			w.synced.Store(true)
		} else if !errors.Is(err, flow.ErrStopped) {
			w.Logger.Error("the table cannot be applied; going on as before", "error", err)
		}
		if !sleep.For(ctx, min(restFactor*time.Since(began), maxRest)) {
			return nil
		}
		select {
		case <-w.pending():
		case <-ctx.Done():
			return nil
		}
	}
}

func (w *Watcher) handler(set func(key string, object any) (news bool)) toolscache.ResourceEventHandler {
	// A panic in an informer's handler would crash the process. Recover, and skip only this change.
	store := func(key string, object any) {
		_ = panics.Contain(w.Logger, func() error {
			if set(key, object) {
				w.Mark()
			}
			return nil
		}, "object", key)
	}
	changed := func(object any) {
		if key, err := toolscache.MetaNamespaceKeyFunc(object); err == nil {
			store(key, object)
		}
	}
	return toolscache.ResourceEventHandlerFuncs{
		AddFunc:    changed,
		UpdateFunc: func(_, object any) { changed(object) },
		DeleteFunc: func(object any) {
			if key, err := toolscache.DeletionHandlingMetaNamespaceKeyFunc(object); err == nil {
				store(key, nil)
			}
		},
	}
}

// Mark schedules a rebuild of the table. Call it when an input other than the watched objects changes.
func (w *Watcher) Mark() {
	select {
	case w.pending() <- struct{}{}:
	default:
	}
}

func (w *Watcher) pending() chan struct{} {
	w.make.Do(func() { w.dirty = make(chan struct{}, 1) })
	return w.dirty
}

func (w *Watcher) setChannel(key string, object any) (news bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	c, ok := object.(*v1alpha1.SidestepChannel)
	if !ok {
		delete(w.known, key)
		return true
	}
	if c.Unreadable != "" {
		w.Logger.Error("a channel cannot be read; going on with what it said before, if that is known", "channel", key, "error", c.Unreadable)
		if was := w.known[key]; was != nil && was.UID == c.UID {
			is := *was // keep the last readable spec
			is.ObjectMeta, is.Status = c.ObjectMeta, c.Status
			c = &is
		}
	}
	w.known[key] = c
	return true
}

func (w *Watcher) setConfigMap(key string, object any) (news bool) {
	cm, _ := object.(*corev1.ConfigMap)
	_, name, err := toolscache.SplitMetaNamespaceKey(key)
	if err != nil {
		return false
	}
	switch name {
	case FeaturesName:
		var data map[string]string
		if cm != nil {
			data = cm.Data
		}
		flags, err := feature.NewFlagsConfigFromMap(data)
		if err != nil {
			w.Logger.Error("config-features cannot be used; going on with the last one that could", "error", err)
			return false
		}
		w.features.Store(&flags)
	default:
		if w.Trust != nil && (cm == nil || cm.Labels[eventingtls.TrustBundleLabelKey] == eventingtls.TrustBundleLabelValue) {
			w.Trust()
		}
	}
	return true
}

// apply builds a table from the current objects and applies it. The next call picks up concurrent changes.
func (w *Watcher) apply() error {
	w.mu.Lock()
	known, rules := maps.Clone(w.known), maps.Clone(w.rules)
	w.mu.Unlock()

	o := w.Options
	if w.ShortCircuit != nil {
		o.ShortCircuit = w.ShortCircuit()
	}
	if w.Retry != nil {
		o.Retry = w.Retry()
	}
	if w.MaxBacklog != nil {
		o.MaxBacklog = w.MaxBacklog()
	}
	if w.NoAnswers != nil {
		o.NoAnswers = w.NoAnswers()
	}
	w.askServices(&o)
	flags := w.Features()
	o.Anonymous = !flags.IsOIDCAuthentication()
	o.Admits = func(c *v1alpha1.SidestepChannel, from string) bool { return admits(flags, rules, c, from) }
	o.Filter, w.filters = keepFilters(w.filters, w.ReplyKeys)
	o.MayWait, o.logger = w.mayWait, w.Logger
	all := slices.Collect(maps.Values(known)) // w.place removes the channels whose backend is not open
	problems := w.place(known)
	table, entries, more := Table(slices.Collect(maps.Values(known)), o)
	w.endEdits()
	w.noteConditions(all, table)
	w.report(append(problems, more...))
	epoch, err := w.Applier.Apply(table)
	if err != nil {
		return err
	}
	w.channels.Store(&known)
	w.Status.Applied(epoch, entries)
	w.leave(known)
	return nil
}

// place tells w.Places which backends store each channel's log. This fails if a backend is not open yet. In that case an existing channel
// keeps its previous backends. A new channel is deleted from the given map, so that it stays out of the table.
func (w *Watcher) place(known map[string]*v1alpha1.SidestepChannel) (problems []Problem) {
	if w.Places == nil {
		return nil
	}
	for key, c := range known {
		p := c.Status.Place
		if p == nil || !Known(c) {
			continue
		}
		err := w.Places.Set(key, swapbackend.Place{
			Home: p.Home, Next: p.Next, Former: p.Former, Ordered: c.Spec.Ordering == v1alpha1.PerKey,
			Partitions: p.Partitions, Growing: p.Growing,
		})
		if err == nil {
			w.placed[key] = true
			continue
		}
		problems = append(problems, Problem{key, "place/" + key, err})
		if !w.placed[key] {
			delete(known, key)
		}
	}
	return problems
}

// leave unregisters the logs of channels that are no longer in the table.
func (w *Watcher) leave(known map[string]*v1alpha1.SidestepChannel) {
	for key := range w.placed {
		if c := known[key]; c == nil || !Known(c) {
			w.Places.Leave(key)
			delete(w.placed, key)
		}
	}
}

// report logs each problem once.
func (w *Watcher) report(problems []Problem) {
	now := make(map[string]string, len(problems))
	for _, p := range problems {
		text := p.Err.Error()
		if w.problems[p.Subscription] != text {
			w.Logger.Warn("a channel or a subscription cannot be used", "channel", p.Channel, "subscription", p.Subscription, "error", p.Err)
		}
		now[p.Subscription] = text
	}
	w.problems = now
}
