package serve

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	toolscache "k8s.io/client-go/tools/cache"
	eventingv1alpha1 "knative.dev/eventing/pkg/apis/eventing/v1alpha1"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/filter"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/replica"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/schedule"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/settings"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/signing"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/telemetry"
	"github.com/sidestep-dev/sidestep/internal/history/runhistory"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
	"github.com/sidestep-dev/sidestep/kube/direct"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
	"github.com/sidestep-dev/sidestep/kube/internal/informers"
	"github.com/sidestep-dev/sidestep/kube/lead"
	"github.com/sidestep-dev/sidestep/kube/pods"
	"github.com/sidestep-dev/sidestep/kube/secrets"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

const closeTimeout = 5 * time.Second

// Config configures a dispatcher process.
type Config struct {
	// API holds the address of the API server and the credentials for it.
	API *rest.Config
	// Namespace is the namespace that Sidestep is installed in.
	Namespace string
	// Pod is the name of this process's pod, or "" outside a pod. A restarted container uses it to take over the crashed process's work.
	// The dispatcher also uses it to find its own zone, and then prefers to call pods in that zone.
	Pod string
	// Channels, if not empty, restricts the process to the channels in that namespace.
	Channels string
	// Dispatcher is the host name of the dispatchers' Service. ClusterDomain is the cluster's DNS suffix.
	Dispatcher, ClusterDomain string
	// Store describes how to connect to the built-in store.
	Store clusterbackends.Store
	// History is the HOST:PORT of the history pod. HistoryCertificates is the directory where its Secret is mounted.
	History, HistoryCertificates string
	// Servers, if set, replaces the code that opens backends and stores.
	Servers Servers
	// KeyFile holds the key that signs internal headers, which all dispatchers share. The list of all accepted keys is in the
	// same directory; see package signing.
	KeyFile string
	// Secrets is a directory on an in-memory file system. The Secrets that config-sidestep names are copied there.
	Secrets string
	// Spool is the path of an existing directory for buffering large data between steps. "" means to use the payload store instead.
	Spool string
	// SlipKeyFile holds the PEM key that signs routing slips, which tell a sidecar to run several steps inside its pod. If it is empty,
	// steps that share a pod are called one by one.
	SlipKeyFile string
	// TLSSecret is the name of the Secret with the certificate.
	TLSSecret string
	// Listen, ListenTLS and Admin are the addresses to listen on. An empty ListenTLS disables TLS.
	Listen, ListenTLS, Admin string
	// Linger is how long the process keeps serving after shutdown begins. Drain is how long in-flight events may take after that.
	Linger, Drain time.Duration
	Logger        *slog.Logger
}

// process is a running dispatcher.
type process struct {
	Config
	keys       []signing.Key // signing keys read at startup; not updated on rotation
	claimKeys  claimcheck.Keys
	kube       kubernetes.Interface
	cache      cache.Cache
	registry   *prometheus.Registry
	mirror     *secrets.Mirror
	granted    *secrets.Granted
	resources  *resources
	access     *access
	history    *runhistory.Keeper
	watcher    *watch.Watcher
	eventTypes *eventTypes
	colocation colocation
	tracer     *telemetry.Tracer // nil if tracing is off
	replica    *replica.Replica
	failures   *failureRecorder
	router     *direct.Router
	// These flags are copied from sidestep-state by followOlderRelease. besideOlderRelease means that dispatchers of an older
	// release may be running. earlySteps means that a step may start before its event is stored.
	besideOlderRelease, earlySteps atomic.Bool

	// work is the context for goroutines that must run until the last event is delivered. It outlives Run's context.
	work    context.Context
	running sync.WaitGroup
	failed  chan error // errors of goroutines that should not end by themselves
}

