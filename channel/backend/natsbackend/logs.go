package natsbackend

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/sidestep-dev/sidestep/channel/backend"
)

// EnsureLog implements backend.Admin. It writes the catalog entry first, and then adds the log's subject to the stream. If it is
// interrupted in between, any process that finds the subject missing adds it.
func (b *Backend) EnsureLog(ctx context.Context, l backend.Log) (backend.Incarnation, error) {
	read := b.catalog.probable
	for late := 0; ; {
		i, err := b.ensureLog(ctx, l, read, late > 0)
		if err == nil {
			return i, nil
		}
		read = b.catalog.read
		if errors.Is(err, errConflict) {
			continue
		}
		if late++; !shouldRetry(ctx, err, late) {
			return "", fmt.Errorf("ensure log %q: %w", l.Name, err)
		}
	}
}

// IsOrdered implements backend.OrderTeller.
func (b *Backend) IsOrdered(ctx context.Context, log string) (bool, error) {
	e, err := b.entryOf(ctx, log)
	return e.Ordered, err
}

// entryReader looks up a log's catalog entry. catalog.read always asks the server, while catalog.probable may guess that a log is new.
type entryReader func(ctx context.Context, log string) (entry, error)

// ensureLog creates the log if it does not exist. Pass unsure=true if an earlier attempt timed out and may have partly created the log.
func (b *Backend) ensureLog(ctx context.Context, l backend.Log, read entryReader, unsure bool) (backend.Incarnation, error) {
	e, known := b.liveEntry(l.Name)
	var made bool
	var err error
	if !known {
		e, made, err = b.ensureEntry(ctx, l, read)
	}
	switch {
	case known:
	case errors.Is(err, jetstream.ErrStreamNotFound): // the log's stream does not exist yet
		if err = b.shards[b.names.shardOf(l.Name)].add(ctx, b.names.anchorSubject(b.names.shardOf(l.Name))); err == nil {
			err = errConflict
		}
	case err != nil:
	case e.State == deleting: // finish an interrupted deletion of the log, then retry (errConflict)
		if _, err = b.finishDelete(ctx, e); err == nil {
			err = errConflict
		}
	case e.isFenced():
		if _, err = b.lift(ctx, e); err == nil {
			err = errConflict
		}
	case b.late.appliesTo(&e):
		if e.State == live {
			b.late.note(e.Incarnation, l.Quiet)
		}
	case l.Quiet: // a rarely used log gets its subject only when its first record is published
	case made, unsure && e.State == live:
		err = b.addSubject(ctx, e)
	}
	if !made {
		for i, groups := 0, l.Groups.All(); i < len(groups) && err == nil; i++ {
			err = b.ensureGroupOf(ctx, e, groups[i].Name)
		}
	}
	if err == nil {
		b.catalog.found(e)
	}
	return e.Incarnation, err
}

// addSubject makes a new log accept records, by adding its subject to the stream.
//
// Another process may be deleting the log right now. Checking every log for that would slow down startup, which creates thousands. So an
// ordinary log with a brand-new name skips the check. Side logs, and logs that reuse a deleted log's name, do not.
func (b *Backend) addSubject(ctx context.Context, e entry) error {
	if e.Of == "" && !e.reused {
		return b.shards[e.shard].add(ctx, e.subject)
	}
	err := b.shards[e.shard].addIfLive(ctx, e)
	if e.Of == "" && (errors.Is(err, backend.ErrSealed) || errors.Is(err, backend.ErrNotFound) && !errors.Is(err, backend.ErrLost)) {
		return errConflict
	}
	if errors.Is(err, backend.ErrLost) {
		return nil // not an error: the log is being recreated after a data loss, and a later Publish adds the subject
	}
	return err
}

// ensureEntry returns the log's catalog entry, creating it if needed. It does not replace the entry of a log being deleted.
func (b *Backend) ensureEntry(ctx context.Context, l backend.Log, read entryReader) (e entry, made bool, err error) {
	b.entries.enter()
	defer b.entries.leave()
	spare := b.config.Server != nil && backend.MainLog(l.Name) != l.Name
	if spare {
		b.config.Server.creating.RLock()
		defer b.config.Server.creating.RUnlock()
	}
	main, err := b.mainEntry(ctx, l.Name)
	if err != nil {
		return e, false, err
	}
	of := main.Incarnation
	if e, err = read(ctx, l.Name); err != nil || e.State != deleted {
		if err == nil && e.Of != of { // this side log belongs to an earlier, deleted main log, so mark it for deletion
			e, err = b.condemn(ctx, e)
		}
		return e, false, err
	}
	if l.Ordered {
		if err := b.requireTTL(ctx); err != nil {
			return e, false, err
		}
	}
	e.Incarnation, e.Ordered, e.State, e.Of = newIncarnation(), l.Ordered, live, of
	e.Unfenced, e.reused = "", e.revision != 0
	if spare && main.State == live && !l.Quiet {
		e.Incarnation = b.shards[b.names.shardOf(l.Name)].takeSpare()
	}
	e.complete(b.names)
	if err := b.makeFirstGroups(ctx, e, l.Groups.All()); err != nil {
		return e, false, err
	}
	e, err = b.catalog.write(ctx, e)
	if errors.Is(err, errConflict) {
		b.dropFirstGroups(ctx, e, l.Groups.All())
	}
	if err == nil && of != "" {
		e, err = b.stillWanted(ctx, e)
	}
	return e, e.State == live, err
}

