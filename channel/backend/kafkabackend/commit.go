package kafkabackend

import (
	"errors"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// commitGap is the minimum time between two commits. An assigner's final commit does not wait for it.
const commitGap = 20 * time.Millisecond

// markDirty schedules a commit.
func (a *assigner) markDirty() {
	if a.dirty = true; a.committing || a.stage != active {
		return
	}
	a.committing = true
	a.committed = make(chan struct{})
	if wait := commitGap - time.Since(a.last); wait > 0 {
		time.AfterFunc(wait, func() { a.group.b.commits.Add(a) })
		return
	}
	a.group.b.commits.Add(a)
}

// commit commits the offsets of the partitions that have new acks. The Backend.commits batcher calls it.
func (a *assigner) commit() {
	g := a.group
	g.mu.Lock()
	at := a.changed()
	live := a.stage == active || a.stage == retired
	waiters, acksRead := a.takeWaiters(), a.acksRead
	g.mu.Unlock()
	var err error
	if len(at) > 0 && live {
		if g.b.peers.holdsLease() {
			err = g.b.commitPositions(g.b.life, g.log, g.entry, at)
		} else {
			err = backend.ErrUnavailable // our lease has expired, so do not commit: another process may lead the group by now
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	a.last = time.Now()
	a.committing = false
	close(a.committed)
	if err != nil {
		a.restore(at)
		a.waiters = append(a.waiters, waiters...)
	} else {
		a.answer(waiters, nil)
		if !a.dirty {
			acksRead = a.acksRead // also confirm the acks that arrived during the commit: they need no further commit
		}
		a.confirm(acksRead)
	}
	if a.dirty && a.stage == active && g.b.life.Err() == nil {
		a.markDirty()
	}
}

// changed returns the acked offsets of each partition that needs a commit, and clears the dirty flags.
func (a *assigner) changed() map[int32]position {
	at := make(map[int32]position)
	for i, c := range a.cursors {
		if c.dirty {
			c.dirty = false
			at[int32(i)] = c.tracker.position()
		}
	}
	a.dirty = false
	return at
}

func (a *assigner) restore(at map[int32]position) {
	for i := range at {
		a.cursors[i].dirty = true
	}
	a.dirty = a.dirty || len(at) > 0
}

// commitLast commits the remaining acks after this process has stopped leading the group. It retries until the commit succeeds or
// until this process is declared dead by the others.
func (a *assigner) commitLast(me string) {
	g := a.group
	defer func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		a.answer(a.takeWaiters(), nil)
	}()
	backoff := sleep.Backoff{First: 5 * time.Millisecond, Max: 250 * time.Millisecond}
	for {
		g.mu.Lock()
		committing, committed := a.committing, a.committed
		g.mu.Unlock()
		if committing {
			select {
			case <-committed:
			case <-g.b.life.Done():
				return
			}
			continue
		}
		g.mu.Lock()
		at := a.changed()
		g.mu.Unlock()
		if len(at) == 0 {
			return
		}
		var err error = backend.ErrUnavailable
		if g.b.peers.holdsLease() {
			err = g.b.commitPositions(g.b.life, g.log, g.entry, at)
		}
		if err == nil || errors.Is(err, backend.ErrNotFound) {
			return
		}
		g.mu.Lock()
		a.restore(at)
		g.mu.Unlock()
		if !g.b.peers.isStill(me) {
			return
		}
		if !backoff.Wait(g.b.life) {
			return
		}
	}
}
