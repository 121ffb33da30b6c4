package natsbackend

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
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

// entryReader looks up a log's catalog entry. It is either catalog.read or catalog.probable.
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

// addSubject adds a new log's subject to its stream, so that the log accepts records. For a side log or a recently deleted name,
// it also checks that the log was not deleted meanwhile. Other logs skip that check, because startup creates thousands of them.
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
	of, err := b.mainIncarnation(ctx, l.Name)
	if err != nil {
		return e, false, err
	}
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

// deleteLog implements DeleteLog. If the parameter "of" is set, log is deleted only if it is a side log of that incarnation.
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
		err = b.empty(ctx, stream, e.subject)
	}
	if err != nil && !errors.Is(err, jetstream.ErrStreamNotFound) {
		return adminError("remove what a log held", err)
	}
	return nil
}

// consumersOf returns the consumers of a log's subject.
func consumersOf(ctx context.Context, stream jetstream.Stream, subject string) (all []*jetstream.ConsumerInfo, _ error) {
	list := stream.ListConsumers(ctx)
	for i := range list.Info() {
		if i.Config.FilterSubject == subject {
			all = append(all, i)
		}
	}
	return all, list.Err()
}

func (b *Backend) empty(ctx context.Context, stream jetstream.Stream, subject string) error {
	consumers, err := consumersOf(ctx, stream, subject)
	if err != nil {
		return err
	}
	for _, c := range consumers {
		if err := stream.DeleteConsumer(ctx, c.Name); err != nil && !errors.Is(err, jetstream.ErrConsumerNotFound) {
			return err
		}
		b.forgetConsumer(c.Name)
	}
	return stream.Purge(ctx, jetstream.WithPurgeSubject(subject))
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

// EnsureGroup implements backend.Admin.
func (b *Backend) EnsureGroup(ctx context.Context, log string, g backend.Group) error {
	for late := 1; ; late++ {
		err := b.ensureGroup(ctx, log, g)
		if err == nil || !shouldRetry(ctx, err, late) {
			return err
		}
	}
}

func (b *Backend) ensureGroup(ctx context.Context, log string, g backend.Group) error {
	e, err := b.entryOf(ctx, log)
	if err != nil {
		return fmt.Errorf("ensure group %s: %w", g.Name, err)
	}
	return b.ensureGroupOf(ctx, e, g.Name)
}

func (b *Backend) ensureGroupOf(ctx context.Context, e entry, group string) (err error) {
	if b.late.appliesTo(&e) {
		err = b.ensureLateGroup(ctx, e, group)
	} else {
		err = b.ensureConsumer(ctx, e, group)
	}
	if err != nil {
		return adminError(fmt.Sprintf("ensure group %s of log %q", group, e.Name), err)
	}
	if _, own, _, side := backend.ParseSideLog(e.Name); side && own == group {
		b.catalog.noteGroup(e)
	}
	return nil
}

// ensureConsumer creates a group's consumer if it does not exist.
func (b *Backend) ensureConsumer(ctx context.Context, e entry, group string) error {
	name, strangers := consumer(e.Incarnation, group), b.consumers.strangers.Load()
	// Check first, because a create request makes the server write a file even if the consumer exists.
	i, err := b.consumerInfo(ctx, e.shard, name)
	if err == nil && i.TimeStamp.Sub(i.Created) > beginsWithin {
		b.sawConsumer(&e, name, group, strangers)
		return b.markConsumer(ctx, e.shard, i)
	}
	if errors.Is(err, backend.ErrNotFound) {
		if err = b.dropDeletionNote(ctx, name); err == nil {
			err = b.createConsumer(ctx, e, group)
		}
	}
	if errors.Is(err, jetstream.ErrStreamNotFound) && e.State == live {
		// Create the missing stream by adding its placeholder (anchor) subject. Leave the log's own subject for Publish to add,
		// because Publish knows not to do so while DeleteIf has sealed the log.
		if err = b.shards[e.shard].add(ctx, b.names.anchorSubject(e.shard)); err == nil {
			err = b.createConsumer(ctx, e, group)
		}
	}
	if err == nil {
		b.sawConsumer(&e, name, group, strangers)
		err = b.awaitBegin(ctx, e.shard, name)
	}
	return err
}

// beginsWithin is the longest that a new consumer can be visible before it has chosen its start sequence.
const beginsWithin = 10 * time.Second

// awaitBegin waits until a new consumer has chosen its start sequence. In a cluster the consumer is visible before that, and
// would skip records published in the meantime. Only a started consumer answers pull requests, so awaitBegin probes with one. The
// probe is malformed on purpose, so that it fetches nothing.
func (b *Backend) awaitBegin(ctx context.Context, shard int, consumer string) error {
	if b.config.Server != nil {
		return nil // only a cluster needs the wait, and an embedded server is never clustered
	}
	ctx, cancel := context.WithTimeout(ctx, b.config.RequestTimeout)
	defer cancel()
	backoff := sleep.Backoff{First: beginPoll, Max: time.Second}
	for {
		wait := backoff.Next()
		try, cancel := context.WithTimeout(ctx, 4*wait) // the server may drop a request while the consumer starts
		_, err := b.nc.RequestWithContext(try, b.next+b.names.shardStream(shard)+"."+consumer, []byte("{"))
		cancel()
		if err == nil {
			return b.markNewConsumer(ctx, shard, consumer)
		}
		if !errors.Is(err, nats.ErrNoResponders) && !errors.Is(err, context.DeadlineExceeded) {
			return err
		}
		if !sleep.For(ctx, wait) {
			return contextError(ctx)
		}
	}
}

// beginPoll is the initial interval for polling a consumer that has not started yet.
const beginPoll = 5 * time.Millisecond

// createConsumer creates a consumer that starts after the log's last record.
func (b *Backend) createConsumer(ctx context.Context, e entry, group string) error {
	c := jetstream.ConsumerConfig{
		Durable:       consumer(e.Incarnation, group),
		Description:   group,
		FilterSubject: e.subject,
		DeliverPolicy: jetstream.DeliverNewPolicy,
		AckPolicy:     jetstream.AckExplicitPolicy,
		AckWait:       b.config.AckWait,
		MaxDeliver:    -1,
		MaxAckPending: -1, // unlimited, because each subscription limits its own unacked records
	}
	if b.config.trims() {
		// Start at an explicit sequence. With DeliverNew, a new leader that lacks the consumer's state would skip to the stream's end.
		last, err := b.shards[e.shard].find(ctx, fields{"last_by_subj": e.subject})
		if err != nil {
			return err
		}
		c.DeliverPolicy, c.OptStartSeq = jetstream.DeliverByStartSequencePolicy, last.sequence+1
	}
	err := b.shards[e.shard].createConsumer(ctx, c)
	if errors.Is(err, jetstream.ErrConsumerExists) || hasCode(err, codeConsumerExists) ||
		hasCode(err, codeConsumerNameExists) {
		return nil // an existing consumer is good enough, even if its settings differ
	}
	return err
}

// DeleteGroup implements backend.Admin.
func (b *Backend) DeleteGroup(ctx context.Context, log, group string) error {
	e, err := b.catalog.read(ctx, log)
	if err != nil {
		return fmt.Errorf("delete group %s: %w", group, err)
	}
	if e.State == deleted {
		return nil
	}
	name := consumer(e.Incarnation, group)
	if err := b.deleteConsumer(ctx, &e, name, group); err != nil {
		return adminError(fmt.Sprintf("delete group %s of log %q", group, log), err)
	}
	b.shards[e.shard].touch()
	b.endMembers(func(m *member) bool { return m.consumer == name })
	return b.deleteSideLogs(ctx, e, group)
}

// deleteConsumer deletes a group's consumer.
func (b *Backend) deleteConsumer(ctx context.Context, e *entry, name, group string) error {
	end, err := b.late.turn(ctx, e)
	if err != nil {
		return err
	}
	defer end()
	b.dropLateGroups(e, group)
	if err := b.noteDeletion(ctx, name); err != nil {
		return err
	}
	err = b.js.DeleteConsumer(ctx, b.names.shardStream(e.shard), name)
	if err != nil && !errors.Is(err, jetstream.ErrConsumerNotFound) && !errors.Is(err, jetstream.ErrStreamNotFound) {
		return err
	}
	b.forgetConsumer(name)
	return nil
}

// Lag implements backend.Admin.
func (b *Backend) Lag(ctx context.Context, log, group string) (backend.Lag, error) {
	lag, err := b.readLag(ctx, log, group)
	if lag.Records > 0 || backend.IgnoreNotFound(err) != nil || !b.needsFence(log) || b.isProvenEmpty(ctx, log) {
		return lag, err
	}
	if !sleep.For(ctx, stepDownPause) {
		return lag, contextError(ctx)
	}
	return b.readLag(ctx, log, group)
}

// readLag queries a group's lag once. In a cluster, the answer may come from a node with stale state.
func (b *Backend) readLag(ctx context.Context, log, group string) (backend.Lag, error) {
	e, err := b.entryOf(ctx, log)
	if err != nil {
		return backend.Lag{}, fmt.Errorf("lag: %w", err)
	}
	name := consumer(e.Incarnation, group)
	if b.late.has(e.Incarnation, name) {
		return backend.Lag{}, nil
	}
	i, err := b.groupInfo(ctx, &e, name, group)
	if err != nil {
		return backend.Lag{}, fmt.Errorf("lag of group %s of log %q: %w", group, log, err)
	}
	lag := backend.Lag{Records: int64(i.NumPending) + int64(i.NumAckPending)}
	// The oldest unacked record is the log's first record above the ack floor.
	floor := ackFloor(i)
	if lag.Records == 0 {
		// Do not trust a count of 0, because the server updates the count only after confirming a publish. A false 0 could make
		// the caller delete a log that is not empty. Assume that there is one record, and look for it below.
		lag.Records, floor = 1, max(floor, i.Delivered.Stream)
	}
	oldest, err := b.nextRecord(ctx, &e, floor+1)
	if err != nil {
		return lag, fmt.Errorf("see the oldest record: %w", err)
	}
	if oldest == nil {
		return backend.Lag{}, nil // no unacked record is left
	}
	lag.Oldest = oldest.Stored
	return lag, nil
}

// lacksPending reports whether a consumer claims to have no unacked records although its ack floor shows otherwise. A new leader
// answers this way until it has loaded its state. Trusting the answer could make a log seem drained, or deliver records out of
// order.
func lacksPending(i *jetstream.ConsumerInfo) bool {
	return i.NumAckPending == 0 && i.AckFloor.Consumer < i.Delivered.Consumer
}

// consumerInfo returns the state of a group's consumer, or ErrNotFound if the consumer is permanently gone. A lost stream returns
// a different error, because the stream may be restored with its consumers.
func (b *Backend) consumerInfo(ctx context.Context, shard int, name string) (*jetstream.ConsumerInfo, error) {
	look := func(ctx context.Context) (jetstream.Consumer, error) {
		for began := time.Now(); ; {
			c, err := b.js.Consumer(ctx, b.names.shardStream(shard), name)
			if err != nil || b.config.Replicas == 1 {
				return c, err
			}
			// Accept only a complete answer. A node that is still loading the consumer reports no cluster info or no pending acks.
			if i := c.CachedInfo(); i.Cluster != nil && (!lacksPending(i) || time.Since(began) > b.config.RequestTimeout/askTries/2) {
				return c, nil
			}
			if !sleep.For(ctx, 10*time.Millisecond) {
				return nil, ctx.Err()
			}
		}
	}
	c, err := ask(ctx, b.catalog.requests, b.config.RequestTimeout, look)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		var stream jetstream.Stream
		stream, err = b.shards[shard].stream(ctx)
		switch {
		case err == nil && stream == nil:
			return nil, backend.ErrNotFound
		case err == nil: // the stream has just been created, so ask again
			c, err = ask(ctx, b.catalog.requests, b.config.RequestTimeout, look)
		}
	}
	if errors.Is(err, jetstream.ErrConsumerNotFound) {
		return nil, backend.ErrNotFound
	}
	if err != nil {
		return nil, adminError("ask for consumer", err)
	}
	return c.CachedInfo(), nil
}
