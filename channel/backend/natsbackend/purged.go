package natsbackend

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// If someone purges the catalog stream, the logs' subjects, consumers and records remain. Running processes would keep storing
// records that a new process could not find. So each process watches for a purge, and then writes its cached catalog entries
// back.

// lossPoll is how often a process checks for a purged catalog and lost consumers.
const lossPoll = time.Second

// watchLosses polls for a purged catalog and lost consumers until the Backend is closed. Errors are retried on the next poll.
func (b *Backend) watchLosses() {
	life := b.catalog.life.Load()
	for b.config.Server == nil && sleep.For(b.ctx, lossPoll) {
		// The catalog's "stream count" entry is written only once. If its revision changes, someone has purged the catalog.
		revision, err := b.catalog.ensureStreamsNote(b.ctx)
		if err == nil && revision != b.notedAt {
			err = b.restoreAll(b.ctx, life)
		}
		if err == nil {
			b.notedAt, life = revision, b.catalog.life.Load()
		}
		for _, c := range b.consumers.inDoubt(func(c *knownConsumer) bool { return !c.lost }) {
			_ = b.resolveDoubt(b.ctx, &c) // logs the consumer as lost, or forgets it if its group was deleted
		}
	}
}

// ensureStreamsNote stores the stream count in the catalog if it is missing, and returns its revision.
func (c *catalog) ensureStreamsNote(ctx context.Context) (uint64, error) {
	for {
		revision, err := c.revisionOf(ctx, c.names.streamsNote())
		if err == nil && revision == 0 {
			revision, err = c.put(ctx, c.names.streamsNote(), []byte(strconv.Itoa(c.names.streams)), 0)
		}
		if !errors.Is(err, errConflict) {
			return revision, err
		}
	}
}

// restoreAll refills a purged catalog with the entries of all logs that this process knows. It does nothing if the catalog's stream was
// lost and recreated, rather than just purged. To let it tell the difference, pass the catalog's generation (catalog.life) from before the
// purge.
func (b *Backend) restoreAll(ctx context.Context, life int64) error {
	c := b.catalog
	if err := c.renew(ctx); err != nil || c.life.Load() != life {
		return err
	}
	c.mu.RLock()
	used := slices.Sorted(maps.Keys(c.known)) // sorting puts each log before its side logs
	c.mu.RUnlock()
	if err := b.side.lock(ctx); err != nil {
		return err
	}
	listed := slices.Collect(maps.Values(b.side.all))
	b.side.unlock()
	for _, log := range used {
		if _, err := c.read(ctx, log); err != nil {
			return err
		}
	}
	for _, e := range listed {
		if _, err := c.restore(ctx, e); err != nil {
			return err
		}
	}
	c.life.Add(1) // a new generation makes each shard record its stream in the catalog again
	replaced := 0
	b.eachMember(func(m *member) {
		if now, ok := c.lastSeen(m.entry.Name); ok && now.Incarnation != m.entry.Incarnation {
			replaced++
			m.end(backend.ErrLost)
		}
	})
	if len(used)+len(listed) > 0 {
		b.config.Logger.Error("the catalog was purged on the NATS server, and the logs that this process knows are written back. "+
			"Events are lost in logs that no running process knows, or that a new process has replaced",
			"stream", c.names.catalogStream(), "subscriptions of replaced logs", replaced)
	}
	return nil
}

// restore writes a log's lost catalog entry back, and reports whether the entry now exists. A log with no subject and no consumer left was
// deleted on purpose, and is not restored.
func (c *catalog) restore(ctx context.Context, e entry) (bool, error) {
	if there, err := c.hasRemains(ctx, &e); err != nil || !there {
		return false, adminError("look for a log in its stream", err)
	}
	// Restore the number of streams first. If another process found logs in the catalog but no number, it would assume 64.
	if _, err := c.ensureStreamsNote(ctx); err != nil {
		return false, err
	}
	e.revision = 0
	if _, err := c.write(ctx, e); err != nil && !errors.Is(err, errConflict) {
		return false, err
	}
	return true, nil
}

// hasRemains reports whether the log's subject or any of its consumers still exists in the stream.
func (b *Backend) hasRemains(ctx context.Context, e *entry) (bool, error) {
	stream, err := b.shards[e.shard].info(ctx, "")
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		return false, nil
	}
	if err != nil || slices.Contains(stream.Config.Subjects, e.subject) {
		return err == nil, err
	}
	consumers, err := b.consumersOf(ctx, e)
	return len(consumers) > 0, err
}
