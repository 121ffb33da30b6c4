package membackend

import (
	"context"
	"maps"
	"slices"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

var _ backend.Remover = (*Backend)(nil)

// DeleteIf implements backend.Remover.
func (b *Backend) DeleteIf(ctx context.Context, name string, drained backend.Drained) (gone bool, err error) {
	var l *log
	var fence int
	var groups []string
	err = b.do(ctx, func() error {
		if l = b.store.logs[name]; l == nil {
			delete(b.store.lost, name)
			return nil
		}
		if l.fence == 0 {
			l.fences++
			l.fence = l.fences
		}
		fence, groups = l.fence, slices.Sorted(maps.Keys(l.groups))
		return nil
	})
	if err != nil || l == nil {
		return err == nil, err
	}
	empty, failed := drained(groups)
	err = b.do(context.WithoutCancel(ctx), func() error {
		switch now := b.store.logs[name]; {
		case now != l:
			gone = now == nil
		case l.fence != fence:
		case empty && failed == nil:
			b.store.deleteLog(name)
			delete(b.store.lost, name)
			gone = true
		default:
			l.fence = 0
		}
		return failed
	})
	return gone, err
}

// isFenced reports whether DeleteIf is blocking publishes to the log. For a side log it checks the main log. s.mu must be held.
func (s *Store) isFenced(name string) bool {
	main := s.logs[backend.MainLog(name)]
	return main != nil && main.fence != 0
}