// DeleteLog implements backend.Admin.
func (b *Backend) DeleteLog(ctx context.Context, log string) error { return b.deleteLog(ctx, log, "") }

// deleteLog implements DeleteLog. To clean up a side log of a deleted main log, pass that main log's unique ID; otherwise pass "". Both
// logs may have been recreated under the same names in the meantime, and the ID keeps us from deleting the new side log.
func (b *Backend) deleteLog(ctx context.Context, log string, of backend.Incarnation) error {
	for {
		e, err := b.catalog.read(ctx, log)
		if err == nil && of != "" && e.Of != of {
			return nil
		}
		if err == nil {
			e, err = b.condemn(ctx, e)
		}
		if err == nil && e.State == deleting {
			_, err = b.finishDelete(ctx, e)
		}
		if err == nil {
			return nil
		}
		if !errors.Is(err, errConflict) {
			return fmt.Errorf("delete log %q: %w", log, err)
		}
	}
}

// condemn marks a live or sealed log as being deleted. It does nothing in other states.
func (b *Backend) condemn(ctx context.Context, e entry) (entry, error) {
	if e.State != live && e.State != sealed {
		return e, nil
	}
	b.late.seal(e.Incarnation)
	e.State = deleting
	return b.catalog.write(ctx, e)
}

// finishDelete removes a log that is marked as being deleted. It removes the subject first, to stop new records, and then the
// consumers, records and side logs. It updates the catalog entry last, because only the entry shows that the deletion is
// unfinished.
func (b *Backend) finishDelete(ctx context.Context, e entry) (entry, error) {
	if err := b.deleteGroups(ctx, &e); err != nil {
		return e, err
	}
	b.shards[e.shard].touch()
	b.endMembers(func(m *member) bool { return m.entry.Incarnation == e.Incarnation })
	if err := b.deleteSideLogs(ctx, e, ""); err != nil {
		return e, err
	}
	e.State = deleted
	return b.catalog.write(ctx, e)
}

// deleteGroups removes the subject of a log, its consumers and its records.
func (b *Backend) deleteGroups(ctx context.Context, e *entry) error {
	end, err := b.late.turn(ctx, e)
	if err != nil {
		return err
	}
	b.dropLateGroups(e, "")
	end()
	if err := b.shards[e.shard].remove(ctx, e.subject); err != nil {
		return err
	}
	stream, err := b.js.Stream(ctx, b.names.shardStream(e.shard))
	if err == nil {
		err = b.empty(ctx, stream, e)
	}
	if err != nil && !errors.Is(err, jetstream.ErrStreamNotFound) {
		return adminError("remove what a log held", err)
	}
	return nil
}

// consumersOf returns the consumers of a log's subject. It fails while any consumer of the stream has no leader.
func (b *Backend) consumersOf(ctx context.Context, e *entry) ([]*jetstream.ConsumerInfo, error) {
	all, err := b.shards[e.shard].allConsumers(ctx)
	return slices.DeleteFunc(all, func(c *jetstream.ConsumerInfo) bool { return c.Config.FilterSubject != e.subject }), err
}

func (b *Backend) empty(ctx context.Context, stream jetstream.Stream, e *entry) error {
	consumers, err := b.consumersOf(ctx, e)
	if err != nil {
		return err
	}
	for _, c := range consumers {
		if err := stream.DeleteConsumer(ctx, c.Name); err != nil && !errors.Is(err, jetstream.ErrConsumerNotFound) {
			return err
		}
		b.forgetConsumer(c.Name)
	}
	return stream.Purge(ctx, jetstream.WithPurgeSubject(e.subject))
}

// Seal implements backend.Admin. It removes the log's subject from the stream, so that publishes fail.
func (b *Backend) Seal(ctx context.Context, log string) error {
	for {
		e, err := b.catalog.fetch(ctx, log)
		if err != nil {
			return fmt.Errorf("seal: %w", err)
		}
		if e.State == live || e.isFenced() && e.Unfenced == live {
			e.State, e.Unfenced = sealed, ""
			if e, err = b.catalog.write(ctx, e); errors.Is(err, errConflict) {
				continue
			}
			if err != nil {
				return fmt.Errorf("seal log %q: %w", log, err)
			}
		}
		b.late.seal(e.Incarnation)
		// Remove the subject even if the log was already sealed, in case the sealing process died before removing it.
		return b.shards[e.shard].remove(ctx, e.subject)
	}
}
