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

// The server confirms a record that no consumer wants, and drops it. So a log must take no records while one of its
// consumers is lost, for example to "nats consumer rm". DeleteGroup leaves a note in the catalog, which tells its
// deletions from losses:
//
//	the server announces a deletion --> doubt --> Publish looks for the consumer before it sends
//	a member or Lag misses its consumer -------------> missing, with a note: ErrNotFound
//	                                                   missing, without:     ErrLost, until EnsureLog has made it
//
// Nobody else can reach an embedded server, so none of this applies there.

// deletions is the subject on which the broker announces deleted consumers.
const deletions = "$JS.EVENT.ADVISORY.CONSUMER.DELETED.*.*"

// knownConsumers maps the consumers that this process has seen to their groups, as a consumer's name is a hash.
type knownConsumers struct {
	anyDoubt atomic.Bool // spares Publish the lock
	// strangers counts the deletions of consumers that are not known. It changes under mu.
	strangers atomic.Uint64

	mu      sync.Mutex
	all     map[string]*knownConsumer
	doubted map[string]*knownConsumer
}

type knownConsumer struct {
	name, group string
	log         entry
	doubts      int  // counts, so that an answer of the server cannot end a later doubt
	lost        bool // the loss is logged
}

// sawConsumer notes that a group has its consumer. strangers is that count from before the server was asked: the
// notice of the consumer's deletion may have overtaken the answer.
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

// doubt has Publish look for a consumer. It reports whether lost is news.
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

// trust ends the doubt of a consumer that was found.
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

// inDoubt returns copies of the selected consumers that are in doubt.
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

// watchDeletions begins to listen. Without the permission, only members and Lag notice a deletion.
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
			if stream == (names{prefix: b.config.Prefix}).shardStream(i) { // b.names is not complete yet
				b.shards[i].anchorable.Store(0)
			}
		}
	})
	return err
}

// checkConsumers returns ErrLost if a consumer of the log is lost. A side log has its group in its name, and gets
// that consumer anew.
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

// resolveDoubt returns nil if a consumer is there, or was deleted with its group or log.
func (b *Backend) resolveDoubt(ctx context.Context, c *knownConsumer) error {
	_, err := b.groupInfo(ctx, &c.log, c.name, c.group)
	if errors.Is(err, backend.ErrNotFound) && !errors.Is(err, backend.ErrLost) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := b.awaitBegin(ctx, c.log.shard, c.name); err != nil { // another process may be making it
		return adminError("wait for consumer", err)
	}
	b.consumers.trust(c)
	return nil
}

// groupInfo is consumerInfo that tells a lost consumer, with ErrLost, from a deleted group or log.
func (b *Backend) groupInfo(ctx context.Context, e *entry, name, group string) (*jetstream.ConsumerInfo, error) {
	known := b.consumers.knows(name) // a consumer that is being made meanwhile is no loss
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

// wasDeleted reports whether a missing consumer is not needed: its group is deleted, or its log takes no records.
func (b *Backend) wasDeleted(ctx context.Context, e *entry, name string) (bool, error) {
	now, err := b.catalog.read(ctx, e.Name)
	if err != nil || now.State != live || now.Incarnation != e.Incarnation {
		return err == nil, err
	}
	revision, err := b.catalog.revisionOf(ctx, b.names.deletionNote(name))
	return revision != 0, err
}

// noteDeletion tells other processes that a consumer is about to be deleted with its group.
func (b *Backend) noteDeletion(ctx context.Context, name string) error {
	if b.config.Server != nil {
		return nil
	}
	_, err := b.catalog.put(ctx, b.names.deletionNote(name), nil, 0, jetstream.WithMsgTTL(forgetAfter))
	if errors.Is(err, errConflict) || errors.Is(err, backend.ErrFull) { // a deletion must be possible when all is full
		return nil
	}
	return err
}

// dropDeletionNote is called before a consumer is made: its group may have been deleted a moment ago.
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
