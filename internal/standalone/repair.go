package standalone

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Processes that share a backend read an edit at different times, or never. So another process may have deleted a log or group
// that this process still uses, or may have crashed after fencing it. This process then recreates the log or group, and deletes
// it only once it is removed from its own files.

// refusals collects the logs that have rejected a record since the last repair because they were missing or sealed.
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
	// Checking every subscription has a cost, so skip it on an embedded server, where no other process deletes anything.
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

// restore recreates the logs and groups of the given channels, which may have been deleted or fenced.
func (l *reconciler) restore(ctx context.Context, channels []*channel.Channel) error {
	for _, c := range channels {
		if p, placed := l.state.Places[c.LogName()]; placed && l.brokers != nil { // deleting a log also erased its placement
			if err := l.brokers.swap.Set(c.LogName(), p); err != nil {
				return err
			}
		}
	}
	return l.ensure(ctx, channels, nil)
}
