package standalone

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// defaultPartitions returns the number of partitions for a new channel that does not set spec.partitions.
func (l *reconciler) defaultPartitions() int {
	if l.brokers == nil {
		return 0
	}
	return l.brokers.active.Load().Dispatch.Partitions
}

// partition sets the number of partitions of each channel in the given table. An existing channel cannot shrink, because the
// records in its partitions must still be delivered. An ordered channel cannot grow either, because a key would leave its waiting
// events behind in its old partition.
func (s *state) partition(want *channel.Table, otherwise int) error {
	several := func(c *channel.Channel) bool { return c.Partitions > 0 }
	if otherwise == 0 && !slices.ContainsFunc(want.Channels, several) && !slices.ContainsFunc(s.Table.Channels, several) {
		return nil
	}
	had := make(map[string]*channel.Channel, len(s.Table.Channels))
	for _, c := range s.Table.Channels {
		had[c.Log().Name] = c
	}
	for _, c := range want.Channels {
		old := had[c.Log().Name]
		if old == nil {
			c.Partitions = cmp.Or(c.Partitions, otherwise)
			continue
		}
		has := max(old.Partitions, 1)
		switch wants := cmp.Or(c.Partitions, has); {
		case wants == has:
			c.Partitions = old.Partitions
		case c.Ordered:
			return fmt.Errorf("channel %s: spec.partitions cannot change from %d to %d while the channel exists, as events of one key "+
				"would overtake each other; leave it, or send new events to another channel with %d partitions and remove this one", c.Log().Name, has, wants, wants)
		case wants < has:
			return fmt.Errorf("channel %s: it has %d partitions, and cannot have fewer: what is in them has to be delivered; "+
				"spec.partitions may be left out", c.Log().Name, has)
		}
	}
	return nil
}

// fillPartitions enables writes to newly created partitions. It first waits briefly until no delivery uses an older routing table. A
// delivery can start before its record is stored, and with an old table it would assume that the record is in the first partition. The
// caller holds l.mu.
func (l *reconciler) fillPartitions(ctx context.Context, t *channel.Table, epoch uint64) {
	for i := 0; i < observeTries && l.dispatcher.Observed() < epoch; i++ {
		if !sleep.For(ctx, observePoll) {
			break
		}
	}
	if err := l.brokers.grown(t); err != nil {
		l.logger.Error("new partitions get no events until the files are read again", "error", err)
	}
}
