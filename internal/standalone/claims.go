package standalone

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/nats-io/nats.go"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/payloadstores"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/signing"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/telemetry"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// claimFolder is the default folder for payloads, under --data.
const claimFolder = "claims"

// claimLedger keeps the list of payload stores in the state file.
type claimLedger struct {
	state *state
	lock  sync.Locker // guards state
	// stores is a lock-free copy of state.ClaimStores. Without it, a reload would wait for the lock while channels are being deleted.
	stores atomic.Pointer[[]string]
}

func newClaimLedger(s *state, lock sync.Locker) *claimLedger {
	l, stores := &claimLedger{state: s, lock: lock}, s.ClaimStores
	l.stores.Store(&stores)
	return l
}

// Stores implements payloadstores.Ledger.
func (l *claimLedger) Stores() []string { return slices.Clone(*l.stores.Load()) }

// SetStores implements payloadstores.Ledger.
func (l *claimLedger) SetStores(urls []string) error {
	l.lock.Lock()
	defer l.lock.Unlock()
	l.state.ClaimStores = urls
	l.stores.Store(&urls)
	return l.state.save()
}

// openClaims opens the stores for large event payloads, and returns the settings with which the engine uses them.
func (p *process) openClaims(ctx context.Context, undo *closers) (*channel.Claims, error) {
	c := p.set.Config.ClaimCheck
	keys, err := p.state.keys()
	if err != nil {
		return nil, fmt.Errorf("read state %s: %w", p.state.path, err)
	}
	if err := signing.Use(keys, &p.claimKeys, nil); err != nil {
		return nil, err
	}
	here, err := p.ownClaims()
	if err != nil {
		return nil, err
	}
	var natsDir string
	if p.brokers.active.Load().Backend == manifest.BackendEmbedded && p.state.PayloadServer == nil {
		natsDir = p.Data
	}
	url := p.claimURL(c.Store)
	if err := p.brokers.checkPayloadServer(ctx, url); err != nil {
		return nil, err
	}
	config := payloadstores.Config{
		Ledger: newClaimLedger(p.state, &p.reconciler.mu), Keys: &p.claimKeys, TTL: c.TTL, Observer: telemetry.NewClaims(p.replica.Registry),
		Dial: func() (*nats.Conn, error) { return p.brokers.dial(ctx, "sidestep claims") }, Logger: p.Logger, Sync: syncsPayloads(&p.set.Config),
		Buckets: p.Clients.Buckets, MayBeAway: true, MayLackLedger: onExternalBackend(&p.set.Config), NATSDir: natsDir,
		Complete: func(_ context.Context, url string) (string, error) {
			if url == p.state.OwnClaims {
				return here, nil
			}
			return url, nil
		},
	}
	p.claims, err = payloadstores.Open(ctx, url, config)
	// The configuration may name a new store that is down. Start with the previous store, as we would keep it after a live reload. The new
	// one is retried in p.follow.
	if known := p.state.ClaimStores; err != nil && !errors.Is(err, payloadstores.ErrURL) && p.files != nil && len(known) > 0 && known[0] != url {
		p.pending = p.set
		p.claims, err = payloadstores.Open(ctx, known[0], config)
	}
	if err != nil {
		return nil, fmt.Errorf("claim-check: %w", err)
	}
	undo.add(p.claims.Close)
	return channel.NewClaims(channel.ClaimsConfig{Room: p.claims.Room(), LinkBase: p.base(), SpoolDir: p.Data})
}

// syncsPayloads reports whether to fsync payload files. If the broker's records survive a power loss, their payloads must too.
func syncsPayloads(c *manifest.Config) bool {
	return c.NATS.SyncAlways || onExternalBackend(c)
}

// onExternalBackend reports whether any log is outside the data folder.
func onExternalBackend(c *manifest.Config) bool {
	return slices.ContainsFunc(c.Backends(), func(kind string) bool { return kind != manifest.BackendEmbedded })
}

// claimURL returns the configured URL of the payload store, or the default store's URL if none is configured.
func (p *process) claimURL(configured string) string { return cmp.Or(configured, p.state.OwnClaims) }

// ownClaims returns the current URL of the default payload store. On first use it also records the URL in the state.
func (p *process) ownClaims() (string, error) {
	dir, err := filepath.Abs(filepath.Join(p.Data, claimFolder))
	if err != nil {
		return "", fmt.Errorf("find the folder for payloads: %w", err)
	}
	here := payloadstores.FolderURL(dir)
	p.reconciler.mu.Lock()
	defer p.reconciler.mu.Unlock()
	p.state.OwnClaims = cmp.Or(p.state.OwnClaims, here) // No save here: applying the first table saves the state.
	return here, nil
}
