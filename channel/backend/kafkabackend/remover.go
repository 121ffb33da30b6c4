package kafkabackend

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
)

// While DeleteIf checks that a log is empty, it blocks writes to the log and its side logs, including side logs created meanwhile. This
// block is called a fence. Each fence has an ID, which is stored in the logs' catalog entries.
//
// A process removes a fence in three steps. First it replaces the ID, which makes a DeleteIf that is still running give up. Then it
// unblocks the side logs, and finally the main log. If the process dies halfway, the main log is still blocked, which tells the next
// EnsureLog to finish the job.

var _ backend.Remover = (*Backend)(nil)

const (
	// refusalLimit is how long DeleteIf waits for the brokers to start rejecting a log's records.
	refusalLimit = 10 * time.Second
	// catalogLag is how long we allow for a catalog change to reach all publishers. If DeleteIf cannot make Kafka reject writes to a log,
	// it waits this long for the publishers to stop by themselves.
	catalogLag = 2 * time.Second
	// reopenLag is how long brokers may keep rejecting records after a log is unsealed.
	reopenLag = time.Minute
	// liftLimit is the timeout for making a log writable again after an aborted DeleteIf. This cleanup runs even if the caller's context
	// is cancelled.
	liftLimit = 10 * time.Second
)

// DeleteIf implements backend.Remover.
func (b *Backend) DeleteIf(ctx context.Context, log string, drained backend.Drained) (gone bool, err error) {
	what := fmt.Sprintf("delete log %q", log)
	if err := b.check(ctx); err != nil {
		return false, failure(what, err)
	}
	e, err := b.catalog.find(ctx, log)
	if errors.Is(err, backend.ErrNotFound) {
		b.catalog.deleted(log)
		err = b.finishDeletion(ctx, log)
		return err == nil, failure(what, err)
	}
	if err != nil {
		return false, failure(what, err)
	}
	fence := newID()
	if gone, err = b.deleteIf(ctx, e, fence, drained); gone {
		b.catalog.deleted(log)
		err = errors.Join(b.finishDeletion(ctx, log), b.removeOrphans(ctx, e.Incarnation))
		return err == nil, failure(what, err)
	}
	if b.catalog.hasFence(e, fence) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), liftLimit)
		defer cancel()
		err = errors.Join(err, b.lift(ctx, e))
	}
	return false, failure(what, err)
}

// deleteIf blocks writes to a log, and marks it as deleted in the catalog if drained() returns true. The argument "fence" identifies this
// attempt, and is stored in the log's catalog entry. Another process can cancel the deletion by overwriting it there.
func (b *Backend) deleteIf(ctx context.Context, e *logEntry, fence string, drained backend.Drained) (bool, error) {
	if err := b.setFence(ctx, e, fence); err != nil {
		return false, err
	}
	if err := b.refuseRecords(ctx, e, fence); err != nil {
		return false, err
	}
	var groups []string
	for _, g := range b.catalog.groupsOf(e.Incarnation) {
		groups = append(groups, g.Group)
	}
	slices.Sort(groups)
	if empty, err := drained(groups); err != nil || !empty {
		return false, err
	}
	if err := b.catalog.reader.Sync(ctx); err != nil {
		return false, err
	}
	return b.catalog.claim(ctx, key(kindLogDeleted, e.Name), b.markerOf(e), func() bool { return !b.catalog.hasFence(e, fence) })
}

func (k *catalog) hasFence(e *logEntry, fence string) bool {
	now, err := k.sameLog(e)
	return err == nil && now.Fence == fence
}

// isFenced reports whether DeleteIf is blocking writes to a log. A side log is blocked if its main log is. The caller must hold k.mu.
func (k *catalog) isFenced(e *logEntry) bool {
	if e.Owner == nil {
		return e.Fence != ""
	}
	main, ok := k.lookupLocked(backend.MainLog(string(e.Name)))
	return ok && main.Fence != ""
}

// isSealed reports whether a log rejects records, either permanently (Seal) or temporarily (DeleteIf).
func (k *catalog) isSealed(e *logEntry) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return e.Sealed || k.isFenced(e)
}

