package engine

import (
	"log/slog"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
)

// Warner is a logger that keeps a warning about a step from being repeated for each event.
type Warner struct {
	*slog.Logger
	tables     *flow.Tables
	traps      loggedTraps
	storeNeeds sync.Map // a storeNeed by the UID of a step

	mu     sync.Mutex
	warned map[string]bool
	since  time.Time // when warned was last emptied
}

// MayWarn reports true once in ten minutes for each UID of a step, or other text.
func (w *Warner) MayWarn(uid string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.since) > 10*time.Minute {
		w.warned, w.since = make(map[string]bool), time.Now()
	}
	first := !w.warned[uid]
	w.warned[uid] = true
	return first
}

// storeNeed says for what an event has waited for the payload store, and when.
type storeNeed struct {
	text string
	at   time.Time
}

// storeNeedLasts is longer than the pauses of a task that waits for the payload store.
const storeNeedLasts = stuckPauseMost * 3 / 2

// StoreNeed returns for what events of a subscription have just waited for the payload store in this process, or "".
func (w *Warner) StoreNeed(uid string) string {
	if last, ok := w.storeNeeds.Load(uid); ok && time.Since(last.(storeNeed).at) < storeNeedLasts {
		return last.(storeNeed).text
	}
	return ""
}

// SayStoreAway logs, now and then, for what the events of a subscription wait for the payload store. err may be nil.
func (w *Warner) SayStoreAway(uid, need string, err error) {
	if _, known := w.storeNeeds.Swap(uid, storeNeed{need, time.Now()}); !known {
		for other := range w.storeNeeds.Range { // so that removed steps do not pile up
			if w.StoreNeed(other.(string)) == "" {
				w.storeNeeds.Delete(other)
			}
		}
	}
	if s := w.tables.Current().Step(uid); s != nil && w.MayWarn(uid+need) {
		about := []any{"subscription", s.FullName(), "need", need}
		if err != nil {
			about = append(about, "error", err)
		}
		w.Warn("events wait for the payload store, which is away or full", about...)
	}
}
