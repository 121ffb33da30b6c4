package installation

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/payloadstores"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
	"github.com/sidestep-dev/sidestep/with/s3"
)

// ledgerTimeout limits how long an update to the list of payload stores may take.
const ledgerTimeout = 10 * time.Second

// ledger gives access to the list of payload stores in sidestep-state.
type ledger struct{ s *System }

// Stores implements payloadstores.Ledger.
func (l ledger) Stores() []string {
	l.s.mu.Lock()
	defer l.s.mu.Unlock()
	return slices.Clone(l.s.state.ClaimStores)
}

// SetStores implements payloadstores.Ledger.
func (l ledger) SetStores(urls []string) error {
	ctx, cancel := context.WithTimeout(context.Background(), ledgerTimeout)
	defer cancel()
	return l.s.update(ctx, func(state *clusterbackends.State) {
		state.ClaimStores = urls
		maps.DeleteFunc(state.ClaimSecrets, func(url, _ string) bool { return !slices.Contains(urls, url) })
	})
}

// useStore directs new payloads to the store at url.
func (s *System) useStore(ctx context.Context, url string, c *manifest.ClaimCheck) error {
	if err := s.setSecret(ctx, url, c.Secret); err != nil {
		return err
	}
	if s.stores == nil {
		return s.openStores(ctx, url, c)
	}
	return s.stores.Use(ctx, url)
}

// setSecret records which Secret holds a payload store's credentials.
func (s *System) setSecret(ctx context.Context, url, secret string) error {
	if _, err := s.Servers.CompleteClaimStore(ctx, url, secret); err != nil {
		return err
	}
	s.mu.Lock()
	same := s.state.ClaimSecrets[url] == secret
	s.mu.Unlock()
	if same {
		return nil
	}
	return s.update(ctx, func(state *clusterbackends.State) {
		if state.ClaimSecrets == nil {
			state.ClaimSecrets = make(map[string]string)
		}
		state.ClaimSecrets[url] = secret
	})
}

// openStores opens the payload stores and starts their sweeper.
func (s *System) openStores(ctx context.Context, url string, c *manifest.ClaimCheck) error {
	stores, err := payloadstores.Open(ctx, url, payloadstores.Config{
		Ledger: ledger{s}, Keys: s.Keys, TTL: c.TTL, Dial: s.Servers.Dial, Logger: s.Logger, Sync: true, Buckets: s3.Open,
		NamesFlawed: s.namesFlawed,
		Complete: func(ctx context.Context, url string) (string, error) {
			s.mu.Lock()
			secret := s.state.ClaimSecrets[url]
			s.mu.Unlock()
			return s.Servers.CompleteClaimStore(ctx, url, secret)
		},
		Unused: func(ctx context.Context, id string) (bool, error) {
			storing, err := s.Dispatchers.Storing(ctx, id)
			return !storing, err
		},
	})
	if err != nil {
		return err
	}
	s.stores = stores
	s.room.Store(stores.Room())
	s.background(ctx, "payload quotas", func(ctx context.Context) { stores.Room().Watch(ctx, s.oneNamespace) })
	s.background(ctx, "sweeper", func(ctx context.Context) { stores.Run(ctx, s.oldest) })
	return nil
}

// oldest returns when the oldest unacked record in a namespace was stored. It reads the channels from the API server. A cached status might
// not show that a log has moved to a new backend, and we would miss the records there.
func (s *System) oldest(ctx context.Context, namespace string) (time.Time, error) {
	var all v1alpha1.SidestepChannelList
	if err := s.Client.List(ctx, &all, client.InNamespace(namespace)); err != nil {
		return time.Time{}, fmt.Errorf("list channels of namespace %s: %w", namespace, err)
	}
	oldest, err := s.oldestUnowned(ctx, namespace, all.Items)
	if err != nil {
		return time.Time{}, err
	}
	for i := range all.Items {
		c := &all.Items[i]
		if c.Status.Place == nil {
			continue // the channel has no log
		}
		for _, id := range channellog.PlaceOf(c.Status.Place, false).All() {
			at, err := s.oldestOn(ctx, c, id)
			if err != nil {
				return time.Time{}, err
			}
			if moved, err := time.Parse(time.RFC3339Nano, c.Annotations[channellog.OldestAnnotation]); err == nil && !at.IsZero() && moved.Before(at) {
				at = moved
			}
			oldest = sidelog.Older(oldest, at)
		}
	}
	return oldest, nil
}

// oldestOn returns when a channel's oldest record on the given backend was stored. Dead letters count too.
func (s *System) oldestOn(ctx context.Context, c *v1alpha1.SidestepChannel, id string) (time.Time, error) {
	left, err := channellog.BacklogOn(ctx, s.pool.Swap, id, channellog.GroupsOf(c))
	return left.Oldest(), err
}

// namesFlawed records a problem with deduplicating runs, and requeues all channels. The argument says why the payload store cannot reserve
// unique run names. "" clears the problem.
func (s *System) namesFlawed(flaw string) {
	s.mu.Lock()
	s.namesFlaw = flaw
	s.mu.Unlock()
	s.poke()
}
