package installation

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/events"
	"k8s.io/client-go/util/retry"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/event"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/payloadstores"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherpoll"
	"github.com/sidestep-dev/sidestep/kube/watch"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

const (
	// configPoll is how often the cached config-sidestep is checked for changes.
	configPoll = 200 * time.Millisecond
	// openRetry is the delay before retrying to open a backend or store.
	openRetry = 5 * time.Second
	// reportInterval is how often a persistent problem is reported again.
	reportInterval = time.Minute
	// unusedFor is how long a backend must be unused before it is closed. The delay keeps a stale informer cache from making us close a
	// backend that is in use.
	unusedFor = time.Minute
)

const (
	normal  = corev1.EventTypeNormal
	warning = corev1.EventTypeWarning
)

var errStarting = errors.New("config-sidestep has yet to be looked at")

// Servers opens the backends and stores that config-sidestep names. *clusterbackends.Servers implements it.
type Servers interface {
	Open(ctx context.Context, s backends.Spec, logger *slog.Logger) (backend.Backend, error)
	Renew(ctx context.Context, s backends.Spec) error
	Dial() (*nats.Conn, error)
	ClaimStore(c *manifest.ClaimCheck) string
	CompleteClaimStore(ctx context.Context, url, secret string) (string, error)
}

// System applies config-sidestep. It opens the configured backends and payload store, and only then writes the configuration to
// sidestep-state, which all processes follow. It also sweeps payloads and rotates shared keys. It is a manager.Runnable, and its
// other methods are safe for concurrent use.
//
//	config-sidestep --> open the backends and payload store --> sidestep-state --> dispatchers
//	                      |                                       |
//	                      '-- on failure: report it and retry     '--> Reconciler: moves logs to their configured backends
type System struct {
	// Reader reads from a cache. Client talks directly to the API server.
	Reader    client.Reader
	Client    client.Client
	Namespace string
	Servers   Servers
	// Keys holds the keys that sign and verify references to stored payloads.
	Keys        *claimcheck.Keys
	Dispatchers *dispatcherpoll.Dispatchers
	// Deployment names the dispatchers' Deployment. We watch its rollouts to notice an upgrade after a rollback, and then end rollback mode
	// early. If it is "", that mode always lasts an hour.
	Deployment string
	// Roll is used if Dispatchers is nil.
	//
	// Deprecated: use Dispatchers.
	Roll *dispatcherpoll.Dispatchers
	// Events gets reports of unusable configurations.
	Events events.EventRecorder
	Logger *slog.Logger

	pool    *backends.Pool
	stores  *payloadstores.Stores // nil until openStores succeeds
	changed chan event.TypedGenericEvent[*corev1.ConfigMap]
	filled  chan event.TypedGenericEvent[*corev1.Namespace]
	room    atomic.Pointer[claimcheck.Checkroom] // stores.Room(), for use from other goroutines
	stock   sharedStock

	// Now defaults to time.Now.
	Now func() time.Time

	// Only Start uses the fields below.
	handled  string    // version of config-sidestep that was last applied or rejected as invalid
	resumed  time.Time // when resume last tried to open the backends
	unused   map[string]time.Time
	reported struct {
		of string // version of config-sidestep
		at time.Time
	}
	firstProblem time.Time
	sweeping     sync.WaitGroup

	writing sync.Mutex // held while the state is changed

	mu       sync.Mutex // guards the fields below
	started  bool       // the state has been loaded, and its reachable backends are open
	state    *clusterbackends.State
	problem  error
	spent    map[string]Spent // keyed by namespace; replaced, never modified
	diskFull bool             // the built-in store's disk is full
	// namesFlaw says why the payload store cannot be used to detect duplicate runs. It is "" if the store can.
	namesFlaw string
}

// Prepare makes s ready for use, once its fields are set.
func (s *System) Prepare() {
	swap := swapbackend.New(swapbackend.Config{Home: s.homeOf, Copying: channel.KeepPayloads(s.room.Load), Logger: s.Logger})
	s.pool = backends.NewPool(swap, s.Servers.Open, s.Logger)
	s.changed = make(chan event.TypedGenericEvent[*corev1.ConfigMap], 1)
	s.filled = make(chan event.TypedGenericEvent[*corev1.Namespace], 16)
	s.state, s.unused = new(clusterbackends.State), make(map[string]time.Time)
}

