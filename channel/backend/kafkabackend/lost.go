package kafkabackend

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// A broker can restart without its data, or somebody can delete topics. Sidestep's own topics are then recreated at once, and
// each log at its next EnsureLog:
//
//	catalog is missing       any process that reads it recreates it
//	catalog was replaced     all known logs are forgotten, and their subscriptions end
//	log is not in catalog    calls return ErrLost until EnsureLog recreates the log
//	catalog lost records     all known logs are kept, and written back: see purged.go
//
// A recreated topic has the same name as before, so we recognize it by its new Kafka topic ID.

var errLost = fmt.Errorf("the broker has lost it: %w", backend.ErrLost)

// remakeOwnTopics recreates Sidestep's two internal topics, the catalog and the coordination topic, if they are missing.
func (b *Backend) remakeOwnTopics() {
	ctx, cancel := context.WithTimeout(b.life, b.config.RequestTimeout)
	defer cancel()
	if err := b.makeOwnTopics(ctx); err != nil && b.life.Err() == nil {
		b.config.Logger.Warn("kafka: cannot make missing topics anew; trying again", "error", err)
	}
}

// catalogReplaced is called when the catalog topic was deleted and recreated.
func (b *Backend) catalogReplaced() {
	logs, groups := b.catalog.forgetAll()
	b.catalog.wakeWaiters()
	b.config.Logger.Error("kafka: the broker has lost the logs, with all events in them that were not delivered; they are made anew", "logs", logs)
	b.endGroups(groups, errLost)
}

// forgetAll clears the local copy of the catalog and marks all logs as lost. It returns their number and their groups' IDs.
func (k *catalog) forgetAll() (logs int, groups []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	ids := make(map[string]bool)
	for name := range k.logs {
		if e, ok := k.lookupLocked(name); ok {
			logs++
			k.lost[name] = true
			k.groupIDs(ids, e)
		}
	}
	for log := range k.makers.waiting {
		k.makers.note(log)
	}
	clear(k.logs)
	clear(k.groups)
	clear(k.sides)
	clear(k.saved)
	clear(k.own)
	k.truncated = false
	return logs, slices.Collect(maps.Keys(ids))
}

// forgetDeletions is called when the catalog topic has lost its newest records, so that Kafka will reuse their offsets. Suppose we saw a
// log deleted at offset 100, and it is now recreated at offset 95. The new log would count as deleted. To prevent that, forgetDeletions
// clears the offsets of all deletions.
func (k *catalog) forgetDeletions() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.truncated = true
	k.truncations.Add(1)
	for _, c := range k.logs {
		c.deleted = -1
	}
	for _, of := range k.groups {
		for _, c := range of {
			c.deleted = -1
		}
	}
}

// missing returns the error for a log that is not in the catalog: ErrLost if Kafka has lost the log, and ErrNotFound otherwise.
func (k *catalog) missing(name string) error {
	if k.isLost(name) {
		return lostLog(name)
	}
	return fmt.Errorf("log %q: %w", name, backend.ErrNotFound)
}

func lostLog(name string) error { return fmt.Errorf("log %q: %w", name, errLost) }

// deletedMeanwhile returns the error for a log or group that vanished from the catalog in the middle of an operation.
func (k *catalog) deletedMeanwhile(log string) error {
	if k.isLost(log) {
		return errLost
	}
	return errDeleted
}

// isLost reports whether the broker has lost a log that this process has not recreated yet.
func (k *catalog) isLost(name string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.lost[name]
}

// unlessLost runs an operation on a log, but returns ErrLost if Kafka has lost the log. It checks both before and after the operation.
func (k *catalog) unlessLost(name string, do func() error) error {
	if k.isLost(name) {
		return lostLog(name)
	}
	err := do()
	if k.isLost(name) {
		return lostLog(name)
	}
	return err
}

// found clears a log's "lost" flag after the log was recreated, so that calls stop returning ErrLost. If the new entry e is already gone
// from the catalog again, the flag stays set.
func (k *catalog) found(e *logEntry) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if now, ok := k.lookupLocked(string(e.Name)); ok && now.Incarnation == e.Incarnation {
		delete(k.lost, string(e.Name))
	}
}

// deleted clears the "lost" flag of a log that is being deleted on purpose. Otherwise callers would get ErrLost, and recreate the log.
func (k *catalog) deleted(name string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.lost, name)
}
