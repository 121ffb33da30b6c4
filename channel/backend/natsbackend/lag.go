package natsbackend

import (
	"context"
	"fmt"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Lag implements backend.Admin.
func (b *Backend) Lag(ctx context.Context, log, group string) (backend.Lag, error) {
	lag, err := b.readLag(ctx, log, group)
	if lag.Records > 0 || backend.IgnoreNotFound(err) != nil || !b.needsFence(ctx, log) || b.isProvenEmpty(ctx, log) {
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
		// The count can be 0 just after a publish, because the server confirms a record before it counts it. The caller might then delete a
		// log that is not empty. So assume that there is one record, unless the lookup below finds none.
		lag.Records, floor = 1, max(floor, i.Delivered.Stream)
	}
	oldest, err := b.nextRecord(ctx, &e, b.firstUnacked(&e, i, floor))
	if err != nil {
		return lag, fmt.Errorf("see the oldest record: %w", err)
	}
	if oldest == nil {
		return backend.Lag{}, nil // no unacked record is left
	}
	lag.Oldest = oldest.Stored
	if !e.Ordered || i.NumAckPending == 0 { // an ordered log's records may be waiting for a busy leader in another process
		lag.Unread = int64(i.NumPending)
	}
	return lag, nil
}