// Changed returns a Go channel that fires when all SidestepChannels need to be reconciled again.
func (s *System) Changed() <-chan event.TypedGenericEvent[*corev1.ConfigMap] { return s.changed }

func (s *System) now() time.Time {
	if s.Now != nil {
		return s.Now()
	}
	return time.Now()
}

func (s *System) homeOf(log string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.Homes.OfLog(log)
}

// NeedLeaderElection implements manager.LeaderElectionRunnable.
func (s *System) NeedLeaderElection() bool { return true }

// Start applies changes to config-sidestep and runs the background loops until ctx ends.
func (s *System) Start(ctx context.Context) error {
	s.Dispatchers = cmp.Or(s.Dispatchers, s.Roll)
	defer s.sweeping.Wait()
	s.background(ctx, "keys", s.keepSecrets)
	s.background(ctx, "inventory", s.keepInventory)
	s.background(ctx, "quotas", s.watchQuotas)
	s.background(ctx, "backends", func(ctx context.Context) { s.pool.Watch(ctx, s.poke) })
	if s.Dispatchers != nil {
		s.background(ctx, "early steps", s.letStepsBeginEarly)
		s.background(ctx, "history", s.keepHistory)
	}
	panics.Restart(ctx, s.Logger, "settings", s.followConfig)
	return nil
}

// background starts a loop that Start awaits.
func (s *System) background(ctx context.Context, name string, loop func(context.Context)) {
	s.sweeping.Go(func() { panics.Restart(ctx, s.Logger, name, loop) })
}

func (s *System) followConfig(ctx context.Context) {
	for pause := time.Duration(0); ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		pause = configPoll
		// Treat a panic like any other unusable configuration, so that channels keep the previous settings.
		if err := panics.Contain(s.Logger, func() error { return s.applyConfig(ctx) }); err != nil && ctx.Err() == nil {
			s.report(ctx, err)
			pause = openRetry
		}
		s.begin()
	}
}

// begin lets channel reconciliation start. Call it once sidestep-state is loaded. Before that, a new leader knows no backends, and every
// channel would report its backend missing.
func (s *System) begin() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.started = true
}

// Close closes the backends and the payload stores, after Start has returned.
func (s *System) Close(ctx context.Context) error {
	var err error
	if s.stores != nil {
		err = s.stores.Close()
	}
	return errors.Join(err, s.pool.Swap.Close(ctx))
}

// applyConfig puts the current config-sidestep into effect if it has changed.
func (s *System) applyConfig(ctx context.Context) error {
	if err := s.resume(ctx); err != nil {
		return err
	}
	config, err := s.configMap(ctx, watch.ConfigName)
	if err != nil {
		return err
	}
	if version(config) != s.handled {
		c, err := watch.Config(config)
		if err != nil {
			s.handled = version(config) // do not retry an invalid version
			s.report(ctx, err)
			return nil
		}
		s.mu.Lock()
		was := s.state
		s.mu.Unlock()
		if err := s.accept(ctx, &c); err != nil {
			if !was.Empty() {
				err = errors.Join(err, s.update(ctx, func(state *clusterbackends.State) { state.Wanted = new(backends.HomesOf(&c)) }))
			}
			return err
		}
		s.warnRestartNeeded(was, &c, config)
		s.handled = version(config)
		s.resolved()
	}
	return s.prune(ctx)
}

func version(cm *corev1.ConfigMap) string {
	if cm == nil {
		return "none"
	}
	return string(cm.UID) + "/" + cm.ResourceVersion
}

