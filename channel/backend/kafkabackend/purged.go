package kafkabackend

import (
	"context"
	"math"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
)

// The catalog can lose entries while the logs' topics survive: somebody deletes its records, or a broker loses its last writes.
// Running processes would keep publishing to topics that a new process cannot find. So each process writes the lost entries back.

// restoreCatalog writes back the entries that the catalog topic has lost. Only the refresh goroutine calls it.
func (b *Backend) restoreCatalog(ctx context.Context) error {
	k := b.catalog
	starts, err := b.cluster.Offsets(ctx, transport.Earliest, k.reader.Partition)
	if err != nil {
		return err
	}
	lostBefore, truncations := starts[0], k.truncations.Load()
	if truncations != k.restored {
		lostBefore = math.MaxInt64 // the topic lost its newest records, so treat every entry as lost
	}
	if lostBefore == 0 {
		return nil
	}
	lostGroup := func(g *groupEntry) bool { return g.birth < lostBefore }
	if err := k.reader.Sync(ctx); err != nil {
		return err
	}
	logs := 0
	for _, side := range []bool{false, true} { // main logs first: a side log without its main log would be deleted as an orphan
		var writing errgroup.Group
		writing.SetLimit(maxBatchChanges)
		for _, e := range k.made() {
			if (e.Owner != nil) == side && (e.offset < lostBefore || slices.ContainsFunc(k.groupsOf(e.Incarnation), lostGroup)) {
				logs++
				writing.Go(func() error { return k.rewrite(ctx, e, lostBefore) })
			}
		}
		if err := writing.Wait(); err != nil {
			return err
		}
	}
	k.restored = truncations
	if logs > 0 {
		b.config.Logger.Error("kafka: the catalog has lost records; the logs that this process knows are written back",
			"topic", k.reader.Partition.Topic, "logs", logs)
	}
	return nil
}

// rewrite restores a log's lost catalog entries from memory, including its groups, settings and saved offsets. It does not overwrite newer
// changes.
func (k *catalog) rewrite(ctx context.Context, e *logEntry, lostBefore int64) error {
	put := func(key []byte, value any, changed func() bool) error {
		_, err := k.claim(ctx, key, value, changed)
		return err
	}
	for _, g := range k.groupsOf(e.Incarnation) { // groups first, so that readers never see the log without them
		changed := func() bool {
			now, _ := k.lookupGroup(e.Incarnation, g.Group)
			return now == nil || now.ID != g.ID
		}
		if err := put(g.key(), g, changed); err != nil {
			return err
		}
		if saved := k.savedOf(g.ID); saved != nil {
			if err := put(g.positionKey(), saved, changed); err != nil {
				return err
			}
		}
	}
	changed := func() bool {
		now, _ := k.lookup(string(e.Name))
		return now != e
	}
	if k.hasOwn(e.Incarnation) {
		if err := put(e.ownKey(), k.ownOf(string(e.Name)), changed); err != nil {
			return err
		}
	}
	again := *e
	if again.Birth = &e.birth; lostBefore == math.MaxInt64 {
		again.Birth = nil // omit the original offset: it may lie past the truncated topic's end, and readers would then ignore the entry
	}
	return put(e.key(), &again, changed)
}
