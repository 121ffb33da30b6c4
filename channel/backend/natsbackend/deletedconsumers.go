package natsbackend

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Someone may delete one of our consumers, for example with "nats consumer rm". The server would still confirm publishes, but drop the
// records that no consumer wants. So Publish must fail while a consumer is missing. To tell such a loss from an intended deletion,
// DeleteGroup leaves a note in the catalog:
//
//	the server announces a deletion            Publish checks that the consumer exists before it sends
//	a consumer is missing, and has a note      its group was deleted: subscriptions and Lag return ErrNotFound
//	a consumer is missing, and has no note     it was lost: calls return ErrLost until EnsureLog recreates it
//
// An embedded server needs none of this, because no outside client can connect to it and delete a consumer.

// deletions is the subject on which the broker announces deleted consumers.
const deletions = "$JS.EVENT.ADVISORY.CONSUMER.DELETED.*.*"

// knownConsumers maps the consumers that this process has seen to their groups, which their hashed names do not reveal.
type knownConsumers struct {
	anyDoubt atomic.Bool // whether doubted is non-empty; lets Publish skip the lock
	// strangers counts the server's "consumer deleted" notices that we ignored because we did not know the consumer. The count lets
	// sawConsumer detect that a consumer may have been deleted while we were first looking it up. Writes require mu.
	strangers atomic.Uint64

	mu      sync.Mutex
	all     map[string]*knownConsumer
	doubted map[string]*knownConsumer
}

type knownConsumer struct {
	name, group string
	log         entry
	doubts      int  // counts suspected deletions, so that trust() notices a new suspicion during a check
	lost        bool // the loss has already been logged
}

// sawConsumer starts tracking a consumer that a query has just found.
//
// We ignore deletion notices for untracked consumers, so we could have missed one during the query. b.consumers.strangers counts the
// ignored notices: pass its value from before the query. If the count has grown, sawConsumer flags the consumer as possibly deleted.
func (b *Backend) sawConsumer(e *entry, name, group string, strangers uint64) {
	if b.config.Server != nil {
		return
	}
	k := &b.consumers
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.all == nil {
		k.all, k.doubted = make(map[string]*knownConsumer), make(map[string]*knownConsumer)
	}
	if k.all[name] != nil {
		return
	}
	k.all[name] = &knownConsumer{name: name, group: group, log: *e}
	if k.strangers.Load() != strangers {
		k.doubted[name] = k.all[name]
		k.anyDoubt.Store(true)
	}
}

func (k *knownConsumers) knows(name string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.all[name] != nil
}

// doubt flags a consumer as possibly deleted, so that the next Publish checks whether it exists. Pass lost=true if the deletion is certain.
// doubt returns true the first time that a consumer is reported as lost, so that the caller logs the loss only once.
func (k *knownConsumers) doubt(name string, lost bool) (news bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	c := k.all[name]
	if c == nil {
		k.strangers.Add(1)
		return false
	}
	news, c.lost = lost && !c.lost, lost || c.lost
	c.doubts++
	k.doubted[name] = c
	k.anyDoubt.Store(true)
	return news
}

// trust clears a consumer's "possibly deleted" flag. Call it after the server has confirmed that the consumer exists. If the consumer was
// flagged again while we waited for that answer, the flag stays.
func (k *knownConsumers) trust(found *knownConsumer) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if c := k.doubted[found.name]; c != nil && c.doubts == found.doubts {
		c.lost = false
		delete(k.doubted, c.name)
		k.anyDoubt.Store(len(k.doubted) > 0)
	}
}

func (k *knownConsumers) forget(name string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.all, name)
	delete(k.doubted, name)
	k.anyDoubt.Store(len(k.doubted) > 0)
}

// inDoubt returns copies of the possibly deleted consumers for which selected returns true.
func (k *knownConsumers) inDoubt(selected func(*knownConsumer) bool) (copies []knownConsumer) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, c := range k.doubted {
		if selected(c) {
			copies = append(copies, *c)
		}
	}
	return copies
}

// watchDeletions subscribes to the server's notices of deleted consumers. If that is not permitted, a deletion goes unnoticed
// until a subscription or a call to Lag uses the consumer.
func (b *Backend) watchDeletions() error {
	if b.config.Server != nil {
		return nil
	}
	_, err := b.nc.Subscribe(deletions, func(m *nats.Msg) {
		rest, name := cutLast(m.Subject)
		if name != anchorConsumer {
			b.consumers.doubt(name, false)
			return
		}
		_, stream := cutLast(rest)
		for i := range b.shards {
			if stream == (names{prefix: b.config.Prefix}).shardStream(i) { // avoid b.names, which connect may still be writing
				b.shards[i].anchorable.Store(0)
			}
		}
	})
	return err
}

