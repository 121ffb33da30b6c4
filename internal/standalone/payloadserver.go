package standalone

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/nats-io/nats.go"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/payloadstores"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// By default, a nats:// payload store is created at first use on the NATS server that has the logs. (Its url parameter can name another
// server.) If the logs later move, the payloads do not. So the state remembers which server has them.

// dial makes one more connection to the JetStream server for payloads.
func (b *brokers) dial(ctx context.Context, name string) (*nats.Conn, error) {
	var ids []string
	if id := b.pinned.Load(); id != nil {
		b.opening.Lock()
		err := b.pool.Add(ctx, b.spec(*id), b.active.Load().ClaimCheck.Threshold) // Open it now, in case it was down at startup.
		b.opening.Unlock()
		if err != nil {
			return nil, err
		}
		ids = append(ids, *id)
	}
	for _, kind := range []string{b.active.Load().Backend, manifest.BackendNATS, manifest.BackendEmbedded} {
		ids = append(ids, backends.SpecOf(b.active.Load(), kind).ID())
	}
	for _, id := range ids {
		if c, ok, err := b.pool.Dial(id, name); ok {
			b.pinned.Store(&id)
			return c, err
		}
	}
	return nil, fmt.Errorf("%w: a nats:// store needs the parameter url, as the backend is no JetStream", payloadstores.ErrURL)
}

// notePayloadServer records in the state which server has the payloads, since they do not move along with the logs. Call it whenever a log
// changes backends, before saving the state. The caller holds the reconciler's lock.
func (b *brokers) notePayloadServer(from, to swapbackend.Place) {
	switch id := b.pinned.Load(); {
	case id == nil || from.Home != *id || from.Moving():
	case !to.Moving(): // The log did not really move: its server only has a new address, so use that address.
		b.pinned.Store(&to.Home)
		if spec := b.spec(to.Home); b.state.PayloadServer != nil {
			b.state.PayloadServer = &spec
		}
	case b.state.PayloadServer == nil:
		spec := b.spec(*id)
		b.state.PayloadServer = &spec
		b.logger.Warn("payloads stay on the backend that logs are leaving: keep it running, and name another claim-check.store before you add a process", "backend", *id)
	}
}

// payloadsOf returns the key of the marker that says "this payload store is on another backend". The other markers (see sharedmove.go) use
// a namespace as their key. This key contains spaces, so it cannot clash with them.
func payloadsOf(url string) string {
	id, _ := payloadstores.ID(url) // NeedsNATS has parsed the URL
	return "payloads of " + id
}

// markPayloadsElsewhere tells other processes that the payloads did not move along with the logs. It creates one marker per payload store
// on the logs' new backend. The marker does not say where the payloads are, because that address may contain a password.
func (b *brokers) markPayloadsElsewhere(ctx context.Context, to string, stores []string, t *tombstones) (err error) {
	if id := b.pinned.Load(); id == nil || *id == to || !b.isShared(to) || !b.isShared(*id) {
		return nil
	}
	for _, url := range stores {
		if err == nil && payloadstores.NeedsNATS(url) && !t.has(to, payloadsOf(url)) {
			err = b.leaveTombstone(ctx, to, payloadsOf(url))
		}
	}
	return err
}

// checkPayloadServer keeps a process with a new data folder from creating an empty payload bucket on the wrong NATS server. It returns an
// error if the logs have moved to the configured server, but the payloads are still on the old one.
func (b *brokers) checkPayloadServer(ctx context.Context, url string) error {
	id := backends.SpecOf(b.active.Load(), manifest.BackendNATS).ID()
	if !payloadstores.NeedsNATS(url) || len(b.state.ClaimStores) > 0 || b.swap.Member(id) == nil {
		return nil
	}
	elsewhere, err := b.hasLeft(ctx, payloadsOf(url), id)
	if elsewhere {
		return errors.New("claim-check.store is still on the server that the logs have left: start with the former backend and then edit it, " +
			"or name another store in all processes")
	}
	return err
}

// openPayloadServer opens the recorded payload server at startup, and tolerates an outage. It forgets the server if no payload
// store uses it any more.
func (b *brokers) openPayloadServer(ctx context.Context, c *manifest.Config) error {
	spec := b.state.PayloadServer
	if spec == nil || !slices.ContainsFunc(b.state.ClaimStores, payloadstores.NeedsNATS) {
		b.state.PayloadServer = nil
		return nil
	}
	if err := b.pool.Add(ctx, *spec, c.ClaimCheck.Threshold); err != nil && !errors.Is(err, backend.ErrUnavailable) {
		return fmt.Errorf("payloads are still on an earlier backend: %w", err)
	}
	id := spec.ID()
	b.specs.LoadOrStore(id, *spec)
	b.pinned.Store(&id)
	return nil
}
