package natsbackend

import (
	"context"
	"errors"
	"fmt"

	"github.com/nats-io/nats.go/jetstream"
)

// Groups implements backend.Lister.
func (b *Backend) Groups(ctx context.Context) (map[string][]string, error) {
	bySubject, shards := make(map[string]entry), make(map[int]bool)
	err := b.catalog.since(ctx, b.names.logEntries(), 0, func(e entry) error {
		if e.State == live || e.State == sealed {
			bySubject[e.subject], shards[e.shard] = e, true
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("list groups: %w", err)
	}
	groups := make(map[string][]string)
	for shard := range shards {
		consumers, err := b.shards[shard].allConsumers(ctx)
		if errors.Is(err, jetstream.ErrStreamNotFound) {
			continue
		}
		if err != nil {
			return nil, adminError("list groups", err)
		}
		for _, c := range consumers {
			// Skip consumers that other programs created.
			if e, ok := bySubject[c.Config.FilterSubject]; ok && c.Name == consumer(e.Incarnation, c.Config.Description) {
				groups[e.Name] = append(groups[e.Name], c.Config.Description)
			}
		}
	}
	return groups, nil
}