// checkConsumers returns ErrLost if someone deleted one of the log's consumers directly in NATS. A side log is different: its consumer is
// created on demand anyway, so checkConsumers just creates it again.
func (b *Backend) checkConsumers(ctx context.Context, log backend.Incarnation) error {
	if !b.consumers.anyDoubt.Load() {
		return nil
	}
	for _, c := range b.consumers.inDoubt(func(c *knownConsumer) bool { return c.log.Incarnation == log }) {
		err := b.resolveDoubt(ctx, &c)
		if _, own, _, _ := backend.ParseSideLog(c.log.Name); errors.Is(err, backend.ErrLost) && own == c.group && !backend.IsPartition(c.log.Name) {
			err = b.ensureGroupOf(ctx, c.log, own)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// resolveDoubt asks the server whether a consumer still exists, and returns ErrLost if it has vanished. A consumer that was deleted on
// purpose, with its group or log, is not an error.
func (b *Backend) resolveDoubt(ctx context.Context, c *knownConsumer) error {
	_, err := b.groupInfo(ctx, &c.log, c.name, c.group)
	if errors.Is(err, backend.ErrNotFound) && !errors.Is(err, backend.ErrLost) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := b.awaitBegin(ctx, c.log.shard, c.name); err != nil { // wait until the consumer has started: another process may be recreating it
		return adminError("wait for consumer", err)
	}
	b.consumers.trust(c)
	return nil
}

// groupInfo is like consumerInfo, but returns ErrLost if the consumer is missing although its group and log were not deleted.
func (b *Backend) groupInfo(ctx context.Context, e *entry, name, group string) (*jetstream.ConsumerInfo, error) {
	known := b.consumers.knows(name) // read before the query, so that a consumer that is just being created is not logged as lost
	strangers := b.consumers.strangers.Load()
	info, err := b.consumerInfo(ctx, e.shard, name)
	if err == nil {
		b.sawConsumer(e, name, group, strangers)
	}
	if !errors.Is(err, backend.ErrNotFound) || b.config.Server != nil {
		return info, err
	}
	deleted, err := b.wasDeleted(ctx, e, name)
	if err != nil {
		return nil, err
	}
	if deleted {
		b.consumers.forget(name)
		return nil, backend.ErrNotFound
	}
	if b.consumers.doubt(name, known) {
		b.config.Logger.Error("a consumer was deleted on the NATS server: the events that waited for it are lost; "+
			"it is made anew before its log takes more. To remove a consumer, delete its Subscription or Trigger",
			"log", e.Name, "subscription", group, "stream", b.names.shardStream(e.shard), "consumer", name)
	}
	return nil, fmt.Errorf("consumer %s: %w", name, backend.ErrLost)
}

// wasDeleted reports whether a missing consumer was deleted on purpose, along with its group or log.
func (b *Backend) wasDeleted(ctx context.Context, e *entry, name string) (bool, error) {
	now, err := b.catalog.read(ctx, e.Name)
	if err != nil || now.State != live || now.Incarnation != e.Incarnation {
		return err == nil, err
	}
	revision, err := b.catalog.revisionOf(ctx, b.names.deletionNote(name))
	return revision != 0, err
}

// noteDeletion records in the catalog that a consumer is being deleted on purpose, so that other processes do not report a loss.
func (b *Backend) noteDeletion(ctx context.Context, name string) error {
	if b.config.Server != nil {
		return nil
	}
	_, err := b.catalog.put(ctx, b.names.deletionNote(name), nil, 0, jetstream.WithMsgTTL(forgetAfter))
	if errors.Is(err, errConflict) || errors.Is(err, backend.ErrFull) { // ignore ErrFull too: deleting must work on a full broker
		return nil
	}
	return err
}

// dropDeletionNote removes a consumer's "deleted on purpose" marker from the catalog, before the consumer is created again.
func (b *Backend) dropDeletionNote(ctx context.Context, name string) error {
	if b.config.Server != nil {
		return nil
	}
	note := b.names.deletionNote(name)
	if revision, err := b.catalog.revisionOf(ctx, note); err != nil || revision == 0 {
		return err
	}
	return b.catalog.stream.Purge(ctx, jetstream.WithPurgeSubject(note))
}
