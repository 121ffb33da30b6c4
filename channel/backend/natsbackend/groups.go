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
		// The stream does not exist yet, and adding any subject creates it. Use the placeholder subject that belongs to no log. The log's
		// own subject would be unsafe, because DeleteIf may have removed it to block writes.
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

// beginsWithin is the longest that NATS takes to start a new consumer. Until then, the consumer is listed but would miss new records.
const beginsWithin = 10 * time.Second

// awaitBegin waits until a new consumer has chosen its start sequence. In a cluster the consumer is visible before that, and
// would skip records published in the meantime. Only a started consumer answers pull requests, so awaitBegin sends a pull request
// as a probe. The probe is malformed on purpose, so that it fetches nothing.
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

// lacksPending detects a false report of zero unacked records, which a newly elected NATS leader gives until it has loaded its state.
// Trusting it could make a log seem empty, or reorder records.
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
			// A NATS node that is still loading the consumer omits the cluster info, or wrongly reports no pending acks. Ask again in that
			// case.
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
		case err == nil: // the missing stream exists by now, so look for the consumer again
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
