package standalone

import (
	"context"
	"crypto/ed25519"
	"errors"
	"maps"
	"net"
	"net/http"
	"net/http/pprof"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/page"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/payloadstores"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/replica"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/schedule"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/servers"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/settings"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/signing"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/telemetry"
	"github.com/sidestep-dev/sidestep/internal/history/runhistory"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
	"github.com/sidestep-dev/sidestep/internal/stream/natsstream"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// shutdownGrace limits the last steps of a shutdown, once draining is over.
const shutdownGrace = 5 * time.Second

// process is a running standalone process: a dispatcher replica that is configured from files.
type process struct {
	Config
	replica    *replica.Replica
	resolver   *servers.Resolver
	set        *manifest.Set
	state      *state
	brokers    *brokers
	claims     *payloadstores.Stores
	claimKeys  claimcheck.Keys
	slipKey    ed25519.PrivateKey // nil without Config.SlipKey
	reconciler *reconciler
	history    *runhistory.Keeper
	progress   *progress
	scheduler  *schedule.Scheduler
	successor  *successor        // nil if Config.Key or Config.Flow is set
	tracer     *telemetry.Tracer // nil without tracing
	reloads    *prometheus.CounterVec
	addresses  []manifest.Address // addresses of the flows that were last loaded
	printed    []manifest.Address
	filled     map[string]bool                   // files that had content when they were last read
	noticed    map[string]bool                   // notices that have already been logged
	names      atomic.Pointer[map[string]string] // step names, keyed by address
	page       *page.Page
	files      *watcher // nil if the files are not watched
	watchErr   error    // why the files cannot be watched

	pending  *manifest.Set // the last valid files, until all of them are applied
	refusal  refusal       // why the newest files are not in effect
	unparsed chan *manifest.Snapshot
	edited   chan *manifest.Set // the newest valid files, queued for p.follow
	invalid  chan error         // the newest parse error, queued for p.follow
}

// Run serves until ctx ends, and then shuts down gracefully. Problems with the files are returned as manifest.Problems before
// anything is started or changed.
func Run(ctx context.Context, c Config) error {
	if err := c.Validate(); err != nil {
		return err
	}
	for {
		err := runOnce(ctx, c)
		if !errors.Is(err, natsbackend.ErrNoLeader) || ctx.Err() != nil {
			return err
		}
		c.Logger.Warn("waiting for NATS, which is electing its leaders or lacks most of its servers", "error", err)
		if !sleep.For(ctx, time.Second) {
			return nil
		}
	}
}

// runOnce is one attempt to start and serve. It leaves nothing open.
func runOnce(ctx context.Context, c Config) (err error) {
	started := func() {}
	if !c.Guest {
		started = collectOften()
	}
	defer started()
	p := &process{Config: c, progress: newProgress(c.Logger), scheduler: schedule.New(c.Logger)}
	defer func() { p.files.close() }()
	if err = p.read(); err != nil {
		return err
	}
	if err = p.readSlipKey(); err != nil {
		return err
	}
	var undo closers
	defer func() { err = errors.Join(err, undo.close()) }()
	if err := p.open(ctx, &undo); err != nil {
		if ctx.Err() == nil {
			return err
		}
		// Startup was cancelled, which is not a failure.
		p.Logger.Info("stopped while starting", "because", err)
		return nil
	}
	p.set = &manifest.Set{Config: p.set.Config} // keep only the settings; the flows are in the table now
	p.progress.end()
	started()
	return p.replica.Serve(ctx, p.life())
}

// read loads the flows to run.
func (p *process) read() (err error) {
	if p.Flow != nil {
		p.set = p.Flow.Set
		return nil
	}
	// Watch the files before reading them, so that no edit is missed.
	p.files, p.watchErr = openWatcher(p.Paths, p.Recursive)
	files := p.snapshot()
	if p.set, err = files.Parse(); err != nil {
		return err
	}
	if err := p.set.CheckEnv("--env", p.Env); err != nil { // Check only at startup, as a reload may leave a variable unused.
		return err
	}
	p.notice(p.set)
	for _, n := range p.set.NeverMatch { // only warn, because earlier releases accepted such files
		p.Logger.Warn(n.Error() + "; an edit of the files is applied once this is right")
	}
	p.filled = withContent(files)
	return nil
}

// notice logs the ignored parts of the files and their likely mistakes. Each message is logged only once.
func (p *process) notice(set *manifest.Set) {
	if p.noticed == nil {
		p.noticed = make(map[string]bool)
	}
	once := func(log func(string, ...any), all manifest.Problems) {
		for _, n := range all {
			if text := n.Error(); !p.noticed[text] {
				p.noticed[text] = true
				log(text)
			}
		}
	}
	once(p.Logger.Info, set.Notices)
	once(p.Logger.Warn, set.Traps())
}

// closers closes resources in the reverse order of their opening.
type closers []func() error

func (c *closers) add(f func() error) { *c = append(*c, f) }

func (c *closers) close() error {
	var errs []error
	for _, f := range slices.Backward(*c) {
		errs = append(errs, f())
	}
	return errors.Join(errs...)
}

// open binds the listen addresses, creates all components, and applies the first table. Events are not accepted yet, but the
// admin server reports the progress.
func (p *process) open(ctx context.Context, undo *closers) (err error) {
	r, err := replica.New(replica.Config{Listen: p.Listen, Admin: p.Admin, Drain: p.Drain, Logger: p.Logger})
	if err != nil {
		return err
	}
	p.replica = r
	opened := false
	undo.add(func() error {
		if opened {
			return nil
		}
		return r.Close()
	})
	p.page = page.New("", p.ShowPayloads)
	p.page.Name, _, _ = net.SplitHostPort(p.Admin) // cannot fail, because replica.New has already bound this address
	early := profiles()
	for pattern, h := range early {
		early[pattern] = p.page.Wrap(h)
	}
	return r.Opening(p.progress.String, early, func() error {
		if err := p.openData(undo); err != nil {
			return err
		}
		p.readEdits(ctx, undo)
		payloads, err := p.openStores(ctx, undo)
		if err != nil {
			return err
		}
		if err = p.takeOver(ctx); err != nil {
			return err
		}
		if err = p.openTracer(ctx, undo); err != nil {
			return err
		}
		p.openHistory(undo)
		// Register r.Close last, so that undo closes the replica before the backends and stores that it uses.
		opened = true
		undo.add(r.Close)
		if err = p.openEngine(payloads); err != nil {
			return err
		}
		return p.begin(ctx)
	})
}

// openData locks the data folder, and reads the state file.
func (p *process) openData(undo *closers) (err error) {
	if err := p.resolveData(); err != nil {
		return err
	}
	unlock, err := lockData(p.Data)
	if err != nil {
		return err
	}
	undo.add(func() error { unlock(); return nil })
	if p.state, err = openState(p.Data); err != nil {
		return err
	}
	if p.state.restored {
		p.Logger.Warn("the state file was missing; going on from its copy beside the log", "file", p.state.path, "copy", p.state.copyPath())
	}
	if p.state.lacksEmbeddedFiles() {
		p.Logger.Error("the data folder lacks its logs, so waiting events and runs are lost; to get them back, stop and restore the whole folder",
			"data", p.Data, "missing", storeFolder)
	}
	if p.Key != "" {
		p.state.shared, err = sharedKeys(p.Key)
	}
	return err
}

// resolveData chooses the default data folder if none was given.
func (p *process) resolveData() (err error) {
	if p.Data == "" {
		p.Data, err = DefaultData()
	}
	return err
}

func (p *process) openStores(ctx context.Context, undo *closers) (*channel.Claims, error) {
	p.brokers = newBrokers(p.state, openEmbedded(ctx, p.Data, p.progress), p.Clients.Kafka, p.Logger)
	undo.add(withTimeout(shutdownGrace, p.brokers.swap.Close))
	if err := p.brokers.open(ctx, &p.set.Config); err != nil {
		return nil, err
	}
	if p.brokers.unreachable.Load() {
		p.pending = p.set
	}
	p.reconciler = &reconciler{
		backend: p.brokers.swap, brokers: p.brokers, logger: p.Logger, state: p.state, ensuring: p.progress.ensuring,
		discard: p.DiscardRemoved, discarded: telemetry.NewDiscarded(), tally: newTally(), moves: make(map[string]chan bool),
	}
	p.brokers.reconciler = p.reconciler
	p.Logger.Info("opened the backends", "data", p.Data, "backend", p.brokers.active.Load().Backend)
	claims, err := p.openClaims(ctx, undo)
	if err == nil {
		p.brokers.payloads.Store(claims.Room())
	}
	return claims, err
}

// takeOver restores an empty data folder's state from the copy that an earlier process left on an external broker. With --key this is not
// needed, because all processes derive the same UIDs from the key.
func (p *process) takeOver(ctx context.Context) error {
	if p.Flow != nil || p.Key != "" {
		return nil
	}
	p.successor = &successor{reconciler: p.reconciler, brokers: p.brokers, logger: p.Logger}
	if len(p.state.UIDs) > 0 {
		return nil
	}
	wanted, _, err := p.set.Table(manifest.TableOptions{BaseURL: p.base(), UID: uidKey})
	if err != nil {
		return err
	}
	if err := p.successor.find(ctx, wanted, p.progress.report); errors.Is(err, natsbackend.ErrNoLeader) {
		return err
	} else if err != nil && ctx.Err() == nil {
		p.Logger.Warn("cannot tell whether an earlier process has left events on the broker: beginning anew", "error", err)
	}
	p.adviseKey()
	return ctx.Err()
}

// adviseKey logs which features need --key. It is called on a startup with a new data folder and without that flag.
func (p *process) adviseKey() {
	const needKey = "nested flows, joins, late answers and links need --key FILE to outlive a data folder"
	switch {
	case p.state.StateLog != nil:
		p.Logger.Warn("the earlier process's key was in its data folder: stored events that need it become dead letters, and its links are refused; " + needKey)
	case onExternalBackend(&p.set.Config):
		p.Logger.Info("the backend outlives the key in this new data folder: " + needKey + "; give it from the first start on")
	}
}

func withTimeout(d time.Duration, f func(context.Context) error) func() error {
	return func() error {
		ctx, cancel := context.WithTimeout(context.Background(), d)
		defer cancel()
		return f(ctx)
	}
}

// base returns the URL of the ingress server.
func (p *process) base() string {
	events, _, _ := p.replica.Addresses()
	return "http://" + events
}

func (p *process) openTracer(ctx context.Context, undo *closers) (err error) {
	if p.Flow != nil {
		return nil
	}
	t := p.set.Config.Tracing
	if p.Clients.Traces == nil {
		if t.Protocol != "" && t.Protocol != telemetry.None {
			p.Logger.Warn("this program was built without traces: use the whole dispatcher, or in a program of your own sidestep.Config.Traces")
		}
		return nil
	}
	c := telemetry.TracingConfig{Protocol: t.Protocol, Endpoint: t.Endpoint, SamplingRate: t.SamplingRate}.WithEnvironment(os.Getenv)
	if p.tracer, err = telemetry.OpenTracer(ctx, c, p.Clients.Traces, telemetry.Service, p.Logger); err != nil {
		return err
	}
	undo.add(withTimeout(shutdownGrace, p.tracer.Shutdown))
	return nil
}

func (p *process) openEngine(payloads *channel.Claims) error {
	keys, err := p.state.keys()
	if err != nil {
		return err
	}
	view := servers.NewView(p.replica.Logger)
	p.resolver = servers.NewResolver(view)
	err = p.replica.Open(replica.Engine{
		Backend: p.brokers.swap, Key: keys[0].Bytes,
		Claims: payloads, Links: p.claims.Room().Handler(),
		SlipKey:    p.slipKey,
		Servers:    view,
		Secrets:    secretsIn(p.Secrets),
		Streams:    driver.Config{Kafka: p.Clients.KafkaTopics, NATS: natsstream.Driver{}, Secrets: secretsIn(p.Secrets)},
		RunHistory: p.history.Source,
		Settings:   settings.Of(&p.set.Config),
		HeadStart:  p.brokers.headStart(&p.set.Config),
		Tracer:     p.tracer.Engine(),
		OwnName:    p.page.IsNamed,
	})
	if err != nil {
		return err
	}
	if err := p.useKeys(keys); err != nil {
		return err
	}
	p.reloads = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "sidestep_reloads_total",
		Help: "Times that the files were read again, by result.",
	}, []string{"result"})
	for _, result := range []string{reloadApplied, reloadFailed} {
		p.reloads.WithLabelValues(result) // export the counter at 0, so that its first increase is visible
	}
	p.reconciler.dispatcher = p.replica.Dispatcher
	p.replica.Registry.MustRegister(p.reloads, p.reconciler.discarded, p.reconciler.tally.gauge)
	p.brokers.gauges(p.replica.Registry)
	telemetry.Quotas(p.replica.Registry, p.replica.Dispatcher)
	return nil
}

