package natsbackend

import (
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// This file tracks a Backend's members (its open subscriptions) and runs their periodic maintenance.

// tick runs the periodic maintenance of every subscription, until the Backend is closed.
func (b *Backend) tick() {
	t := time.NewTicker(min(time.Second, b.config.AckWait/6))
	defer t.Stop()
	for {
		select {
		case now := <-t.C:
			b.eachMember(func(m *member) { m.tend(now) })
		case <-b.ctx.Done():
			return
		}
	}
}

func (b *Backend) eachMember(f func(*member)) {
	b.mu.RLock()
	all := make([]*member, 0, len(b.members))
	for _, m := range b.members {
		all = append(all, m)
	}
	b.mu.RUnlock()
	for _, m := range all {
		f(m)
	}
}

// endMembers ends the selected subscriptions with ErrNotFound. It is called after their group was deleted.
func (b *Backend) endMembers(which func(*member) bool) {
	b.eachMember(func(m *member) {
		if which(m) {
			m.end(backend.ErrNotFound)
		}
	})
}

func (b *Backend) isClosed() bool {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.closed
}

// join subscribes to the member's inbox and registers the member for deliveries.
func (b *Backend) join(m *member) error {
	m.pulls.nc = b.inboxConnection()
	sub, err := m.pulls.nc.ChanSubscribe(m.inbox+"*", b.deliveries)
	if err != nil {
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		_ = sub.Unsubscribe()
		return backend.ErrClosed
	}
	// Count under the lock, so that the handler of any later reconnect finds the member.
	m.sub, m.pulls.reconnects = sub, m.pulls.nc.Stats().Reconnects
	b.members[sub] = m
	return nil
}

// leave unsubscribes from m's inbox, which makes the broker drop m's open pull requests.
func (b *Backend) leave(m *member) {
	b.mu.Lock()
	sub := m.sub
	delete(b.members, sub)
	b.mu.Unlock()
	if sub != nil {
		_ = sub.Unsubscribe()
	}
}

// rejoin gives m a new inbox, so that the broker drops the pull requests of the old one. m.mu must be held.
func (b *Backend) rejoin(m *member) {
	if m.err != nil {
		return
	}
	_ = m.sub.Unsubscribe() // first, because the connection may have no room for another subscription
	nc, inbox := b.inboxConnection(), b.nc.NewInbox()+"."
	reconnects := nc.Stats().Reconnects
	sub, err := nc.ChanSubscribe(inbox+"*", b.deliveries)
	if err != nil {
		return // the connection is closed
	}
	b.mu.Lock()
	delete(b.members, m.sub)
	b.members[sub] = m
	m.sub, m.inbox, m.unproven = sub, inbox, time.Now()
	m.pulls.nc, m.pulls.reconnects = nc, reconnects
	b.mu.Unlock()
}
