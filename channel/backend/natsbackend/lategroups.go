package natsbackend

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Each group needs a consumer, which costs the server 50 KiB and four goroutines. Each log needs a subject, which the server
// compares with all other subjects. With thousands of channels most are idle, so on an embedded server both can be created
// lazily, when the log gets its first record:
//
//	EnsureLog, EnsureGroup   note the log and its groups in memory (lateLogs)
//	Subscribe                returns a subscription that waits for its consumer
//	first Publish            creates the subject and the consumers; the waiting subscriptions start to pull records
//
// A restart forgets the groups that have no consumer yet. That is harmless: their log is still empty, and the next start creates them again
// (see Config.LateGroups).
//
// Side logs get their consumers immediately, because a side log is created only when it is needed.

// lateLogs tracks the logs of an embedded server whose consumers are created lazily.
type lateLogs struct {
	// turns holds one lock per shard. The lock is held while creating, deleting or looking up a consumer.
	turns [shardCount]semaphore

	mu   sync.RWMutex
	logs map[backend.Incarnation]*lateLog
	// consumers is the set of existing consumer names. It is complete for shard i once listed[i] is true.
	consumers map[string]struct{}
	listed    [shardCount]bool
}

type lateLog struct {
	sealed bool                  // the log no longer accepts records
	quiet  bool                  // the log expects few records; see backend.Log.Quiet
	groups map[string]*lateGroup // groups without a consumer yet, keyed by future consumer name
}

type lateGroup struct {
	name    string
	members []*member // subscriptions waiting for the consumer to be created
}

func newLateLogs() *lateLogs {
	l := &lateLogs{logs: make(map[backend.Incarnation]*lateLog), consumers: make(map[string]struct{})}
	for i := range l.turns {
		l.turns[i] = make(semaphore, 1)
	}
	return l
}

// appliesTo reports whether the log's subject and consumers are created lazily. It returns false for a nil receiver.
func (l *lateLogs) appliesTo(e *entry) bool { return l != nil && e.Of == "" }

// note starts tracking a log, if needed, and records whether the log expects few records (backend.Log.Quiet).
func (l *lateLogs) note(log backend.Incarnation, quiet bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.logs[log] == nil {
		l.logs[log] = new(lateLog)
	}
	l.logs[log].quiet = quiet
}

// isQuiet reports whether a log expects few records (Log.Quiet). It is asked about logs whose subject has not been added yet. If
// Config.LateGroups is off, l is nil and only quiet logs postpone their subject, so the result is true.
func (l *lateLogs) isQuiet(log backend.Incarnation) bool {
	if l == nil {
		return true
	}
	l.mu.RLock()
	defer l.mu.RUnlock()
	late := l.logs[log]
	return late != nil && late.quiet
}

// isLive reports whether a log is known to accept records. It does not read the catalog.
func (l *lateLogs) isLive(log backend.Incarnation) bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	late := l.logs[log]
	return late != nil && !late.sealed
}

// group returns the group that is waiting for the named consumer to be created, or nil. l.mu must be held.
func (l *lateLogs) group(log backend.Incarnation, consumer string) *lateGroup {
	if late := l.logs[log]; late != nil {
		return late.groups[consumer]
	}
	return nil
}

// has reports whether a group is still waiting for its consumer to be created. It returns false for a nil receiver.
func (l *lateLogs) has(log backend.Incarnation, consumer string) bool {
	if l == nil {
		return false
	}
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.group(log, consumer) != nil
}

// of returns the groups of a log that have no consumer yet.
func (l *lateLogs) of(log backend.Incarnation) map[string]*lateGroup {
	if l == nil {
		return nil
	}
	l.mu.RLock()
	defer l.mu.RUnlock()
	late := l.logs[log]
	if late == nil || len(late.groups) == 0 { // the common case
		return nil
	}
	return maps.Clone(late.groups)
}

// add registers a group whose consumer will be created later.
func (l *lateLogs) add(e entry, consumer, group string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	late := l.logs[e.Incarnation]
	if late == nil {
		late = &lateLog{sealed: e.State == sealed}
		l.logs[e.Incarnation] = late
	}
	if late.groups == nil {
		late.groups = make(map[string]*lateGroup)
	}
	late.groups[consumer] = &lateGroup{name: group}
}

// seal marks a log as no longer accepting records. It does nothing on a nil receiver.
func (l *lateLogs) seal(log backend.Incarnation) { l.setSealed(log, true) }

// unseal records that a log accepts records again.
func (l *lateLogs) unseal(log backend.Incarnation) { l.setSealed(log, false) }

func (l *lateLogs) setSealed(log backend.Incarnation, sealed bool) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if late := l.logs[log]; late != nil {
		late.sealed = sealed
	}
}

// forget drops a log that is gone.
func (l *lateLogs) forget(log backend.Incarnation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.logs, log)
}

// remove stops tracking a group, and returns the members that were waiting for its consumer.
func (l *lateLogs) remove(log backend.Incarnation, consumer string) (waited []*member) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if g := l.group(log, consumer); g != nil {
		waited = g.members
		delete(l.logs[log].groups, consumer)
	}
	return waited
}

// made records that a group's consumer has been created, and returns the members that were waiting for it.
func (l *lateLogs) made(log backend.Incarnation, consumer string) (waited []*member) {
	l.mu.Lock()
	l.consumers[consumer] = struct{}{}
	l.mu.Unlock()
	return l.remove(log, consumer)
}

// dropConsumer forgets a deleted consumer. It does nothing on a nil receiver.
func (l *lateLogs) dropConsumer(name string) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.consumers, name)
}