// Run serves until ctx ends, and then shuts down gracefully.
func Run(ctx context.Context, c Config) (err error) {
	p := &process{
		Config: c, colocation: colocation{keyFile: c.SlipKeyFile}, router: direct.New(c.ClusterDomain, c.Logger),
		registry: prometheus.NewRegistry(), failed: make(chan error, 3),
	}
	var stop context.CancelFunc
	p.work, stop = context.WithCancel(context.WithoutCancel(ctx))
	defer func() { stop(); p.running.Wait() }()
	if p.kube, err = kubernetes.NewForConfig(p.API); err != nil {
		return err
	}
	if p.keys, err = signing.Read(c.KeyFile); err != nil {
		return err
	}
	if err := signing.Use(p.keys, &p.claimKeys, nil); err != nil {
		return err
	}
	if err := p.watch(ctx); err != nil {
		return unlessStopped(ctx, err)
	}
	err = p.openResources(ctx)
	defer func() { err = errors.Join(err, inTime(ctx, p.resources.close)) }()
	if err != nil {
		return unlessStopped(ctx, err)
	}
	p.openHistory()
	defer func() { err = errors.Join(err, p.history.Close()) }()
	p.tracer = p.newTracer(p.work)
	defer func() { err = errors.Join(err, inTime(ctx, p.tracer.Shutdown)) }()
	if p.replica, err = p.newReplica(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, p.replica.Close()) }()
	if err := p.openEngine(); err != nil {
		return err
	}
	return p.serve(ctx)
}

// inTime calls the given function with a fresh timeout, even if ctx has already ended.
func inTime(ctx context.Context, closing func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	return closing(ctx)
}

// watch starts the cache of Kubernetes objects, and sets up the components that read from it.
func (p *process) watch(ctx context.Context) (err error) {
	if p.cache, err = newCache(p.Config); err != nil {
		return err
	}
	p.running.Go(func() { p.failed <- p.cache.Start(p.work) })
	if !p.cache.WaitForCacheSync(ctx) {
		return ctx.Err()
	}
	p.watcher = &watch.Watcher{
		Cache: p.cache,
		Options: watch.Options{
			ClusterDomain: p.ClusterDomain, Dispatcher: p.Dispatcher, ByReference: p.colocation.byReference, BehindProxy: p.colocation.behindProxy,
		},
		ShortCircuit: func() channel.ShortCircuit { return p.resources.now().Config.Dispatch.ShortCircuit },
		Retry:        func() int { return p.resources.now().Config.Dispatch.Retries() },
		MaxBacklog:   func() int64 { return p.resources.now().Config.Dispatch.MaxBacklog },
		NoAnswers:    func() bool { return p.resources.now().Config.Dispatch.NoAnswers },
		ReplyKeys:    new(filter.ReplyKeys),
		Logger:       p.Logger,
	}
	if err := p.followReplyKeys(ctx, p.watcher.ReplyKeys); err != nil {
		return err
	}
	if p.access, err = newAccess(p.work, p); err != nil {
		return err
	}
	p.eventTypes, err = newEventTypes(p)
	return err
}

// openEngine makes the engine that delivers events.
func (p *process) openEngine() error {
	engine, err := p.engine()
	if err != nil {
		return err
	}
	if err := p.replica.Open(engine); err != nil {
		return err
	}
	telemetry.Quotas(p.registry, p.replica.Dispatcher)
	telemetry.Direct(p.registry, p.router.Steps)
	return p.useKeys(p.keys)
}

func (p *process) useKeys(keys []signing.Key) error {
	return signing.Use(keys, &p.claimKeys, p.replica.Dispatcher)
}

