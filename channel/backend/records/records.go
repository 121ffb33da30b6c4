// Package records reads the records that a group has yet to settle in a log, and carries them to other logs.
//
//	All      shows the records of a side log, the oldest first, and leaves them where they are
//	Carry    hands out the records of any log; a record is settled once it is stored elsewhere
//	Carrier  does so in several turns
//
// A program that ends meanwhile, or a broker that fails, loses nothing: a record that was stored elsewhere and
// not settled is carried again. Dedup lets the other log drop it then.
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

// All returns the unsettled records of a side log behind a position, in the order of the log. There are none if
// the log does not exist. An error ends the records.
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

// OfGroup is All for one group of a channel's log: see backend.GroupBrowser. The error is errors.ErrUnsupported if the
// backend cannot show these records.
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

// receiveAll is All for a backend that cannot show records. It receives all of them, as they come in any order,
// and gives them back.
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

// Options of Carry.
type Options struct {
	// Only selects the records to carry. nil: all records present when Carry is called, up to Most.
	Only map[backend.Position]bool
	Most int64 // 0: any number
	// AtOnce limits how many records are carried at a time. 0: one after the other, in their order.
	AtOnce int
	// ByKey carries records with a Key one after the other, whatever AtOnce is: the log is Ordered.
	ByKey bool
	// Time limits for how long records are received. A record that has been received is still carried. 0: until all records have come.
	Time time.Duration
}

var (
	// ErrStays is returned by a function that Carry calls if a record is to stay where it is.
	ErrStays = errors.New("the record stays in its log")
	// ErrHeld says that other members of the group hold some of the records.
	ErrHeld = errors.New("others work on some of these events just now: ask again when that is over")
)

const (
	// patience is how long Carry waits for a record that the log still has. A broker may need seconds
	// to assign records to a new member, or to hand out again a record that another member gave back.
	patience = 10 * time.Second
	// look is how often Carry asks meanwhile whether the log still has it.
	look = time.Second
)

// Carry receives the records that a group has yet to settle in a log, and calls store with each. A record is
// settled once store has returned nil; all others go back to the group.
//
// Carry returns when all records have come, or with the first error of store other than ErrStays,
// or when ctx ends. It awaits the calls of store that are under way then; their context ends at
// once, so that none of them keeps waiting.
func Carry(
	ctx context.Context, b backend.Backend, log, group string, o Options, store func(context.Context, *backend.Delivery) error,
) error {
	var c Carrier
	return errors.Join(c.Carry(ctx, b, log, group, o, store), c.Close())
}

// Carrier carries the records of one group in turns that Options.Time limits. It stays a member of the group between
// them, as a broker may need longer than a turn to give a new member its first record. The zero value is ready for use.
type Carrier struct{ member backend.Subscription }

// IsOpen reports whether the last turn has ended because its time was up. Then another turn or Close has to follow.
func (c *Carrier) IsOpen() bool { return c.member != nil }

// Close gives the records back to the group that were not carried.
func (c *Carrier) Close() error {
	if c.member == nil {
		return nil
	}
	member := c.member
	c.member = nil
	return member.Close()
}

// Carry is the function Carry for one turn.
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
		// Records that stay are held until the end, so that they do not come again.
		member, err := b.Subscribe(ctx, log, group, backend.Options{Window: atOnce + int(lag.Records)})
		if err != nil {
			return ignoreGone(err)
		}
		c.member = member
	}
	s := c.member

	carried, ending := errgroup.WithContext(ctx)
	carried.SetLimit(atOnce)
	receiving, cancel := ending, func() {}
	if o.Time > 0 {
		receiving, cancel = context.WithTimeout(ending, o.Time)
	}
	defer cancel()
	var failed error
	for left > 0 && failed == nil {
		var d *backend.Delivery
		if d, err = next(receiving, b, log, group, s); d == nil {
			break
		}
		if o.Only != nil && !o.Only[d.Position()] {
			continue
		}
		left--
		carry := func() error {
			if ending.Err() != nil {
				return nil // it ended while the record waited for its turn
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
		if o.ByKey && d.Key != "" {
			failed = carry()
		} else {
			carried.Go(carry)
		}
	}
	timeIsUp := receiving.Err() != nil
	if failed = cmp.Or(carried.Wait(), failed); failed != nil {
		return failed
	}
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case timeIsUp:
		goesOn = true
		return nil
	}
	return err
}

// next returns the next record, or nil if the log has none.
func next(ctx context.Context, b backend.Backend, log, group string, s backend.Subscription) (*backend.Delivery, error) {
	for end := time.Now().Add(patience); ctx.Err() == nil; {
		soon, cancel := context.WithTimeout(ctx, look)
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

// Again returns a record that was received, to be stored in another log. Stored twice there, it has the same Dedup.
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
