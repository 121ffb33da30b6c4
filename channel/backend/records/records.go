// Package records reads a group's unacked records, and moves them to other logs.
//
//	All      iterates over the records of a side log, oldest first, without consuming them
//	Carry    passes the records of any log to a function that stores them elsewhere, and then acks them
//	Carrier  is like Carry, but works in several time-limited calls
//
// A crash or a broker failure loses nothing: a record that was copied but not acked is copied again, and Record.Dedup lets the
// destination drop the duplicate.
package records

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// All iterates over the unacked records of a side log after a position, in log order. A missing log yields nothing. An error ends
// the iteration.
func All(ctx context.Context, b backend.Backend, log string, after backend.Position) iter.Seq2[*backend.Delivery, error] {
	return func(yield func(*backend.Delivery, error) bool) {
		more := true
		show := func(d *backend.Delivery) bool {
			more = yield(d, nil)
			return more
		}
		err := errors.ErrUnsupported
		if browser, ok := b.(backend.Browser); ok {
			err = browser.Browse(ctx, log, after, show)
		}
		if errors.Is(err, errors.ErrUnsupported) {
			err = receiveAll(ctx, b, log, after, show)
		}
		if more && err != nil && !errors.Is(err, backend.ErrNotFound) {
			yield(nil, err)
		}
	}
}

// OfGroup is like All, for one group of a channel's log. It yields errors.ErrUnsupported unless b is a backend.GroupBrowser.
func OfGroup(ctx context.Context, b backend.Backend, log, group string, after backend.Position) iter.Seq2[*backend.Delivery, error] {
	return func(yield func(*backend.Delivery, error) bool) {
		more, err := true, errors.ErrUnsupported
		if browser, ok := b.(backend.GroupBrowser); ok {
			err = browser.BrowseGroup(ctx, log, group, after, func(d *backend.Delivery) bool {
				more = yield(d, nil)
				return more
			})
		}
		if more && ignoreGone(err) != nil {
			yield(nil, err)
		}
	}
}

// receiveAll implements All for a backend that cannot browse. Records may arrive in any order, so it receives all of them,
// returns them to the broker unacked, and sorts them.
func receiveAll(ctx context.Context, b backend.Backend, log string, after backend.Position, show func(*backend.Delivery) bool) error {
	_, group, _, _ := backend.ParseSideLog(log)
	var all []*backend.Delivery
	err := Carry(ctx, b, log, group, Options{}, func(_ context.Context, d *backend.Delivery) error {
		if d.Incarnation != after.Incarnation || compare(d.Position(), after) > 0 {
			all = append(all, d)
		}
		return ErrStays
	})
	slices.SortFunc(all, func(a, b *backend.Delivery) int { return compare(a.Position(), b.Position()) })
	for _, d := range all {
		if !show(d) {
			return nil
		}
	}
	return err
}

func compare(a, b backend.Position) int {
	return cmp.Or(cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Offset, b.Offset))
}

// Options configures Carry.
type Options struct {
	// Only, if set, restricts Carry to the records at these positions. Otherwise Carry moves the current backlog, up to Options.Most.
	Only map[backend.Position]bool
	Most int64 // maximum number of records; 0 means no limit
	// AtOnce is how many records are moved concurrently. With 0 they are moved one at a time, in order.
	AtOnce int
	// InOrder starts a record's move only when the previous record is sent: see backend.Pipelined. If the store function does not publish
	// with its context, the records are moved one at a time.
	InOrder bool
	// ByKey is InOrder for the records that have a Key, and moves the records of one key one at a time. Set it for an Ordered log.
	ByKey bool
	// Time limits how long Carry receives records. Records already received are still moved. 0 means no limit.
	Time time.Duration
}

var (
	// ErrStays is returned by Carry's store function to leave a record unacked in its log.
	ErrStays = errors.New("the record stays in its log")
	// ErrHeld means that other members of the group are processing some of the records.
	ErrHeld = errors.New("others work on some of these events just now: ask again when that is over")
)

const (
	// receiveTimeout is how long Carry waits for a record that is still in the log. A broker may need seconds to assign records
	// to a new member, or to redeliver a record that another member returned.
	receiveTimeout = 10 * time.Second
	// pollInterval is how often a waiting Carry checks whether the log still has unacked records.
	pollInterval = time.Second
	// stallAfter is how long a move may get no record, although its log has unread records.
	stallAfter = time.Minute
)

func stalled(log string) error {
	return fmt.Errorf("stalled: log %s has records to move, but its backend has handed out none for a minute; check the backend's servers and limits", log)
}

