package engine

import (
	"hash/maphash"
	"time"
)

// A scan of an ordered side log gets past a key's waiting events by requeueing them: it appends them to the log again. They should stay
// in order there, because each misplaced event costs another scan. But one round trip to the backend for each event would make a long
// queue too slow to ever catch up. So the key's next task starts as soon as the previous write is on its way.

// passKey starts the key's next task while this task still waits for the confirmation of its write.
func (q *queueEntry) passKey() {
	if q.passed {
		return
	}
	q.passed = true
	q.r.keyTasks.countRequeues(q.in.rec.Key, 1)
	q.startNext()
}

// releaseKey is called when the task has ended.
func (q *queueEntry) releaseKey() {
	for _, l := range q.locks {
		l.order.unlock(q.in.rec.Key)
	}
	if q.passed {
		q.r.keyTasks.countRequeues(q.in.rec.Key, -1)
	} else {
		q.startNext()
	}
}

func (q *queueEntry) startNext() {
	if next := q.r.keyTasks.leave(q.in.rec.Key); next != nil {
		go next.run()
	}
}

func (k *keyTasks) countRequeues(key string, n int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.requeues == nil {
		k.requeues = make(map[string]int)
	}
	if k.requeues[key] += n; k.requeues[key] == 0 {
		delete(k.requeues, key)
	}
}

func (k *keyTasks) isRequeueing(key string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.requeues[key] > 0
}

func (k *keyTasks) queued(key string) int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return len(k.waiting[key])
}

// A key that catches up fills the side log's window, so the scan cannot reach other keys. The key therefore gets turns. A turn lasts
// turnsPerSearch times as long as requeueing the key's events took, and at least minTurn.
const (
	minTurn        = time.Second
	turnsPerSearch = 8
)

// givesWay reports whether the key's first event should be requeued although it is due, because its turn is over and another key is due.
func (l *keyQueues) givesWay(key string, number uint64, window int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	k, now := maphash.String(l.seed, key), time.Now().UnixNano()
	at := l.keys[k]
	if len(at.numbers) <= window || at.numbers[0] != number || at.due != 0 || at.seeking != 0 || now < at.turnUntil {
		return false
	}
	hadTurn := at.turnUntil != 0
	at.turnUntil = now + int64(minTurn)
	l.keys[k] = at
	for other, queue := range l.keys {
		if hadTurn && other != k && queue.due <= now {
			l.gaveWay.Store(true)
			return true
		}
	}
	return false
}
