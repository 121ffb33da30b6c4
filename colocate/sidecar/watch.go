package sidecar

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// watchInterval is how often connections are checked. Chains younger than one interval are skipped, so a chain may continue
	// for up to two intervals after its client has disconnected.
	watchInterval = 25 * time.Millisecond
	// sleepAfter is how many checks in a row must find no running chain before polling pauses.
	sleepAfter = 40
	// Polling pauses while no chain runs. Once the pause has lasted idleAfter, Config.Idle is called.
	idleAfter = 5 * time.Second
)

// watch detects clients that disconnect while their chain runs. One goroutine polls all connections of a server, and sleeps while
// no chain runs. Chains shorter than watchInterval cost nothing.
type watch struct {
	heartbeatInterval time.Duration
	idle              func()

	asleep atomic.Bool
	alarm  chan struct{}

	mu    sync.Mutex
	conns map[*conn]struct{}
}

func newWatch(heartbeatInterval time.Duration, idle func()) *watch {
	if idle == nil {
		idle = func() {}
	}
	w := &watch{heartbeatInterval: heartbeatInterval, idle: idle, alarm: make(chan struct{}, 1), conns: make(map[*conn]struct{})}
	w.asleep.Store(true)
	return w
}

func (w *watch) add(c *conn) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.conns[c] = struct{}{}
}

func (w *watch) remove(c *conn) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.conns, c)
}

func (w *watch) wake() {
	if w.asleep.Load() && w.asleep.CompareAndSwap(true, false) {
		w.alarm <- struct{}{}
	}
}

// run checks the connections until stop is closed.
func (w *watch) run(stop <-chan struct{}) {
	idle := time.NewTimer(idleAfter)
	idle.Stop()
	defer idle.Stop()
	for {
		select {
		case <-stop:
			return
		case <-idle.C:
			w.idle()
		case <-w.alarm:
			if !w.pollUntilQuiet(stop) {
				return
			}
			idle.Reset(idleAfter)
		}
	}
}

// pollUntilQuiet polls the connections until no chain has run for a while. It returns false if stop is closed first.
func (w *watch) pollUntilQuiet(stop <-chan struct{}) bool {
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	for quiet := 0; quiet < sleepAfter; {
		select {
		case <-stop:
			return false
		case now := <-tick.C:
			quiet++
			if w.poll(now) {
				quiet = 0
			}
		}
		if quiet == sleepAfter {
			w.asleep.Store(true)
			// A new chain wakes this goroutine only if w.asleep is set. Poll once more, in case a chain started just before we set it.
			if w.poll(time.Now()) && w.asleep.CompareAndSwap(true, false) {
				quiet = 0
			}
		}
	}
	return true
}

// poll checks all connections, and reports whether any chain is running.
func (w *watch) poll(now time.Time) (busy bool) {
	w.mu.Lock()
	conns := make([]*conn, 0, len(w.conns))
	for c := range w.conns {
		conns = append(conns, c)
	}
	w.mu.Unlock()
	for _, c := range conns {
		if c.poll(now, w.heartbeatInterval) {
			busy = true
		}
	}
	return busy
}
