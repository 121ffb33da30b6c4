package channellog

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/kube/internal/inventory"
)

// AdminTimeout limits the backend calls of one reconciliation.
const AdminTimeout = 30 * time.Second

// BacklogOn returns the backlog of groups on one backend.
func BacklogOn(ctx context.Context, all *swapbackend.Backend, id string, groups []channel.Group) (channel.Backlog, error) {
	m, err := MemberOf(all, id)
	if err != nil {
		return channel.Backlog{}, err
	}
	left, err := channel.BacklogOf(ctx, m, groups...)
	if errors.Is(err, backend.ErrNotFound) {
		return channel.Backlog{}, nil // the groups do not exist yet, or were deleted
	}
	return left, err
}

// MemberOf returns the backend with the given ID, or ErrUnavailable if it is not open.
func MemberOf(all *swapbackend.Backend, id string) (backend.Backend, error) {
	if m := all.Member(id); m != nil {
		return m, nil
	}
	return nil, fmt.Errorf("backend %s, which has logs, is not open: %w", id, backend.ErrUnavailable)
}

// Contents summarizes the records that the backends store for a group.
type Contents struct {
	Exists  bool
	Records int64 // includes dead letters
	Oldest  time.Time
}

// ContentsOf counts a consumer group's records on all backends of its log.
func ContentsOf(ctx context.Context, all *swapbackend.Backend, e *inventory.Entry) (is Contents, _ error) {
	for _, id := range PlaceOf(&e.Place, false).All() {
		m, err := MemberOf(all, id)
		if err != nil {
			return is, err
		}
		left, err := channel.BacklogOf(ctx, m, PartitionsAt(&e.Place, e.Log, e.Group)...)
		if backend.IgnoreNotFound(err) != nil {
			return is, fmt.Errorf("count the stored events of %s: %w", e.Log, err)
		}
		is = Contents{is.Exists || err == nil, is.Records + left.Unsettled.Records + left.Kept.Records, sidelog.Older(is.Oldest, left.Oldest())}
	}
	return is, nil
}