// Carry receives a group's unacked records and calls store with each. A record is acked if store returns nil, and otherwise
// returns to the group.
//
// Carry returns when all records are handled, when store returns an error other than ErrStays, or when ctx ends. In the last two
// cases it cancels the calls of store in flight, and waits for them.
func Carry(
	ctx context.Context, b backend.Backend, log, group string, o Options, store func(context.Context, *backend.Delivery) error,
) error {
	var c Carrier
	return errors.Join(c.Carry(ctx, b, log, group, o, store), c.Close())
}

// Carrier moves the records of one group in several calls, each limited by Options.Time. It stays subscribed between the calls,
// because a broker may need longer than one call to serve a new member. The zero value is ready for use.
type Carrier struct {
	member   backend.Subscription
	received time.Time // when the member last got a record, or subscribed
}

// IsOpen reports whether the last Carry ran out of time and is still subscribed. If so, call Carry again, or Close.
func (c *Carrier) IsOpen() bool { return c.member != nil }

// Close ends the subscription, which returns the remaining records to the group.
func (c *Carrier) Close() error {
	if c.member == nil {
		return nil
	}
	member := c.member
	c.member = nil
	return member.Close()
}

// Carry is like the package's function Carry, but stays subscribed if o.Time runs out.
func (c *Carrier) Carry(
	ctx context.Context, b backend.Backend, log, group string, o Options, store func(context.Context, *backend.Delivery) error,
) (err error) {
	goesOn := false
	defer func() {
		if !goesOn {
			err = errors.Join(err, c.Close())
		}
	}()
	lag, err := b.Lag(ctx, log, group)
	left := lag.Records
	switch {
	case o.Only != nil:
		left = min(left, int64(len(o.Only)))
	case o.Most > 0:
		left = min(left, o.Most)
	}
	if err != nil || left == 0 {
		return ignoreGone(err)
	}
	atOnce := max(1, o.AtOnce)
	if c.member == nil {
		// We cannot nack the records that we skip, because the broker would send them straight back. They stay unacked until Close, so
		// allow as many unacked records as the whole backlog.
		member, err := b.Subscribe(ctx, log, group, backend.Options{Window: atOnce + int(lag.Records)})
		if err != nil {
			return ignoreGone(err)
		}
		c.member, c.received = member, time.Now()
	}
	s := c.member

	carried, ending := errgroup.WithContext(ctx)
	carried.SetLimit(atOnce)
	receiving, cancel := ending, func() {}
	if o.Time > 0 {
		receiving, cancel = context.WithTimeout(ending, o.Time)
	}
	defer cancel()
	inOrder := pipeline{moves: carried}
	for left > 0 {
		var d *backend.Delivery
		if d, err = next(receiving, b, log, group, s); d == nil {
			break
		}
		c.received = time.Now()
		if o.Only != nil && !o.Only[d.Position()] {
			continue
		}
		left--
		carry := func(ending context.Context) error {
			if ending.Err() != nil {
				return nil // cancelled while the record waited for a free slot
			}
			err := store(ending, d)
			if err == nil {
				err = s.Ack(d)
			}
			if errors.Is(err, ErrStays) {
				return nil
			}
			return err
		}
		switch {
		case o.ByKey && d.Key != "":
			inOrder.send(ending, d.Key, carry)
		case o.InOrder:
			inOrder.send(ending, "", carry)
		default:
			carried.Go(func() error { return carry(ending) })
		}
	}
	timeIsUp := receiving.Err() != nil
	if failed := carried.Wait(); failed != nil {
		return failed
	}
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case timeIsUp && lag.Unread > 0 && time.Since(c.received) >= stallAfter:
		return stalled(log)
	case timeIsUp:
		goesOn = true
		return nil
	}
	return err
}

// next returns the next record, or nil if the log has none.
func next(ctx context.Context, b backend.Backend, log, group string, s backend.Subscription) (*backend.Delivery, error) {
	for end := time.Now().Add(receiveTimeout); ctx.Err() == nil; {
		soon, cancel := context.WithTimeout(ctx, pollInterval)
		d, err := s.Receive(soon)
		cancel()
		if err == nil || ctx.Err() != nil || !errors.Is(err, context.DeadlineExceeded) {
			return d, ignoreGone(err)
		}
		lag, err := b.Lag(ctx, log, group)
		if err != nil || lag.Records == 0 {
			return nil, ignoreGone(err)
		}
		if !time.Now().Before(end) {
			return nil, ErrHeld
		}
	}
	return nil, ctx.Err()
}

// Again copies a received record for publishing to another log. Its Dedup derives from d's position, so retries are deduplicated.
func Again(d *backend.Delivery) *backend.Record {
	r := d.Record
	r.Dedup = fmt.Sprintf("again-%s-%d-%d", d.Incarnation, d.Partition, d.Offset)
	return &r
}

func ignoreGone(err error) error {
	if errors.Is(err, backend.ErrNotFound) {
		return nil
	}
	return err
}
