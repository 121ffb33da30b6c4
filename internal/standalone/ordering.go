package standalone

import (
	"context"
	"errors"
	"maps"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
)

// keepOrdering handles files that change a channel's spec.ordering, which is not allowed. An error at startup would stop all delivery, so
// we log a warning and put the old ordering back into the wanted table. Later reloads do this only for those same channels; changing
// another channel's ordering is then an error.
func (l *reconciler) keepOrdering(ctx context.Context, want *channel.Table) error {
	known := byLog(&l.state.Table)
	if l.dispatcher.Epoch() > 0 {
		for _, c := range want.Channels {
			if old := known[c.Log().Name]; old != nil && l.misordered[c.Log().Name] {
				c.Ordered = old.Ordered
			}
		}
		maps.DeleteFunc(l.misordered, func(log string, _ bool) bool { return known[log] == nil })
		return nil
	}
	l.misordered = make(map[string]bool)
	for _, c := range want.Channels {
		log, ordered := c.Log().Name, c.Ordered
		if old := known[log]; old != nil {
			ordered = old.Ordered
		} else if teller, ok := l.backend.(backend.OrderTeller); ok && c.Ordered {
			is, err := teller.IsOrdered(ctx, log)
			if err != nil && !errors.Is(err, backend.ErrNotFound) && !errors.Is(err, errors.ErrUnsupported) {
				return err
			}
			ordered = is || err != nil
		}
		if ordered == c.Ordered {
			continue
		}
		c.Ordered, l.misordered[log] = ordered, true
		now := "Unordered"
		if ordered {
			now = "PerKey"
		}
		l.logger.Warn("spec.ordering cannot change while the channel exists: its events are delivered as before. Remove the channel "+
			"from the files, wait until it is drained, and add it again", "channel", log, "ordering", now)
	}
	return nil
}