func (p *process) useKeys(keys []signing.Key) error {
	return signing.Use(keys, &p.claimKeys, p.replica.Dispatcher)
}

// life returns the hooks and goroutines that run beside the servers.
func (p *process) life() replica.Life {
	life := replica.Life{
		Run: []func(context.Context){
			p.reconciler.run, p.brokers.run, p.history.Run, p.resolver.Run,
			func(ctx context.Context) { p.brokers.pool.Watch(ctx, func() {}) },
			func(ctx context.Context) { p.scheduler.Run(ctx, p.replica.Dispatcher) },
			func(ctx context.Context) { p.claims.Run(ctx, p.reconciler.oldest) },
		},
		// Addresses are printed only once the servers run, because a client may use them at once.
		Begun:      p.begun,
		Ready:      p.replica.Dispatcher.Err,
		Outages:    p.brokers.pool.Outages,
		Handlers:   p.handlers(),
		StepName:   p.stepName,
		Front:      p.page.Wrap,
		Pause:      p.reconciler.pause,
		Released:   p.reconciler.drainAbandoned,
		Conditions: p.refusal.conditions,
	}
	if !p.Guest {
		life.Run = append(life.Run, trim)
	}
	if p.successor != nil {
		life.Run = append(life.Run, p.successor.run)
	}
	if p.Key != "" {
		was := p.state.shared
		life.Run = append(life.Run, func(ctx context.Context) { signing.Follow(ctx, signing.ReadFile, p.Key, was, p.useKeys, p.Logger) })
	}
	switch {
	case p.Flow != nil:
	case p.watchErr != nil:
		p.Logger.Error("edits to the files will not be seen", "error", p.watchErr)
	default:
		life.Run = append(life.Run, p.follow)
	}
	return life
}

// begun announces the addresses that accept events, and the URL of the admin page.
func (p *process) begun() error {
	events, _, admin := p.replica.Addresses()
	if p.Flow != nil {
		p.Flow.Began(events, admin)
		return nil
	}
	p.Logger.Info("open this page to see the flows", "page", p.page.Link(admin))
	return p.announce()
}

// handlers returns the admin routes that only a standalone process has.
func (p *process) handlers() map[string]http.Handler {
	all := profiles()
	all["GET "+adminapi.ObjectsPath] = adminapi.LimitedHandler(http.HandlerFunc(p.objects))
	maps.Copy(all, adminapi.HandleRemoved(p.reconciler))
	return all
}

// profiles returns the pprof routes. A standalone process serves them to every caller of its admin server.
func profiles() map[string]http.Handler {
	return map[string]http.Handler{
		"/debug/pprof/":        http.HandlerFunc(pprof.Index),
		"/debug/pprof/cmdline": http.HandlerFunc(pprof.Cmdline),
		"/debug/pprof/profile": http.HandlerFunc(pprof.Profile),
		"/debug/pprof/symbol":  http.HandlerFunc(pprof.Symbol),
		"/debug/pprof/trace":   http.HandlerFunc(pprof.Trace),
	}
}
