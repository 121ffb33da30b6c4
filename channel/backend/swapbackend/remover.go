package swapbackend

import (
	"context"
	"slices"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

var _ backend.Remover = (*Backend)(nil)

// DeleteIf implements backend.Remover. While the callback runs, the log rejects new records on all its backends.
func (b *Backend) DeleteIf(ctx context.Context, log string, drained backend.Drained) (gone bool, err error) {
	var members []backend.Backend
	for _, name := range b.Place(log).All() {
		m, err := b.open(name)
		if err != nil {
			return false, err
		}
		members = append(members, m)
	}
	if gone, err = deleteOnAll(ctx, members, log, nil, false, drained); gone {
		b.deleted(log)
	}
	return gone, err
}

// deleteOnAll deletes a log on several backends. Writes must be blocked on all of them while drained() runs, so it recurses, nesting one
// DeleteIf call per backend. Start with groups=nil and found=false. These two accumulate the log's groups, and whether any backend has the
// log.
func deleteOnAll(ctx context.Context, members []backend.Backend, log string, groups []string, found bool, drained backend.Drained) (bool, error) {
	if len(members) == 0 {
		if !found {
			return true, nil
		}
		slices.Sort(groups)
		return drained(slices.Compact(groups))
	}
	elsewhere := false
	gone, err := backend.DeleteIf(ctx, members[0], log, func(more []string) (gone bool, err error) {
		elsewhere, err = deleteOnAll(ctx, members[1:], log, append(groups, more...), true, drained)
		return elsewhere, err
	})
	if gone && !elsewhere { // this backend lacks the log, so the callback never ran; continue with the rest
		return deleteOnAll(ctx, members[1:], log, groups, found, drained)
	}
	return gone, err
}
