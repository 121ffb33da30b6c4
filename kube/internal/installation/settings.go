package installation

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"knative.dev/eventing/pkg/apis/feature"
	"knative.dev/eventing/pkg/eventingtls"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/signing"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
	"github.com/sidestep-dev/sidestep/kube/watch"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// ServerTLS is the Secret with the certificate of the dispatchers.
const ServerTLS = "sidestep-dispatcher-server-tls"

// Settings holds the last valid configuration from the ConfigMaps, and any problem with a newer one.
type Settings struct {
	// Starting is true until the configuration in effect has been loaded.
	Starting bool
	// State is the configuration in effect.
	State *clusterbackends.State
	// Problem is the reason why the latest config-sidestep is not in effect, or nil.
	Problem  error
	Features feature.Flags
	// Away holds the errors of the backends that have been unavailable for a while, keyed by backend ID.
	Away map[string]error
	// Spent holds the exhausted quotas, keyed by namespace.
	Spent map[string]Spent

	DropNotice func(context.Context) (channel.DropNotice, error) // may be nil
	Room       *claimcheck.Checkroom                             // nil until the payload stores are open
	DiskFull   bool
	NamesFlaw  string
	Stock      *sharedStock
}

// Settings returns the settings in effect. A config-sidestep that is invalid, or names an
// unreachable server, leaves the previous settings in force.
func (s *System) Settings(ctx context.Context) (Settings, error) {
	features, err := s.configMap(ctx, watch.FeaturesName)
	if err != nil {
		return Settings{}, err
	}
	var data map[string]string
	if features != nil {
		data = features.Data
	}
	flags, err := feature.NewFlagsConfigFromMap(data)
	if err != nil {
		return Settings{}, fmt.Errorf("read %s: %w", watch.FeaturesName, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return Settings{
		Starting: !s.started, State: s.state, Problem: s.problem, Features: flags, Away: s.downBackends(), Spent: s.spent, DropNotice: s.dropNotice,
		Room:      s.room.Load(),
		NamesFlaw: s.namesFlaw, Stock: &s.stock, DiskFull: s.diskFull,
	}, nil
}

// configMap returns a ConfigMap of the system's namespace, or nil if there is none.
func (s *System) configMap(ctx context.Context, name string) (*corev1.ConfigMap, error) {
	cm := new(corev1.ConfigMap)
	err := s.Reader.Get(ctx, types.NamespacedName{Namespace: s.Namespace, Name: name}, cm)
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	return cm, nil
}

// CACerts returns the certificates that a client of the dispatchers has to trust, or nil if the
// common trust bundle is enough.
func (s *System) CACerts(ctx context.Context) (*string, error) {
	secret := new(corev1.Secret)
	if err := s.Reader.Get(ctx, types.NamespacedName{Namespace: s.Namespace, Name: ServerTLS}, secret); err != nil {
		return nil, fmt.Errorf("certificate of the dispatchers: %w; with transport-encryption on, the Secret %s is needed", err, ServerTLS)
	}
	ca, ok := secret.Data[eventingtls.SecretCACert]
	if !ok {
		return nil, nil
	}
	text := string(ca)
	return &text, nil
}

// Backend returns a single backend that combines all configured ones, or an error if there are none yet.
func (s *System) Backend(context.Context) (*swapbackend.Backend, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case !s.state.Empty():
		return s.pool.Swap, nil
	case s.problem != nil:
		// Do not fall back to a default backend, or events could be stored where nobody reads them.
		return nil, s.problem
	}
	return nil, errStarting
}

// DispatcherLimits returns the configured minimum and maximum number of dispatchers.
func (s *System) DispatcherLimits() manifest.Dispatchers {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.Config.Dispatchers
}

// downBackends returns the error of each unavailable backend, keyed by ID. The caller must hold s.mu.
func (s *System) downBackends() map[string]error {
	var all map[string]error
	for id := range s.state.Backends {
		if err := s.pool.Away(id); err != nil {
			if all == nil {
				all = make(map[string]error)
			}
			all[id] = err
		}
	}
	return all
}

// dropNotice returns a DropNotice, which tells senders that wait for an answer that their events were dropped. Set its Backend before use.
// It does nothing if the payload stores are not open yet.
func (s *System) dropNotice(ctx context.Context) (n channel.DropNotice, _ error) {
	room := s.room.Load()
	if room == nil {
		return n, nil
	}
	keys, err := s.signingKeys(ctx)
	if err != nil {
		return n, err
	}
	n.Signer = new(flow.Signer)
	if err := signing.Use(keys, s.Keys, n.Signer); err != nil {
		return n, err
	}
	n.Claims, err = channel.NewClaims(channel.ClaimsConfig{Room: room})
	return n, err
}
