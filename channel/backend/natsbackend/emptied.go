package natsbackend

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/sidestep-dev/sidestep/channel/backend"
)

// A server may restart without its files, for example in a container without a volume. The catalog is then missing, or another
// process has already recreated it. Either way, all logs that this process knows are lost:
//
//	the catalog was recreated   all known logs are marked as lost, and their subscriptions end
//	Publish, Subscribe          return ErrLost for a lost log
//	EnsureLog                   recreates the log's groups, then its catalog entry, and clears the mark
//
// We recognize a recreated catalog by its new creation time (see foundedAt). A server that is merely slow does not change that time, and so
// causes no false alarm. Each process then recreates the logs that it needs. If another process has already recreated a log, only the
// missing groups are added.

// electionTime is how long to wait before recreating a catalog that seems to be missing. A cluster's newly elected leader may not know all
// streams yet.
const electionTime = 3 * time.Second

// renew recovers from data loss on the server. It recreates the catalog's stream if needed. If the stream is newer than the one we knew,
// it marks all known logs as lost.
func (c *catalog) renew(ctx context.Context) error {
	c.renewing.Lock()
	defer c.renewing.Unlock()
	if err := c.isElecting(ctx); err != nil {
		return err
	}
	s, err := c.ensureStream(ctx)
	if err != nil || s.CachedInfo().Created.Equal(c.created) {
		return err
	}
	streams, err := c.streamCount(ctx, c.names.streams)
	if err != nil {
		return err
	}
	if streams != c.names.streams {
		return fmt.Errorf("the NATS server has lost its streams, and another process spreads logs over %d new ones, not %d: start this process again: %w",
			streams, c.names.streams, backend.ErrUnavailable)
	}
	founded, err := c.foundedAt(ctx)
	if err != nil {
		return err
	}
	same := !founded.IsZero() && founded.Equal(c.founded)
	if c.created, c.founded = s.CachedInfo().Created, founded; same {
		return nil
	}
	c.life.Add(1)
	c.mu.Lock()
	n := len(c.known)
	for log := range c.known {
		c.lost[log] = struct{}{}
	}
	clear(c.known)
	c.mu.Unlock()
	c.emptied(n)
	return nil
}

// foundedAt returns when a replicated catalog was created, so that we can tell if it was lost and recreated. The stream's creation time is
// unreliable: it can differ between NATS nodes if two processes created the stream at once. So we use the timestamp of the catalog's
// "stream count" entry, which is never updated.
func (c *catalog) foundedAt(ctx context.Context) (time.Time, error) {
	if c.replicas <= 1 {
		return time.Time{}, nil
	}
	m, err := c.last(ctx, c.names.streamsNote())
	return m.Time, adminError("read catalog", err)
}

// isElecting returns an error if the catalog has been missing for less than electionTime: the cluster may just be electing a leader.
func (c *catalog) isElecting(ctx context.Context) error {
	if c.js.Conn().ConnectedClusterName() == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, c.limit)
	defer cancel()
	if _, err := c.js.Stream(ctx, c.names.catalogStream()); !errors.Is(err, jetstream.ErrStreamNotFound) {
		c.missing = time.Time{}
		return nil // ensureStream deals with other errors
	}
	if c.missing.IsZero() {
		c.missing = time.Now()
	}
	if time.Since(c.missing) < electionTime {
		return fmt.Errorf("the cluster has no stream %s just now: %w", c.names.catalogStream(), backend.ErrUnavailable)
	}
	return nil
}

// emptied ends all subscriptions with ErrLost after the server has lost its data. logs is the number of logs that were lost.
func (b *Backend) emptied(logs int) {
	subscriptions := 0
	b.eachMember(func(m *member) {
		subscriptions++
		m.end(backend.ErrLost)
	})
	b.side.doubt.Store(true)
	b.quota.again.Store(true)
	b.config.Logger.Error("the NATS server has come back without what it had stored: the events that waited there are lost, "+
		"and so are the positions of the subscriptions; their logs are made anew, and new events are accepted again. "+
		"Give the server a volume, or replicas, to keep events when it restarts",
		"logs", logs, "subscriptions", subscriptions)
}

// lose records that the server has lost a log. Call it when the log has no catalog entry at all. A log that was deleted on purpose would
// still have an entry, marked as deleted.
func (c *catalog) lose(log string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.known, log)
	c.lost[log] = struct{}{}
}

func (c *catalog) isLost(log string) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	_, lost := c.lost[log]
	return lost
}

// found takes a log off the list of logs that the server has lost. Call it once the log and all its groups have been recreated.
func (c *catalog) found(e entry) {
	c.mu.Lock()
	_, lost := c.lost[e.Name]
	delete(c.lost, e.Name)
	c.mu.Unlock()
	if lost {
		c.remember(e)
	}
}

// makeFirstGroups creates the groups of a new log before its catalog entry is written. It returns ErrStreamNotFound if the log's
// stream must be created first.
func (b *Backend) makeFirstGroups(ctx context.Context, e entry, groups []backend.Group) error {
	for _, g := range groups {
		name := consumer(e.Incarnation, g.Name)
		if b.late.appliesTo(&e) {
			b.late.add(e, name, g.Name)
			continue
		}
		strangers := b.consumers.strangers.Load()
		err := b.createConsumer(ctx, e, g.Name)
		if err == nil {
			b.sawConsumer(&e, name, g.Name, strangers)
			err = b.awaitBegin(ctx, e.shard, name)
		}
		if errors.Is(err, jetstream.ErrStreamNotFound) {
			return err
		}
		if err != nil {
			return adminError("make group "+g.Name, err)
		}
	}
	return nil
}

// dropFirstGroups cleans up after another process won the race to create a log. It deletes the consumers that we had already created for
// our own copy of the log. Errors are ignored, because a leftover consumer never receives a record.
func (b *Backend) dropFirstGroups(ctx context.Context, e entry, groups []backend.Group) {
	if b.late.appliesTo(&e) {
		b.late.forget(e.Incarnation)
		return
	}
	for _, g := range groups {
		_ = b.js.DeleteConsumer(ctx, b.names.shardStream(e.shard), consumer(e.Incarnation, g.Name))
	}
}
