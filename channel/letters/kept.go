package letters

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// logInterval is the minimum time between repeated log messages about one subscription.
const logInterval = time.Minute

// kept tracks the stored dead letters, and enforces their limits on age and size.
type kept struct {
	store  *Store
	limits atomic.Pointer[DeadLetterLimits]
	wake   chan struct{} // signalled when a log needs checking; capacity 1

	starting sync.Once
	started  chan struct{} // closed when steps may be called: see AwaitStart

	mu   sync.Mutex
	logs map[string]*keptLog // keyed by side log name
}

// keptLog is this process's state for one subscription's dead letters.
type keptLog struct {
	grown   int64     // bytes added since the last check
	checked time.Time // time of the last check
	known   sizes
	// counted is how many dead letters there were when the log was last read.
	counted int64
	// uncounted is the number of dead letters found at startup whose size is not known yet. The step is paused while it is nonzero.
	uncounted int64
	// fill is the used fraction of the step's dead letter capacity. At 1, the step is paused.
	fill   float64
	warned bool // the nearly-full warning has been logged
	paused bool
	added  tally
	gone   tally
}

// tally counts occurrences for a rate-limited log message.
type tally struct {
	n    int
	said time.Time
}

// add counts n occurrences. If a log message is due, it returns the total since the last message, and otherwise 0.
func (t *tally) add(n int) int {
	t.n += n
	if t.n == 0 || time.Since(t.said) < logInterval {
		return 0
	}
	n, t.n, t.said = t.n, 0, time.Now()
	return n
}

// keep returns how long c's dead letters are kept. With zero or less, none are kept. Pass nil for a deleted channel.
func (k *kept) keep(c *flow.Channel) time.Duration {
	if c != nil && c.KeepDeadLetters != 0 {
		return c.KeepDeadLetters
	}
	return k.limits.Load().Keep
}

// keepOf is like keep, but looks up the channel by its log name.
func (k *kept) keepOf(log string) time.Duration {
	v := k.store.Tables.Hold()
	defer v.Release()
	return k.keep(v.ByLog(log))
}

// log returns the state for a side log, creating it if needed. k.mu must be held.
func (k *kept) log(name string) *keptLog {
	l := k.logs[name]
	if l == nil {
		// Use a random offset, so that processes that start together do not check all logs at once.
		l = &keptLog{checked: time.Now().Add(-rand.N(checkInterval))}
		k.logs[name] = l
	}
	return l
}

// found syncs k.logs with the list of all existing side logs.
func (k *kept) found(names []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	there := make(map[string]bool)
	for _, name := range names {
		if _, _, purpose, _ := backend.ParseSideLog(name); purpose == sidelog.DeadLetters {
			k.log(name)
			there[name] = true
		}
	}
	for name, l := range k.logs {
		if !there[name] && !l.paused && l.uncounted == 0 { // forget a deleted log, but only once its step is no longer paused
			delete(k.logs, name)
		}
	}
}

// Kept logs that e has become a dead letter of step s. The log is rate-limited: each message says how many were added since the last.
func (st *Store) Kept(s *flow.Step, e *event.Event, dest string, last *egress.Result) {
	k := &st.kept
	k.mu.Lock()
	n := k.log(sidelog.Name(s, sidelog.DeadLetters)).added.add(1)
	k.mu.Unlock()
	if n > 0 {
		k.store.Logger.Debug("events failed for good and are kept, as no dead letter sink took them: GET /debug/dead-letters of the admin address lists them",
			"channel", s.Channel.LogName(), "subscription", s.FullName(), "events", n,
			"last", e.ID, "source", e.Source, "destination", egress.Display(dest), "status", last.Status, "error", last.Err)
	}
}