// resume loads the last applied configuration from sidestep-state, if that has not been done yet. It then opens any of its backends and
// payload stores that are still closed.
func (s *System) resume(ctx context.Context) error {
	s.mu.Lock()
	state := s.state
	s.mu.Unlock()
	if state.Empty() {
		cm, err := s.stateMap(ctx)
		if err != nil {
			return err
		}
		if state, err = clusterbackends.ReadState(cm); err != nil {
			return err
		}
		s.loadInventory(cm)
		s.mu.Lock()
		s.state = state
		s.mu.Unlock()
	}
	if s.now().Sub(s.resumed) < openRetry {
		return nil
	}
	s.resumed = s.now()
	var errs []error
	for _, id := range slices.Sorted(maps.Keys(state.Backends)) {
		// Continue after an error, so that the reachable backends are used.
		errs = append(errs, s.pool.Add(ctx, state.Backends[id], state.Config.ClaimCheck.Threshold))
	}
	if s.stores == nil && len(state.ClaimStores) > 0 {
		errs = append(errs, s.openStores(ctx, state.ClaimStores[0], &state.Config.ClaimCheck))
	}
	if !state.Empty() {
		s.setQuotas(state.Config.Quotas)
	}
	// Only log the error. An unreachable old backend must not block switching to a new one.
	if err := errors.Join(errs...); err != nil {
		s.Logger.Error("what is in effect cannot be opened; trying again", "error", err)
	}
	if !state.Empty() {
		s.begin()
	}
	return nil
}

// accept opens a configuration's backends and stores, and then puts it into effect.
func (s *System) accept(ctx context.Context, c *manifest.Config) error {
	specs := backends.Specs(c)
	for _, id := range slices.Sorted(maps.Keys(specs)) {
		if err := s.pool.Add(ctx, specs[id], c.ClaimCheck.Threshold); err != nil {
			return fmt.Errorf("all channels stay on the backends that they are on, until this one can be used: %w", err)
		}
		if err := s.Servers.Renew(ctx, specs[id]); err != nil {
			return fmt.Errorf("backend %s: %w", id, err)
		}
	}
	if err := s.pool.Fits(c.ClaimCheck.Threshold); err != nil {
		return err
	}
	url := s.Servers.ClaimStore(&c.ClaimCheck)
	if err := s.useStore(ctx, url, &c.ClaimCheck); err != nil {
		return fmt.Errorf("claim-check: payloads go on to the store that they went to before: %w", err)
	}
	s.setQuotas(c.Quotas)
	return s.update(ctx, func(state *clusterbackends.State) {
		state.Config, state.Homes, state.Wanted = *c, backends.HomesOf(c), nil
		if state.Backends == nil {
			state.Backends = make(map[string]backends.Spec)
		}
		maps.Copy(state.Backends, specs)
	})
}

// stateMap fetches the ConfigMap sidestep-state.
func (s *System) stateMap(ctx context.Context) (*corev1.ConfigMap, error) {
	return stateMap(ctx, s.Client, s.Namespace)
}

func stateMap(ctx context.Context, c client.Reader, namespace string) (*corev1.ConfigMap, error) {
	cm := new(corev1.ConfigMap)
	if err := c.Get(ctx, types.NamespacedName{Namespace: namespace, Name: clusterbackends.StateName}, cm); err != nil {
		return nil, fmt.Errorf("read ConfigMap %s, which is installed empty: %w", clusterbackends.StateName, err)
	}
	return cm, nil
}

// update applies the given function to a copy of the state, persists the copy, and then makes it the current state.
func (s *System) update(ctx context.Context, change func(*clusterbackends.State)) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	s.mu.Lock()
	next := s.state.Clone()
	s.mu.Unlock()
	change(next)
	cm, err := s.stateMap(ctx)
	if err != nil {
		return err
	}
	changed, err := next.Write(cm)
	if err != nil {
		return err
	}
	if changed {
		if err := s.Client.Update(ctx, cm); err != nil {
			return fmt.Errorf("write ConfigMap %s: %w", clusterbackends.StateName, err)
		}
	}
	s.mu.Lock()
	s.state = next
	s.mu.Unlock()
	if changed {
		// Writing the ConfigMap may have triggered reconciliations that still saw the old s.state. Requeue all channels.
		s.poke()
	}
	return nil
}

// note edits the ConfigMap sidestep-state with the given function and saves it, retrying on conflicts.
func (s *System) note(ctx context.Context, annotate func(*corev1.ConfigMap)) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	err := retry.RetryOnConflict(retry.DefaultBackoff, func() error {
		cm, err := s.stateMap(ctx)
		if err != nil {
			return err
		}
		annotate(cm)
		return s.Client.Update(ctx, cm)
	})
	if err != nil {
		return fmt.Errorf("write ConfigMap %s: %w", clusterbackends.StateName, err)
	}
	return nil
}

