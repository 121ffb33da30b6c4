package standalone

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Processes that share a backend may have different versions of the YAML files. So another process may delete a log or group that
// this process still uses. It may also block writes to a log and then crash. This file recreates such logs and groups.

// refusals collects the logs that need repair: a write failed because the log was missing or closed to writes.
type refusals struct {
	mu   sync.Mutex
	logs map[string]bool
}

func (r *refusals) note(log string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.logs == nil {
		r.logs = make(map[string]bool)
	}
	r.logs[log] = true
}

func (r *refusals) take() (logs map[string]bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	logs, r.logs = r.logs, nil
	return logs
}

// repair recreates the logs and groups that the engine has found missing. The caller holds l.mu.
func (l *reconciler) repair(ctx context.Context) error {
	refused := l.refused.take()
	// Skip the costly search for missing groups on an embedded server, where no other process can have deleted one.
	shared := l.brokers == nil || onExternalBackend(l.brokers.active.Load())
	deaf := shared && errors.Is(l.dispatcher.Err(), backend.ErrNotFound)
	if len(refused) == 0 && !deaf {
		return nil
	}
	isMissing := func(sub *channel.Subscription) bool {
		s, _ := l.dispatcher.State(sub.UID)
		return errors.Is(s.Err, backend.ErrNotFound)
	}
	var channels []*channel.Channel
	for _, c := range l.state.Table.Channels {
		if l.state.behind[c.Namespace] {
			continue
		}
		if refused[c.LogName()] || deaf && slices.ContainsFunc(c.Subscriptions, isMissing) {
			l.logger.Info("another process has removed what this one still works with; making it again, unless it has moved", "channel", c.LogName())
			channels = append(channels, c)
		}
	}
	return l.restore(ctx, channels)
}

// restore recreates the logs and groups of the given channels, which may have been deleted or closed to writes.
func (l *reconciler) restore(ctx context.Context, channels []*channel.Channel) error {
	for _, c := range channels {
		// brokers.swap routes each log to its backend, but forgets the route when the log is deleted. Set the route again.
		if p, placed := l.state.Places[c.LogName()]; placed && l.brokers != nil {
			if err := l.brokers.swap.Set(c.LogName(), p); err != nil {
				return err
			}
		}
	}
	return l.ensure(ctx, channels, nil)
}
