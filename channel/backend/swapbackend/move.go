package swapbackend

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Step performs one step of moving a log to the named backend. It returns a Place that says which backends store the log from now on. The
// caller persists that Place, passes it to Set, and repeats until the result is Place{Home: to}. The Place is unchanged if there is nothing
// to do yet. Every step is idempotent, so another process can resume after a crash.
//
// The groups argument must list all the log's groups, including any about to be removed. Before the next step, every process that uses the
// log must have switched to the new Place. Backend.Joined checks this process, and the caller must check the others.
//
// A move closes the old log for writes, which cannot be undone. So a started move is always completed, even if the target has changed.
func (b *Backend) Step(ctx context.Context, l backend.Log, groups []string, to string) (Place, error) {
	p := b.Place(l.Name)
	p.Ordered = l.Ordered
	switch {
	case len(p.Former) > 0:
		return b.release(ctx, l, groups, p)
	case p.Next != "":
		// Prepare again, to cover groups created since the previous step.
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

// same reports whether the named backends are really one broker. It finds out by comparing the log's unique ID on each of them.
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

// release finishes a move off the oldest backend in p.Former. Once all records there are acked, it deletes the log there and returns p
// without that backend.
func (b *Backend) release(ctx context.Context, l backend.Log, groups []string, p Place) (Place, error) {
	oldest := p.Former[0]
	// Move the side logs first, or the main log might never drain. An ordered log's consumer may have to read a whole side log before it
	// acks anything.
	if carried, err := b.carrySideLogs(backend.ConfirmEmpty(ctx), l.Name, oldest); err != nil || !carried {
		return p, err
	}
	if drained, err := b.Drained(ctx, l.Name, groups, oldest); err != nil || !drained {
		return p, err
	}
	// All groups seem to be drained. Check again in a way that rules out a stale replica, which is too costly to do on every call.
	if drained, err := b.Drained(backend.ConfirmEmpty(ctx), l.Name, groups, oldest); err != nil || !drained {
		return p, err
	}
	if gone, err := b.deleteFormer(ctx, l.Name, oldest); err != nil || !gone {
		return p, err
	}
	p.Former = slices.Clone(p.Former[1:])
	return p, nil
}

// deleteFormer deletes a drained log from its old backend. It refuses if another process has meanwhile created a side log there, whose
// records would be lost.
func (b *Backend) deleteFormer(ctx context.Context, log, member string) (gone bool, _ error) {
	if b.hasLeft == nil {
		return true, b.Forget(ctx, log, member)
	}
	m, err := b.open(member)
	if err != nil {
		return false, err
	}
	return backend.DeleteIf(ctx, m, log, func([]string) (bool, error) {
		sides, err := b.sideLogsOn(ctx, member, log)
		if errors.Is(err, errors.ErrUnsupported) {
			return true, nil
		}
		return !slices.ContainsFunc(sides, func(side string) bool { return backend.MainLog(side) == log }), err
	})
}
