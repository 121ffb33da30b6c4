package standalone

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Processes that share a backend read an edit at different times, or never. So another process may have deleted a
// log or group that this one still works with, or may have died behind its fence. This process then makes it again,
// and removes it when its own files say so.

// refusals are the logs that have refused a record as missing or sealed, since the last repair.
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

// repair makes the logs and groups again that the engine has missed. It is called with the lock held.
func (l *reconciler) repair(ctx context.Context) error {
	refused := l.refused.take()
	// Nobody else deletes on an embedded server, and asking every subscription is not free.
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

// restore makes the logs and groups of channels of the table that may have been deleted, or fenced.
func (l *reconciler) restore(ctx context.Context, channels []*channel.Channel) error {
	for _, c := range channels {
		if p, placed := l.state.Places[c.LogName()]; placed && l.brokers != nil { // a deletion forgets the place
			if err := l.brokers.swap.Set(c.LogName(), p); err != nil {
				return err
			}
		}
	}
	return l.ensure(ctx, channels, nil)
}