// rewrite applies change to a log's catalog entry, unless the log is deleted or change returns false.
func (b *Backend) rewrite(ctx context.Context, e *logEntry, change func(*logEntry) bool) error {
	for {
		now, err := b.catalog.sameLog(e)
		if err != nil {
			return nil // the log was deleted
		}
		next := *now
		if next.Birth, next.By = &now.birth, b.id; !change(&next) {
			return nil
		}
		written, err := b.catalog.claim(ctx, next.key(), &next, func() bool {
			latest, _ := b.catalog.sameLog(e)
			return latest != now
		})
		if written || err != nil {
			return err
		}
	}
}

func (b *Backend) setFence(ctx context.Context, e *logEntry, fence string) error {
	return b.rewrite(ctx, e, func(e *logEntry) bool {
		if e.Fence == "" {
			e.StaysSealed = e.Sealed
		}
		e.Sealed, e.Fence = true, fence
		return true
	})
}

// eachOf calls f concurrently for a log and each of its side logs.
func (b *Backend) eachOf(e *logEntry, f func(*logEntry) error) error {
	now, err := b.catalog.sameLog(e)
	if err != nil {
		return nil // the log was deleted
	}
	var all errgroup.Group
	for _, l := range append(b.catalog.allSides(e.Incarnation), now) {
		all.Go(func() error { return f(l) })
	}
	return all.Wait()
}

// refuseRecords makes Kafka reject all writes to a log and its side logs. If it cannot reconfigure a topic, it waits for catalogLag. By
// then the publishers should have read in the catalog that the log is blocked, and stopped by themselves.
func (b *Backend) refuseRecords(ctx context.Context, e *logEntry, fence string) error {
	return b.eachOf(e, func(l *logEntry) error {
		if l.Owner != nil {
			if err := b.setFence(ctx, l, fence); err != nil {
				return err
			}
		}
		if !l.Made {
			// There is no topic to block yet. Before one exists, publishers will have read in the catalog that they must not write.
			return nil
		}
		limited, cancel := context.WithTimeout(ctx, refusalLimit)
		defer cancel()
		err := b.refuse(limited, l.Topic)
		if err == nil {
			err = b.awaitRefusal(limited, l)
		}
		if err == nil || errors.Is(err, backend.ErrNotFound) {
			return nil
		}
		b.config.Logger.Warn("kafka: cannot seal a topic before it is deleted; relying on publishers to read the catalog", "topic", l.Topic, "error", err)
		if !sleep.For(ctx, catalogLag) {
			return transport.ContextError(ctx)
		}
		return nil
	})
}

// lift allows writes to a log again after DeleteIf has blocked them. It stops if another process starts to block or unblock the log.
func (b *Backend) lift(ctx context.Context, e *logEntry) error {
	fence := newID()
	if err := b.setFence(ctx, e, fence); err != nil {
		return err
	}
	reopen := func(l *logEntry) bool {
		if l.Fence == "" || !b.catalog.hasFence(e, fence) {
			return false
		}
		l.Sealed, l.StaysSealed, l.Fence, l.Reopened = l.StaysSealed, false, "", time.Now().UTC()
		return true
	}
	err := b.eachOf(e, func(l *logEntry) error {
		if l.Fence != "" && l.Made && !l.StaysSealed {
			_ = b.admit(ctx, l.Topic) // if this fails, the next Publish retries it (see stillRefuses)
		}
		if l.Owner == nil {
			return nil
		}
		return b.rewrite(ctx, l, reopen)
	})
	if err != nil {
		return err
	}
	return b.rewrite(ctx, e, reopen)
}

// stillRefuses is called when Kafka rejects a record as too large. It reports whether an earlier DeleteIf is to blame.
//
// DeleteIf blocks writes by giving the topic a tiny size limit. If the log is then kept, restoring the normal limit may fail or take a
// while. If the tiny limit is still set, stillRefuses tries again to restore the normal one.
func (b *Backend) stillRefuses(ctx context.Context, e *logEntry) bool {
	if e.Reopened.IsZero() {
		return false
	}
	if !b.leaderSeals(ctx, transport.Partition{Topic: e.Topic}) {
		return time.Since(e.Reopened) < reopenLag
	}
	if !b.catalog.hasFence(e, "") {
		return true // leave the topic blocked, because another DeleteIf has sealed the log again
	}
	if err := b.admit(ctx, e.Topic); err != nil {
		b.config.Logger.Warn("kafka: a topic still refuses records, although its log is to stay", "topic", e.Topic, "error", err)
	}
	return true
}