// serve delivers events until ctx ends or a background goroutine fails.
func (p *process) serve(ctx context.Context) error {
	r := p.replica
	status := dispatcherstatus.NewHandler(table{r.Dispatcher})
	status.Resources, status.Former, status.Load = p.resources, p.former, loadOf(r)
	status.Circles, status.Grants, status.Streams = r.Dispatcher.Circles, p.grants, r.Dispatcher.StreamStatus
	leads := &lead.Leads{
		API: p.kube.CoordinationV1(), Namespace: p.Namespace, Identity: cmp.Or(p.Pod, rand.Text()), Changed: p.watcher.Mark, Logger: p.Logger,
	}
	w := p.watcher
	schedules := schedule.New(p.Logger)
	w.Applier, w.Status = followed{scheduled{r.Dispatcher, schedules}, p.router}, status
	limits := &perPodLimits{Applier: w.Applier, replica: r}
	w.Applier, status.LimitsNotKept = limits, limits.notKept
	w.Trust, w.Places, w.Leads = r.Forget, p.resources.pool.Swap, leads.Of
	p.router.TellStandIns(func(namespace string) bool { return p.colocation.found.Load().ServingInMesh(namespace) }, p.standInsChanged)
	p.running.Go(func() { p.failed <- w.Run(p.work) })
	p.running.Go(func() {
		p.failed <- p.watchPods(p.work, p.kube, func() *pods.Watcher { return p.podsWatcher(r, w.Mark) })
	})
	p.running.Go(func() {
		p.router.Scaled = r.Dispatcher.SetScales
		wanted := func() bool {
			d := &p.resources.now().Config.Dispatch
			return d.Direct || !d.NoWake
		}
		p.callDirectly(p.work, p.kube, wanted, func(ctx context.Context) error {
			return p.respectGuards(ctx, p.kube, func(ctx context.Context) error {
				return p.withAutoscalers(ctx, p.kube, func(ctx context.Context, autoscalers bool) error {
					return watchServing(ctx, p.API, p.router, autoscalers)
				})
			})
		})
	})
	serving, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	p.running.Go(func() {
		select {
		case err := <-p.failed:
			cancel(err)
		case <-p.work.Done():
		}
	})
	who := &viewers{api: p.kube, namespace: p.Namespace, pod: p.Pod}
	err := r.Serve(serving, replica.Life{
		Begin: p.begin, Describe: p.describe, Conditions: w.Conditions, Outages: p.resources.pool.Outages,
		Ready: p.ready, Guard: who.admit, Actors: who.admitActors, Handlers: map[string]http.Handler{dispatcherstatus.Path: status},
		Run: []func(context.Context){
			p.mirror.Run,
			p.history.Run,
			leads.Run, // holds the Leases until the engine has stopped
			func(ctx context.Context) { p.resources.run(ctx, func() { p.changed(r) }) },
			func(ctx context.Context) { p.resources.pool.Watch(ctx, func() {}) },
			func(ctx context.Context) { p.renewSlipKey(ctx, r) },
			func(ctx context.Context) { p.followOlderRelease(ctx, r.Dispatcher) },
			p.eventTypes.run,
			func(ctx context.Context) { schedules.Run(ctx, r.Dispatcher) },
			func(ctx context.Context) { signing.Follow(ctx, signing.Read, p.KeyFile, p.keys, p.useKeys, p.Logger) },
		},
	})
	if ctx.Err() == nil && err == nil {
		err = context.Cause(serving) // a background goroutine exited unexpectedly
	}
	return err
}

// begin waits until the channels have been loaded. A restarted container gets requests at once, because Kubernetes still thinks that it is
// ready. Serving them now would wrongly report that their channels do not exist.
func (p *process) begin(ctx context.Context) error {
	toolscache.WaitForCacheSync(ctx.Done(), p.watcher.Synced)
	return ctx.Err()
}