// hasConsumer reports whether a consumer exists. The first call for a shard lists its consumers. The caller must hold the shard's
// lock (see lateLogs.turn).
func (b *Backend) hasConsumer(ctx context.Context, shard int, name string) (bool, error) {
	l := b.late
	l.mu.RLock()
	_, has := l.consumers[name]
	listed := l.listed[shard]
	l.mu.RUnlock()
	if listed {
		return has, nil
	}
	stream, err := b.shards[shard].stream(ctx)
	if err != nil {
		return false, err
	}
	var names []string
	if stream != nil {
		list := stream.ConsumerNames(ctx)
		for n := range list.Name() {
			names = append(names, n)
		}
		if err := list.Err(); err != nil {
			return false, adminError("list consumers", err)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, n := range names {
		l.consumers[n] = struct{}{}
	}
	l.listed[shard] = true
	return slices.Contains(names, name), nil
}

// await registers m to be started when its group's consumer is created. It returns false if the consumer already exists or the
// group was deleted.
func (l *lateLogs) await(m *member) bool {
	if l == nil {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	g := l.group(m.entry.Incarnation, m.consumer)
	if g != nil {
		g.members = append(g.members, m)
	}
	return g != nil
}

// leave removes a closing subscription from the list of subscriptions that wait for their consumer to be created.
func (l *lateLogs) leave(m *member) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if g := l.group(m.entry.Incarnation, m.consumer); g != nil {
		g.members = slices.DeleteFunc(g.members, func(other *member) bool { return other == m })
	}
}

// membersOf returns b's subscriptions that are waiting for their consumer to be created.
func (l *lateLogs) membersOf(b *Backend) (waiting []*member) {
	if l == nil {
		return nil
	}
	l.mu.RLock()
	defer l.mu.RUnlock()
	for _, late := range l.logs {
		for _, g := range late.groups {
			for _, m := range g.members {
				if m.b == b {
					waiting = append(waiting, m)
				}
			}
		}
	}
	return waiting
}

// entryOf returns a log's catalog entry. With Config.LateGroups it trusts the cache, because the server is then embedded and no
// other process can change the entry.
func (b *Backend) entryOf(ctx context.Context, log string) (entry, error) {
	if e, known := b.liveEntry(log); known {
		return e, nil
	}
	return b.catalog.fetch(ctx, log)
}

func (b *Backend) liveEntry(log string) (e entry, known bool) {
	if b.late == nil || b.isClosed() {
		return e, false
	}
	e, known = b.catalog.lastSeen(log)
	return e, known && b.late.isLive(e.Incarnation)
}

// ensureLateGroup registers a group for lazy creation, unless its consumer already exists.
func (b *Backend) ensureLateGroup(ctx context.Context, e entry, group string) error {
	name := consumer(e.Incarnation, group)
	if b.late.has(e.Incarnation, name) {
		return nil
	}
	end, err := b.late.turn(ctx, &e)
	if err != nil {
		return err
	}
	defer end()
	if b.late.has(e.Incarnation, name) {
		return nil // another goroutine registered the group first
	}
	has, err := b.hasConsumer(ctx, e.shard, name)
	if err == nil && !has {
		b.late.add(e, name, group)
	}
	return err
}

// makeLateGroups adds the log's subject and creates any consumers that were deferred. It runs before every publish, so no record
// is stored before the consumers exist.
func (b *Backend) makeLateGroups(ctx context.Context, e entry) error {
	if b.late.of(e.Incarnation) == nil {
		return nil
	}
	if err := b.shards[e.shard].addLate(ctx, e); err != nil {
		return err
	}
	end, err := b.late.turn(ctx, &e)
	if err != nil {
		return err
	}
	defer end()
	for name, g := range b.late.of(e.Incarnation) {
		if err := b.ensureConsumer(ctx, e, g.name); err != nil {
			return adminError("make group "+g.name, err)
		}
		for _, m := range b.late.made(e.Incarnation, name) {
			m.begin()
		}
	}
	return nil
}

// turn takes the lock for creating or deleting the log's consumers, and returns the unlock function. There is one lock per stream. Only
// logs that create their consumers lazily need it.
func (l *lateLogs) turn(ctx context.Context, e *entry) (end func(), err error) {
	if !l.appliesTo(e) {
		return func() {}, nil
	}
	return l.turns[e.shard].take(ctx)
}

// dropLateGroups forgets a group that is being deleted, or all groups of the log if group is "". The caller must hold the shard's
// lock (see lateLogs.turn).
func (b *Backend) dropLateGroups(e *entry, group string) {
	if !b.late.appliesTo(e) {
		return
	}
	for name, g := range b.late.of(e.Incarnation) {
		if group == "" || g.name == group {
			for _, m := range b.late.remove(e.Incarnation, name) {
				m.end(backend.ErrNotFound)
			}
		}
	}
	if group == "" {
		b.late.forget(e.Incarnation)
	}
}

// awaitConsumer is lateLogs.await for a new member. A member of an ordered log can lead meanwhile, because events that skip the log need
// a leader too.
func (m *member) awaitConsumer() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.b.late.await(m) {
		return false
	}
	if m.entry.Ordered {
		m.order = newOrder(m, m.group)
		m.b.spawn(m.order.run) // fails only if the Backend is closed, which Subscribe checks next
	}
	return true
}

// hasJoined reports whether the member is no longer waiting for its consumer.
func (m *member) hasJoined() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.inbox != ""
}

// begin starts fetching records for a member whose consumer has just been created.
func (m *member) begin() {
	if err := m.joinLate(); err != nil {
		m.end(err)
	}
}

func (m *member) joinLate() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.err != nil {
		return nil // the subscription was closed while it waited for its consumer
	}
	m.inbox, m.unproven = m.b.nc.NewInbox()+".", time.Now()
	if err := m.b.join(m); err != nil {
		return err
	}
	if m.order != nil {
		m.order.nudge()
	}
	m.ask()
	return nil
}
