package swapbackend

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Step takes a log one step nearer to a member, and returns the place that it is to have then: the
// caller writes that down, calls Set with it, and goes on with the next step until the place is
// Place{Home: to}. Every step may be repeated, also by the successor of a process that died. The
// same place is returned when there is nothing to do just now.
//
// groups are all groups of the log, including groups about to be removed. All processes that use
// the log must have set its place before the next step. Joined reports that for this process; the
// caller must ask the others.
//
// A move that has begun is finished, also when the log is wanted elsewhere by then: a seal cannot be undone.
func (b *Backend) Step(ctx context.Context, l backend.Log, groups []string, to string) (Place, error) {
	p := b.Place(l.Name)
	p.Ordered = l.Ordered
	switch {
	case len(p.Former) > 0:
		return b.release(ctx, l, groups, p)
	case p.Next != "":
		// Groups that were made since.
		if err := b.Prepare(ctx, l, groups, p.Next); err != nil {
			return p, err
		}
		if err := b.SealAt(ctx, l.Name, p.Home); err != nil {
			return p, err
		}
		p.Home, p.Next, p.Former = p.Next, "", []string{p.Home}
		return p, nil
	case p.Home != to:
		same, err := b.same(ctx, l, p.Home, to)
		if err != nil {
			return p, err
		}
		if same {
			p.Home = to
			return p, nil
		}
		if err := b.Prepare(ctx, l, groups, to); err != nil {
			return p, err
		}
		p.Next = to
	}
	return p, nil
}

// same reports whether two members have the very same log: they are two ways to one
// broker.
func (b *Backend) same(ctx context.Context, l backend.Log, members ...string) (bool, error) {
	var first backend.Incarnation
	for i, name := range members {
		m, err := b.on(name)
		var is backend.Incarnation
		if err == nil {
			is, err = m.EnsureLog(ctx, l)
		}
		if err != nil {
			return false, fmt.Errorf("make log %s on backend %s: %w", l.Name, name, err)
		}
		if i == 0 {
			first = is
		} else if is != first {
			return false, nil
		}
	}
	return true, nil
}

// release gives up the oldest place if no records are left there. Side logs leave first: a reader of an
// ordered log may need all of its side log before it settles anything.
func (b *Backend) release(ctx context.Context, l backend.Log, groups []string, p Place) (Place, error) {
	oldest := p.Former[0]
	if carried, err := b.carrySideLogs(ctx, l.Name, oldest); err != nil || !carried {
		return p, err
	}
	if drained, err := b.Drained(ctx, l.Name, groups, oldest); err != nil || !drained {
		return p, err
	}
	if gone, err := b.deleteFormer(ctx, l.Name, oldest); err != nil || !gone {
		return p, err
	}
	p.Former = slices.Clone(p.Former[1:])
	return p, nil
}

// deleteFormer deletes a drained log on a member that it has left, unless another process has made a side log there since.
func (b *Backend) deleteFormer(ctx context.Context, log, member string) (gone bool, _ error) {
	if b.hasLeft == nil {
		return true, b.Forget(ctx, log, member)
	}
	m, err := b.open(member)
	if err != nil {
		return false, err
	}
	return backend.DeleteIf(ctx, m, log, func([]string) (bool, error) {
		sides, err := b.sideLogsOn(ctx, member)
		if errors.Is(err, errors.ErrUnsupported) {
			return true, nil
		}
		return !slices.ContainsFunc(sides, func(side string) bool { return backend.MainLog(side) == log }), err
	})
}