func unlessStopped(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// changed applies the current settings from sidestep-state to r.
func (p *process) changed(r *replica.Replica) {
	if err := r.Use(settings.Of(&p.resources.now().Config)); err != nil {
		p.Logger.Error("settings stay as they were", "error", err)
	}
	p.useHistory()
	p.watcher.Mark()
}

var errNotSynced = errors.New("the table is not complete yet")

func (p *process) ready() error {
	if !p.watcher.Synced() {
		return errNotSynced
	}
	return nil
}

// table implements dispatcherstatus.Table.
type table struct{ *channel.Dispatcher }

var errUnknown = errors.New("is not in the table")

// Receiving implements dispatcherstatus.Table.
func (t table) Receiving(uid string) error {
	s, ok := t.State(uid)
	if !ok {
		return errUnknown
	}
	return s.Err
}

// newCache makes a cache that keeps only the objects and fields that are needed.
func newCache(c Config) (cache.Cache, error) {
	scheme := runtime.NewScheme()
	for _, add := range []func(*runtime.Scheme) error{
		clientgoscheme.AddToScheme, v1alpha1.AddToScheme, eventingv1alpha1.AddToScheme,
	} {
		if err := add(scheme); err != nil {
			return nil, err
		}
	}
	here := func(of cache.Config) cache.ByObject {
		return cache.ByObject{Namespaces: map[string]cache.Config{c.Namespace: of}}
	}
	var channels cache.ByObject
	if c.Channels != "" {
		channels.Namespaces = map[string]cache.Config{c.Channels: {}}
	}
	objects := map[client.Object]cache.ByObject{
		&v1alpha1.SidestepChannel{}: channels,
		&corev1.ConfigMap{}:         here(cache.Config{}),
		&corev1.Secret{}:            here(cache.Config{FieldSelector: fields.OneTermEqualSelector("metadata.name", c.TLSSecret)}),
	}
	for object, by := range pods.ByObject() {
		if _, is := object.(*corev1.Service); is {
			by.Transform = watch.KeepServices(by.Transform)
		}
		objects[object] = by
	}
	return cache.New(c.API, cache.Options{
		Scheme:           scheme,
		DefaultTransform: cache.TransformStripManagedFields(),
		ByObject:         objects,
		NewInformer:      informers.New,
	})
}

// openResources opens the backends and payload stores that the controller lists in sidestep-state.
func (p *process) openResources(ctx context.Context) error {
	direct, err := client.New(p.API, client.Options{Scheme: clientgoscheme.Scheme})
	p.mirror = &secrets.Mirror{Reader: direct, Namespace: p.Namespace, Dir: p.Secrets, Logger: p.Logger}
	servers := p.Servers
	if servers == nil {
		servers = &clusterbackends.Servers{Store: p.Store, Secrets: p.mirror, Pod: p.Pod, Logger: p.Logger}
	}
	p.resources = newResources(p.cache, p.Namespace, servers, p.Logger)
	if err != nil {
		return err
	}
	p.resources.gauges(p.registry)
	return p.resources.open(ctx, &p.claimKeys, telemetry.NewClaims(p.registry))
}

func (p *process) newReplica() (*replica.Replica, error) {
	p.failures = newFailureRecorder(p.work, p.kube, p.watcher.Channel)
	c := replica.Config{
		Listen: p.Listen, ListenTLS: p.ListenTLS, Admin: p.Admin,
		Linger: p.Linger, Drain: p.Drain,
		Registry: p.registry, Lost: p.failures.lost,
		Logger: p.Logger,
	}
	if p.ListenTLS != "" {
		t, err := p.serverTLS(p.work)
		if err != nil {
			return nil, err
		}
		c.TLS = t
	}
	return replica.New(c)
}

func (p *process) egress() egress.Config {
	c := egress.Config{Token: p.access.token, TLS: p.access.clientTLS, Direct: p.router.Choose}
	if p.Pod != "" {
		c.Refuse = refuseLoopback(http.ProxyFromEnvironment)
	}
	return c
}

// refuseLoopback returns an egress.Config.Refuse that blocks sending events to loopback addresses. Such a request could reach our admin
// server, which would trust it as coming from kubectl port-forward. An HTTP proxy inside the pod stays allowed.
func refuseLoopback(proxy func(*http.Request) (*url.URL, error)) func(to netip.AddrPort) error {
	var proxies []string // ports of proxies in the pod
	for _, scheme := range []string{"http", "https"} {
		u, err := proxy(&http.Request{URL: &url.URL{Scheme: scheme, Host: "step.invalid"}})
		if err != nil || u == nil {
			continue
		}
		if ip, _ := netip.ParseAddr(u.Hostname()); ip.IsLoopback() || u.Hostname() == "localhost" {
			proxies = append(proxies, u.Port())
		}
	}
	return func(to netip.AddrPort) error {
		ip := to.Addr().Unmap()
		if !ip.IsLoopback() && !ip.IsUnspecified() || slices.Contains(proxies, strconv.Itoa(int(to.Port()))) {
			return nil
		}
		return fmt.Errorf("%s is the dispatcher's own pod: want the address of a Service", ip)
	}
}

func (p *process) engine() (replica.Engine, error) {
	payloads, err := p.resources.payloads(p.access.linkBase(p.Dispatcher), p.Spool)
	if err != nil {
		return replica.Engine{}, err
	}
	slips, err := p.colocation.key()
	if err != nil {
		return replica.Engine{}, err
	}
	p.granted = &secrets.Granted{Reader: p.mirror.Reader}
	return replica.Engine{
		Backend: p.resources.pool.Swap, Key: p.keys[0].Bytes,
		Claims: payloads, Links: p.access.links(p.Dispatcher, p.resources.stores.Room().Handler()),
		SlipKey:    slips,
		Secrets:    p.granted.Read,
		Streams:    p.streams(),
		Egress:     p.egress(),
		Servers:    p.router.View(),
		RunHistory: p.history.Source,
		Settings:   settings.Of(&p.resources.now().Config),
		Circle:     p.failures.circle,
		Entered:    p.eventTypes.entered,
		HeadStart:  p.headStart,
		Tracer:     p.tracer.Engine(),
		Admit:      p.access.admit(false), AdmitTLS: p.access.admit(true), AdmitLink: p.access.admitLink(p.Dispatcher),
	}, nil
}
