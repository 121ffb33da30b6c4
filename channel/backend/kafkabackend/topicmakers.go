package kafkabackend

import (
	"context"
	"time"
)

// makers tracks the processes that are creating topics. Processes that start together need the same thousands of topics, and would flood
// the broker if each created them all. So only the first process to add a log to the catalog (to "claim" it) creates its topic. That
// process then sets Made in the log's entry, and the others wait for this:
//
//	process A   claims the log --> creates the topic --> sets Made
//	process B   sees A's claim --> waits until Made is set
//	                           --> if A is silent for AckWait: creates the topic and sets Made itself
//
// The creating process may die, so the others wait only while it keeps writing to the catalog. If it has written nothing since we
// connected, it may be long dead, and we do not wait at all.
type makers struct {
	heard   map[string]time.Time     // when a process last wrote to the catalog; nil until the catalog has been read once
	waiting map[string]chan struct{} // keyed by log name; closed after the log's next change
	changed []chan struct{}          // channels for wakeWaiters to close
}

// trackMakers starts tracking which processes are alive, judging by their catalog writes. Call it after the initial read of the catalog,
// so that old writes do not count.
func (k *catalog) trackMakers() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.makers = makers{heard: make(map[string]time.Time), waiting: make(map[string]chan struct{})}
}

// markAlive records that a process has just written to the catalog. The caller must hold catalog.mu.
func (m *makers) markAlive(process string) {
	if m.heard != nil && process != "" {
		m.heard[process] = time.Now()
	}
}

// note records that a log's entry has changed, so that the next wakeWaiters wakes its watchers. The caller must hold catalog.mu.
func (m *makers) note(log string) {
	if changed := m.waiting[log]; changed != nil {
		m.changed = append(m.changed, changed)
		delete(m.waiting, log)
	}
}

// wakeWaiters wakes the callers that wait for logs that have changed.
func (k *catalog) wakeWaiters() {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, changed := range k.makers.changed {
		close(changed)
	}
	k.makers.changed = nil
}

// watch returns a log's catalog entry (or nil), and a channel that is closed when the entry changes. It also returns when the entry's
// author last wrote to the catalog, so that the caller can stop waiting for a process that has died.
func (k *catalog) watch(log string) (e *logEntry, heard time.Time, changed <-chan struct{}) {
	k.mu.Lock()
	defer k.mu.Unlock()
	e, ok := k.lookupLocked(log)
	if !ok {
		return nil, heard, nil
	}
	next := k.makers.waiting[log]
	if next == nil {
		next = make(chan struct{})
		k.makers.waiting[log] = next
	}
	return e, k.makers.heard[e.By], next
}

// awaitMaker waits while another process creates the log's topic. If the returned entry's Made field is false, the caller must create
// the topic.
func (b *Backend) awaitMaker(ctx context.Context, e *logEntry) (*logEntry, error) {
	for {
		now, heard, changed := b.catalog.watch(string(e.Name))
		if now == nil || now.Incarnation != e.Incarnation {
			return nil, b.catalog.deletedMeanwhile(string(e.Name))
		}
		left := b.config.AckWait - time.Since(heard)
		if now.Made || now.By == b.id || left <= 0 {
			return now, nil
		}
		silent := time.NewTimer(left)
		select {
		case <-changed:
		case <-silent.C:
		case <-ctx.Done():
		case <-b.life.Done():
		}
		silent.Stop()
		if err := b.check(ctx); err != nil {
			return nil, err
		}
	}
}
