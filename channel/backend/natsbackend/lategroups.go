package natsbackend

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// To the server a group costs a consumer, with 50 KiB and four goroutines, and a log a subject,
// which it compares with all other subjects. Most of thousands of channels are quiet, so on an
// embedded server both may come late, with the first record of the log:
//
//	EnsureLog, EnsureGroup --> lateLogs <-- Subscribe: the member waits there
//	                               |
//	Publish -----------------------+--> subject, consumers --> the members ask for records
//
// Nothing was published to the log until then: if the process ends, nothing is lost but its groups, which
// are made anew with the next start (see Config.LateGroups). Side logs are made when they are needed, and
// ordered logs need their consumer to find a leader, so both get their consumers at once.

// lateLogs tracks the logs of a server whose groups may have no consumer yet.
type lateLogs struct {
	// turns has a lock for each shard. It is held to make a log's consumers, or to check whether one exists.
	turns [shardCount]semaphore

	mu   sync.RWMutex
	logs map[backend.Incarnation]*lateLog
	// consumers has the names of the existing consumers in the shards that were listed.
	consumers map[string]struct{}
	listed    [shardCount]bool
}

type lateLog struct {
	sealed bool                  // it takes no records any more
	quiet  bool                  // see backend.Log
	groups map[string]*lateGroup // that have no consumer yet, by the name that it will have
}

type lateGroup struct {
	name    string
	members []*member // that wait for it
}

func newLateLogs() *lateLogs {
	l := &lateLogs{logs: make(map[backend.Incarnation]*lateLog), consumers: make(map[string]struct{})}
	for i := range l.turns {
		l.turns[i] = make(semaphore, 1)
	}
	return l
}

// takes reports whether the log's subject and consumers are made with its first record. It is false
// for a nil receiver.
func (l *lateLogs) takes(e *entry) bool { return l != nil && !e.Ordered && e.Of == "" }

// note records that a log takes records.
func (l *lateLogs) note(log backend.Incarnation, quiet bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.logs[log] == nil {
		l.logs[log] = new(lateLog)
	}
	l.logs[log].quiet = quiet
}

// isQuiet reports whether a log is known to get few records. Without late groups only quiet logs get
// their subject late: nil has no others.
func (l *lateLogs) isQuiet(log backend.Incarnation) bool {
	if l == nil {
		return true
	}
	l.mu.RLock()
	defer l.mu.RUnlock()
	late := l.logs[log]
	return late != nil && late.quiet
}

// isLive reports whether a log is known to take records, without a look at the catalog.
func (l *lateLogs) isLive(log backend.Incarnation) bool {
	l.mu.RLock()
	defer l.mu.RUnlock()
	late := l.logs[log]
	return late != nil && !late.sealed
}

// group is called with l.mu held. It is nil for a group that has a consumer.
func (l *lateLogs) group(log backend.Incarnation, consumer string) *lateGroup {
	if late := l.logs[log]; late != nil {
		return late.groups[consumer]
	}
	return nil
}

// has reports whether a group has no consumer yet. It is false for a nil receiver.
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
	if late == nil || len(late.groups) == 0 { // as nearly always
		return nil
	}
	return maps.Clone(late.groups)
}

// add notes a group that has no consumer.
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

// seal is called when a log is to take no more records. It does nothing on a nil receiver.
func (l *lateLogs) seal(log backend.Incarnation) { l.setSealed(log, true) }

// unseal undoes seal, when a fence is lifted.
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

// remove returns the members that waited for a group, if it is there.
func (l *lateLogs) remove(log backend.Incarnation, consumer string) (waited []*member) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if g := l.group(log, consumer); g != nil {
		waited = g.members
		delete(l.logs[log].groups, consumer)
	}
	return waited
}

// made is remove for a group that has a consumer now.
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

// hasConsumer reports whether a consumer exists. The first call for a shard lists its consumers.
// The caller has the shard's turn.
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

// await has a member begin when its group gets a consumer. It returns false if the group has a
// consumer already, or is gone.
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

// leave is called with each member that ends.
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

// membersOf returns a connection's members that wait for a consumer.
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

// entryOf returns the entry of a log. With late groups it uses the cache, as only this process
// changes an embedded server's entries.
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

// ensureLateGroup notes a group, unless it has a consumer.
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
		return nil // somebody else was faster
	}
	has, err := b.hasConsumer(ctx, e.shard, name)
	if err == nil && !has {
		b.late.add(e, name, group)
	}
	return err
}

// makeLateGroups gives a log its subject, and all its groups their consumers. It is called before each
// record is published: so nobody publishes to that subject before the consumers are there.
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

// turn takes the lock for making and deleting the late consumers of a shard.
func (l *lateLogs) turn(ctx context.Context, e *entry) (end func(), err error) {
	if !l.takes(e) {
		return func() {}, nil
	}
	return l.turns[e.shard].take(ctx)
}

// dropLateGroups forgets a group that is being deleted, or all groups of the log if group is "".
// The caller has the turn.
func (b *Backend) dropLateGroups(e *entry, group string) {
	if !b.late.takes(e) {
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

// begin has a member ask for records, now that its group has a consumer.
func (m *member) begin() {
	if err := m.joinLate(); err != nil {
		m.end(err)
	}
}

func (m *member) joinLate() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.err != nil {
		return nil // it has ended meanwhile
	}
	m.inbox, m.unproven = m.b.nc.NewInbox()+".", time.Now()
	if err := m.b.join(m); err != nil {
		return err
	}
	m.ask()
	return nil
}
