package membackend

import (
	"context"
	"maps"
	"slices"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Groups implements backend.Lister.
func (b *Backend) Groups(ctx context.Context) (map[string][]string, error) {
	groups := make(map[string][]string)
	err := b.do(ctx, func() error {
		for name, l := range b.store.logs {
			if backend.MainLog(name) == name {
				groups[name] = slices.Collect(maps.Keys(l.groups))
			}
		}
		return nil
	})
	return groups, err
}
