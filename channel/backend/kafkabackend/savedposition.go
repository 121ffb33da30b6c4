package kafkabackend

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
)

// Kafka deletes the offsets of a group that has not committed for offsets.retention.minutes, a week by default. A running process prevents
// that by committing every hour. But if Sidestep were down for over a week, acked records would be redelivered. So we also back up each
// group's offsets in the catalog, where they do not expire:
//
//	Kafka commit     written at most every 20 ms; used if it exists
//	catalog backup   written when a group becomes idle, every 5 minutes while it is busy, and when its leader steps down;
//	                 used if the commit has expired
//
// An outdated commit or backup is safe to use. It only lacks the latest acks, so records may be redelivered, but are never skipped.

const kindPosition = "position"

// savedPosition is the position in one partition, encoded as in a commit.
type savedPosition struct {
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	Metadata  string `json:"metadata,omitempty"`
}

// saveInterval is how often a busy group's position is saved to the catalog.
const saveInterval = 5 * time.Minute

func (e *groupEntry) positionKey() []byte {
	return key(kindPosition, []byte(e.Incarnation), []byte(e.Group), []byte(e.ID))
}

// applyPosition handles a catalog record that holds the backup of a group's committed offsets. The caller must hold k.mu.
func (k *catalog) applyPosition(incarnation, group, id string, w *transport.Record) {
	var at []savedPosition
	c := k.groups[incarnation][group]
	if w.Null || c == nil || c.live[id] == nil || json.Unmarshal(w.Value, &at) != nil {
		delete(k.saved, id)
		return
	}
	k.saved[id] = at
}

// savedOf returns the saved positions of a group.
func (k *catalog) savedOf(id string) []savedPosition {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.saved[id]
}

// restore is the fallback for partitions that have no committed offset in Kafka. It reads their offsets from the backup in the catalog.
func (b *Backend) restore(ctx context.Context, g *groupEntry, at []position, missing map[int32]bool) error {
	if len(missing) == 0 {
		return nil
	}
	if err := b.catalog.reader.Sync(ctx); err != nil { // catch up first, because the previous leader may have just saved a position
		return err
	}
	for _, s := range b.catalog.savedOf(g.ID) {
		if !missing[s.Partition] {
			continue
		}
		p, err := decodePosition(s.Offset, s.Metadata)
		if err != nil {
			b.config.Logger.Warn("kafka: a saved position is damaged; what is acked above it is delivered again",
				"group", g.Group, "partition", s.Partition, "error", err)
		}
		at[s.Partition] = p
	}
	return nil
}

// toSave returns the positions to save, skipping partitions without any ack. The caller must hold localGroup.mu.
func (a *assigner) toSave() (at []savedPosition) {
	for i, c := range a.cursors {
		p := c.tracker.position()
		if p.prefix == a.group.entry.start(int32(i)) && len(p.acked) == 0 {
			continue
		}
		at = append(at, savedPosition{int32(i), p.prefix, p.encode()})
	}
	return at
}

// save backs up the group's offsets in the catalog, if they have changed. A group leader also calls it before handing over.
func (a *assigner) save(ctx context.Context) {
	g := a.group
	g.mu.Lock()
	at := a.toSave()
	g.mu.Unlock()
	if !g.b.peers.holdsLease() || slices.Equal(at, g.b.catalog.savedOf(g.entry.ID)) {
		return
	}
	if _, ok := g.b.catalog.lookupGroup(g.entry.Incarnation, g.entry.Group); !ok {
		return
	}
	if err := g.b.catalog.write(ctx, g.entry.positionKey(), at); err != nil && ctx.Err() == nil {
		g.b.config.Logger.Warn("kafka: a position is not saved; trying again", "group", g.entry.Group, "error", err)
	}
}

// savePositions backs up the offsets of the groups that we lead to the catalog. A group is backed up when its offsets stop changing, and
// every saveInterval while they keep changing.
func (b *Backend) savePositions(ctx context.Context) {
	var due []*assigner
	for _, g := range b.leads() {
		g.mu.Lock()
		if a := g.assigner; a != nil && a.stage == active && a.wantsSaving() {
			due = append(due, a)
		}
		g.mu.Unlock()
	}
	// Save concurrently, so that the writes share batches.
	for part := range slices.Chunk(due, maxBatchChanges) {
		done := make(chan struct{}, len(part))
		for _, a := range part {
			b.goroutines.Go(func() {
				a.save(ctx)
				done <- struct{}{}
			})
		}
		for range part {
			<-done
		}
	}
}

// wantsSaving reports whether the group has been idle since the last call, or was last saved more than saveInterval ago.
func (a *assigner) wantsSaving() bool {
	now := make(map[int32]int64, len(a.cursors))
	for i, c := range a.cursors {
		now[int32(i)] = c.tracker.base + int64(c.tracker.done)
	}
	rests := maps.Equal(now, a.settledBefore)
	a.settledBefore = now
	if !rests && time.Since(a.saved) < saveInterval {
		return false
	}
	a.saved = time.Now()
	return true
}
