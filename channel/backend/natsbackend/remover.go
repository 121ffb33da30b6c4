package natsbackend

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// DeleteIf must block writes while it checks that a log is empty. We call this block a fence, and set it in two steps. First we mark the
// log in the catalog. Then we remove the subjects of the log and its side logs from their streams. Without the mark, a publisher would just
// add the missing subject back. That is also how the subjects return once the fence is removed.
//
// Another process may remove the fence just as we delete the log. Both compare-and-swap the catalog entry, so only one succeeds.

var _ backend.Remover = (*Backend)(nil)

// DeleteIf implements backend.Remover.
func (b *Backend) DeleteIf(ctx context.Context, log string, drained backend.Drained) (gone bool, err error) {
	e, err := b.fence(ctx, log)
	if err == nil && e.isFenced() {
		e, err = b.condemnIf(ctx, e, drained)
	}
	if errors.Is(err, errConflict) { // another process has unsealed the log or is deleting it; find out which
		e, err = b.catalog.read(ctx, log)
	}
	if err == nil && e.State == deleting {
		if e, err = b.finishDelete(ctx, e); errors.Is(err, errConflict) {
			return true, nil // another process finished the deletion
		}
	}
	if err != nil {
		return false, fmt.Errorf("delete log %q: %w", log, err)
	}
	return e.State == deleted, nil
}

func (e *entry) isFenced() bool { return e.State == sealed && e.Unfenced != "" }

// fence marks a log in the catalog as temporarily closed for writes, and returns its entry. It changes nothing if the log already has that
// mark, or is deleted.
func (b *Backend) fence(ctx context.Context, log string) (entry, error) {
	for {
		e, err := b.catalog.read(ctx, log)
		if err != nil || e.isFenced() || e.State != live && e.State != sealed {
			return e, err
		}
		e.State, e.Unfenced = sealed, e.State
		if e, err = b.catalog.write(ctx, e); !errors.Is(err, errConflict) {
			return e, err
		}
	}
}

// condemnIf blocks writes to a log and calls drained. If the log is empty, it marks it for deletion. Otherwise it allows writes again.
func (b *Backend) condemnIf(ctx context.Context, e entry, drained backend.Drained) (entry, error) {
	var groups []string
	var empty bool
	err := b.refuseRecords(ctx, e)
	if err == nil {
		groups, err = b.groupsOf(ctx, e)
	}
	if err == nil {
		empty, err = drained(groups)
	}
	if err == nil && empty {
		return b.condemn(ctx, e)
	}
	lifted, failed := b.lift(context.WithoutCancel(ctx), e)
	if err != nil {
		return e, err
	}
	return lifted, failed
}

// lift removes the temporary write block that DeleteIf put on a log. It returns errConflict if the entry has changed since it was read.
func (b *Backend) lift(ctx context.Context, e entry) (entry, error) {
	e.State, e.Unfenced = e.Unfenced, ""
	e, err := b.catalog.write(ctx, e)
	if err == nil && e.State == live {
		b.late.unseal(e.Incarnation)
	}
	return e, err
}

// refuseRecords removes the subjects of a log and its side logs, so that new publishes fail. It then waits for publishes in flight.
func (b *Backend) refuseRecords(ctx context.Context, e entry) error {
	b.late.seal(e.Incarnation)
	unlock := func() {}
	// A side log that is just being created may accept records right away, because its subject was added in advance (spares.go). Wait until
	// such logs are in the catalog, so that we block them too.
	if s := b.config.Server; s != nil {
		s.creating.Lock()
		unlock = s.creating.Unlock
	}
	sides, err := b.sideLogsOf(ctx, e, "")
	unlock()
	if err != nil {
		return err
	}
	var all errgroup.Group
	for _, l := range append(sides, e) {
		all.Go(func() error {
			s := &b.shards[l.shard]
			if err := s.remove(ctx, l.subject); err != nil {
				return err
			}
			return s.flush(ctx)
		})
	}
	return all.Wait()
}

// flush waits until the stream has stored all records in the server's inbound queue, so that the caller can count them. It sends
// a dummy message through the same queue and waits for the response.
func (s *shard) flush(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, s.b.config.RequestTimeout)
	defer cancel()
	m := nats.NewMsg(s.b.names.anchorSubject(s.number))
	if s.b.catalog.supportsTTL.Load() {
		m.Header.Set(ttlHeader, anchorLife)
	}
	if _, err := s.b.nc.RequestMsgWithContext(ctx, m); err != nil && !errors.Is(err, nats.ErrNoResponders) {
		return adminError("wait for records in flight", err)
	}
	return nil
}

// groupsOf returns the names of a log's groups.
func (b *Backend) groupsOf(ctx context.Context, e entry) (groups []string, _ error) {
	for _, g := range b.late.of(e.Incarnation) {
		groups = append(groups, g.name)
	}
	consumers, err := b.consumersOf(ctx, &e)
	if err != nil && !errors.Is(err, jetstream.ErrStreamNotFound) {
		return nil, adminError("list groups", err)
	}
	for _, c := range consumers {
		groups = append(groups, c.Config.Description)
	}
	slices.Sort(groups)
	return slices.Compact(groups), nil
}
