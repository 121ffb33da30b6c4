package serve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/payloadstores"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/telemetry"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
	"github.com/sidestep-dev/sidestep/with/s3"
)

const (
	// statePoll is how often the cached sidestep-state is checked for changes.
	statePoll = 200 * time.Millisecond
	// openRetry is the delay between attempts to open a backend or payload store. The longer formerRetry is for old payload stores, which
	// get no new payloads.
	openRetry   = 5 * time.Second
	formerRetry = time.Minute
)

// Servers opens the backends and stores that config-sidestep names. *clusterbackends.Servers implements it.
type Servers interface {
	Open(ctx context.Context, s backends.Spec, logger *slog.Logger) (backend.Backend, error)
	Renew(ctx context.Context, s backends.Spec) error
	Dial() (*nats.Conn, error)
	CompleteClaimStore(ctx context.Context, url, secret string) (string, error)
}

// resources keeps open the backends and payload stores that the controller lists in sidestep-state. It implements
// dispatcherstatus.Resources.
type resources struct {
	reader    client.Reader
	namespace string
	servers   Servers
	pool      *backends.Pool
	stores    *payloadstores.Stores
	logger    *slog.Logger

	mu      sync.Mutex // guards the fields below
	state   *clusterbackends.State
	version string            // version of the ConfigMap that state was read from
	failed  map[string]string // errors of unusable backends, keyed by ID
}

var _ dispatcherstatus.Resources = (*resources)(nil)

func newResources(reader client.Reader, namespace string, servers Servers, logger *slog.Logger) *resources {
	s := &resources{
		reader: reader, namespace: namespace, servers: servers, logger: logger,
		state: new(clusterbackends.State), failed: make(map[string]string),
	}
	swap := swapbackend.New(swapbackend.Config{
		Home: func(log string) string { return s.now().Homes.OfLog(log) }, Logger: logger,
		// s.stores is still nil here. That is safe: the callback runs only when a log is read, and s.stores is set before then.
		Copying: channel.KeepPayloads(func() *claimcheck.Checkroom { return s.stores.Room() }),
	})
	s.pool = backends.NewPool(swap, servers.Open, logger)
	return s
}

// now returns the state in effect.
func (s *resources) now() *clusterbackends.State {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state
}

// read returns the state that the controller has written, and the version of the object.
func (s *resources) read(ctx context.Context) (*clusterbackends.State, string, error) {
	cm := new(corev1.ConfigMap)
	err := s.reader.Get(ctx, types.NamespacedName{Namespace: s.namespace, Name: clusterbackends.StateName}, cm)
	if client.IgnoreNotFound(err) != nil {
		return nil, "", fmt.Errorf("read ConfigMap %s: %w", clusterbackends.StateName, err)
	}
	if apierrors.IsNotFound(err) {
		cm = new(corev1.ConfigMap)
	}
	state, err := clusterbackends.ReadState(cm)
	return state, string(cm.UID) + cm.ResourceVersion, err
}

// open blocks until the controller has written sidestep-state and the default backend is open. It does not wait for a payload store whose
// server is down. Nor does it wait for other backends, because one namespace's broker must not block the other namespaces.
func (s *resources) open(ctx context.Context, keys *claimcheck.Keys, observer claimcheck.Observer) error {
	for told := ""; ; {
		err := s.tryOpen(ctx, keys, observer)
		if err == nil {
			return nil
		}
		if err.Error() != told {
			told = err.Error()
			s.logger.Warn("not ready yet; trying again", "error", err)
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return err
		}
	}
}

var errNoState = errors.New("nothing is in effect: the controller has yet to look at config-sidestep, or it cannot be used")

func (s *resources) tryOpen(ctx context.Context, keys *claimcheck.Keys, observer claimcheck.Observer) error {
	state, version, err := s.read(ctx)
	if err != nil {
		return err
	}
	if state.Empty() || len(state.ClaimStores) == 0 {
		return errNoState
	}
	s.use(ctx, state, version)
	if home := state.Homes.Default; s.pool.Swap.Member(home) == nil {
		return fmt.Errorf("backend %s: %s", home, s.Backends()[home])
	}
	if s.stores != nil {
		return nil
	}
	s.stores, err = payloadstores.Open(ctx, state.ClaimStores[0], payloadstores.Config{
		Ledger: ledger{s}, Keys: keys, TTL: state.Config.ClaimCheck.TTL, Observer: observer, Dial: s.servers.Dial, Logger: s.logger, Sync: true, Buckets: s3.Open,
		MayBeAway: true,
		Complete: func(ctx context.Context, url string) (string, error) {
			return s.servers.CompleteClaimStore(ctx, url, s.now().ClaimSecrets[url])
		},
	})
	return err
}