// report publishes a problem as an event on config-sidestep and, through Settings, in the channels' conditions. Repeated failures
// are reported at most once per reportInterval.
func (s *System) report(ctx context.Context, err error) {
	cm, _ := s.configMap(ctx, watch.ConfigName)
	s.mu.Lock()
	known := s.problem != nil && s.reported.of == version(cm) && s.now().Sub(s.reported.at) < reportInterval
	if !known {
		s.problem = err
		s.reported.of, s.reported.at = version(cm), s.now()
	}
	starting := s.storeIsStarting(cm, err)
	s.mu.Unlock()
	if known {
		s.Logger.Debug("config-sidestep can still not be put into effect", "error", err)
		return
	}
	defer s.poke()
	if starting {
		s.Logger.Info("waiting for the store to start", "reason", err)
		if cm != nil {
			s.Events.Eventf(cm, nil, normal, "StoreStarting", "Configure", "Waiting for the store to start")
		}
		return
	}
	s.Logger.Error("config-sidestep cannot be put into effect; going on with the last one that could", "error", err)
	if cm != nil {
		s.Events.Eventf(cm, nil, warning, "ConfigRefused", "Configure",
			"It cannot be put into effect, the last one that could be is: %v", err)
	}
}

// warnRestartNeeded reports changed settings that take effect only when the dispatchers restart.
func (s *System) warnRestartNeeded(was *clusterbackends.State, is *manifest.Config, cm *corev1.ConfigMap) {
	if was.Empty() || cm == nil {
		return
	}
	if keys := is.NeedRestart(&was.Config); len(keys) > 0 {
		what := strings.Join(keys, ", ")
		s.Logger.Warn("dispatchers apply what was changed when they are restarted", "changed", what)
		s.Events.Eventf(cm, nil, warning, "RestartNeeded", "Configure",
			"Dispatchers apply a changed %s when they are restarted: kubectl -n %s rollout restart deployment/sidestep-dispatcher", what, s.Namespace)
	}
}

// resolved clears the reported configuration problem.
func (s *System) resolved() {
	s.mu.Lock()
	was := s.problem
	s.problem = nil
	s.mu.Unlock()
	s.Logger.Info("config-sidestep is in effect")
	if was != nil {
		s.poke()
	}
}

// poke requeues all channels.
func (s *System) poke() {
	select {
	case s.changed <- event.TypedGenericEvent[*corev1.ConfigMap]{Object: new(corev1.ConfigMap)}:
	default:
	}
}

// prune closes the backends that hold no log and are no longer configured.
func (s *System) prune(ctx context.Context) error {
	s.mu.Lock()
	state := s.state
	s.mu.Unlock()
	if len(state.Backends) <= len(state.Homes.IDs()) {
		clear(s.unused)
		return nil
	}
	var all v1alpha1.SidestepChannelList
	if err := s.Reader.List(ctx, &all, client.UnsafeDisableDeepCopy); err != nil {
		return fmt.Errorf("list channels: %w", err)
	}
	used := make(map[string]bool)
	for _, id := range state.Homes.IDs() {
		used[id] = true
	}
	for i := range all.Items {
		if p := all.Items[i].Status.Place; p != nil {
			for _, id := range channellog.PlaceOf(p, false).All() {
				used[id] = true
			}
		}
	}
	for _, e := range s.stock.Get().Unowned {
		for _, id := range channellog.PlaceOf(&e.Place, false).All() {
			used[id] = true
		}
	}
	now := s.now()
	for id := range state.Backends {
		if since, known := s.unused[id]; used[id] {
			delete(s.unused, id)
		} else if !known {
			s.unused[id] = now
		} else if now.Sub(since) >= unusedFor {
			continue
		}
		used[id] = true
	}
	s.pool.Keep(ctx, func(id string) bool { return used[id] })
	gone := func(id string) bool { return !used[id] && s.pool.Swap.Member(id) == nil }
	if !slices.ContainsFunc(slices.Collect(maps.Keys(state.Backends)), gone) {
		return nil
	}
	return s.update(ctx, func(state *clusterbackends.State) {
		maps.DeleteFunc(state.Backends, func(id string, _ backends.Spec) bool { return gone(id) })
	})
}
