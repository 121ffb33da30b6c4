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

// A purge of the catalog leaves the logs' subjects, consumers and records. Running processes go on storing records
// there, which the next process would not find. So each process writes back the entries that it knows.

// lossPoll is how often a process looks for a purge and for lost consumers.
const lossPoll = time.Second

// watchLosses runs until the Backend ends. After an error it tries again with its next look.
func (b *Backend) watchLosses() {
	life := b.catalog.life.Load()
	for b.config.Server == nil && sleep.For(b.ctx, lossPoll) {
		// The note of the number of streams is written once, so it has another revision only after a purge.
		revision, err := b.catalog.ensureStreamsNote(b.ctx)
		if err == nil && revision != b.notedAt {
			err = b.restoreAll(b.ctx, life)
		}
		if err == nil {
			b.notedAt, life = revision, b.catalog.life.Load()
		}
		for _, c := range b.consumers.inDoubt(func(c *knownConsumer) bool { return !c.lost }) {
			_ = b.resolveDoubt(b.ctx, &c) // logs a loss, and forgets a deleted group
		}
	}
}

// ensureStreamsNote writes the number of streams unless the catalog has it, and returns the note's revision.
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

// restoreAll writes back the entries of all logs that this process has used or listed, unless the catalog
// was replaced since the given life.
func (b *Backend) restoreAll(ctx context.Context, life int64) error {
	c := b.catalog
	if err := c.renew(ctx); err != nil || c.life.Load() != life {
		return err
	}
	c.mu.RLock()
	used := slices.Sorted(maps.Keys(c.known)) // a log comes before its side logs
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
	c.life.Add(1) // the notes of the shards are written again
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

// restore writes back an entry, and reports whether the catalog has one now. The entry of a deleted log is missing
// too, after forgetAfter: so the log must still have its subject or a consumer.
func (c *catalog) restore(ctx context.Context, e entry) (bool, error) {
	if there, err := c.hasRemains(ctx, &e); err != nil || !there {
		return false, adminError("look for a log in its stream", err)
	}
	if _, err := c.ensureStreamsNote(ctx); err != nil { // first: entries without it mean 64 streams
		return false, err
	}
	e.revision = 0
	if _, err := c.write(ctx, e); err != nil && !errors.Is(err, errConflict) {
		return false, err
	}
	return true, nil
}

// hasRemains reports whether a log's stream has its subject, or a consumer of it.
func (c *catalog) hasRemains(ctx context.Context, e *entry) (found bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, c.limit)
	defer cancel()
	stream, err := c.js.Stream(ctx, c.names.shardStream(e.shard))
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		return false, nil
	}
	if err != nil || slices.Contains(stream.CachedInfo().Config.Subjects, e.subject) {
		return err == nil, err
	}
	list := stream.ListConsumers(ctx)
	for i := range list.Info() { // to the end, so that the list's goroutine ends
		found = found || i.Config.FilterSubject == e.subject
	}
	return found, list.Err()
}