// run applies changes to sidestep-state until ctx ends. It invokes the callback when the usable backends may have changed.
func (s *resources) run(ctx context.Context, changed func()) {
	s.note("payload store", s.stores.Follow(ctx)) // record a failure now, so that the loop below retries after openRetry
	for tried := time.Now(); ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(statePoll):
		}
		state, version, err := s.read(ctx)
		if err != nil {
			s.note(clusterbackends.StateName, err)
			continue
		}
		s.mu.Lock()
		same, pause := version == s.version, formerRetry
		if len(s.failed) > 0 {
			pause = openRetry
		}
		s.mu.Unlock()
		if state.Empty() || same && time.Since(tried) < pause {
			continue
		}
		s.use(ctx, state, version)
		s.note("payload store", s.stores.Follow(ctx))
		s.note(clusterbackends.StateName, nil)
		tried = time.Now()
		if !same || pause == openRetry {
			changed()
		}
	}
}

// use puts the given state into effect, and opens as many of the state's backends as it can.
func (s *resources) use(ctx context.Context, state *clusterbackends.State, version string) {
	s.mu.Lock()
	s.state, s.version = state, version
	s.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(state.Backends)) {
		spec := state.Backends[id]
		err := s.pool.Add(ctx, spec, state.Config.ClaimCheck.Threshold)
		if err == nil {
			err = s.servers.Renew(ctx, spec)
		}
		s.note(id, err)
	}
	s.pool.Keep(ctx, func(id string) bool { _, used := state.Backends[id]; return used })
}

// note records and logs the error of a backend or store. A nil error clears it.
func (s *resources) note(id string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case err == nil:
		delete(s.failed, id)
	case s.failed[id] != err.Error():
		s.failed[id] = err.Error()
		s.logger.Error("what the state names cannot be used; trying again", "what", id, "error", err)
	}
}

// Backends implements dispatcherstatus.Resources.
func (s *resources) Backends() map[string]string {
	s.mu.Lock()
	all := make(map[string]string, len(s.state.Backends))
	for id := range s.state.Backends {
		all[id] = s.failed[id]
	}
	s.mu.Unlock() // unlock before Swap.Member, which could deadlock: Swap takes s.mu while holding its own lock
	for id, why := range all {
		if why == "" && s.pool.Swap.Member(id) == nil {
			all[id] = "it is being opened"
		}
	}
	return all
}

// Storing implements dispatcherstatus.Resources.
func (s *resources) Storing() []string { return s.stores.Room().Storing() }

// Place implements dispatcherstatus.Resources.
func (s *resources) Place(log string) (dispatcherstatus.Place, bool) {
	p := s.pool.Swap.Place(log)
	return dispatcherstatus.Place{Home: p.Home, Next: p.Next, Former: p.Former}, s.pool.Swap.Joined(log)
}

// gauges registers the metrics that are read at each scrape.
func (s *resources) gauges(reg prometheus.Registerer) {
	moving := func() int {
		state := s.now()
		return s.pool.Swap.MovingTo(cmp.Or(state.Wanted, &state.Homes).OfLog)
	}
	telemetry.Backends(reg, moving, func() bool {
		away := s.pool.AnyAway()
		s.mu.Lock()
		defer s.mu.Unlock()
		return away || len(s.failed) > 0
	})
	telemetry.Expiry(reg, s.pool.Swap.Expiring, s.pool.Swap.Expired, s.pool.Swap.Growing)
}

// payloads returns the object through which the engine stores and reads large payloads. at() supplies the base URL of payload links.
func (s *resources) payloads(at func() string, spool string) (*channel.Claims, error) {
	return channel.NewClaims(channel.ClaimsConfig{Room: s.stores.Room(), LinkAt: at, SpoolDir: spool})
}

// close closes the stores and backends. Their users must have ended.
func (s *resources) close(ctx context.Context) error {
	var err error
	if s.stores != nil {
		err = s.stores.Close()
	}
	return errors.Join(err, s.pool.Swap.Close(ctx))
}

// ledger gives read-only access to the list of payload stores that the controller writes to sidestep-state.
type ledger struct{ s *resources }

// Stores implements payloadstores.Ledger.
func (l ledger) Stores() []string { return slices.Clone(l.s.now().ClaimStores) }

var errNotOurs = errors.New("the controller alone decides where payloads are")

// SetStores implements payloadstores.Ledger.
func (l ledger) SetStores([]string) error { return errNotOurs }
