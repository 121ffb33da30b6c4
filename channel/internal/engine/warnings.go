package engine

import (
	"sync"
	"time"
)

// warnedSteps are the UIDs of the steps that the log has warned of since some time.
type warnedSteps struct {
	mu    sync.Mutex
	uids  map[string]bool
	since time.Time
}

// MayWarn reports true once in ten minutes for each UID of a step, or other text.
func (parts *Parts) MayWarn(uid string) bool {
	w := &parts.warned
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.since) > 10*time.Minute {
		w.uids, w.since = make(map[string]bool), time.Now()
	}
	first := !w.uids[uid]
	w.uids[uid] = true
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
func (parts *Parts) StoreNeed(uid string) string {
	if last, ok := parts.storeNeeds.Load(uid); ok && time.Since(last.(storeNeed).at) < storeNeedLasts {
		return last.(storeNeed).text
	}
	return ""
}

// SayStoreAway logs, now and then, for what the events of a subscription wait for the payload store. err may be nil.
func (parts *Parts) SayStoreAway(uid, need string, err error) {
	if _, known := parts.storeNeeds.Swap(uid, storeNeed{need, time.Now()}); !known {
		for other := range parts.storeNeeds.Range { // so that removed steps do not pile up
			if parts.StoreNeed(other.(string)) == "" {
				parts.storeNeeds.Delete(other)
			}
		}
	}
	if s := parts.Tables.Current().Step(uid); s != nil && parts.MayWarn(uid+need) {
		about := []any{"subscription", s.FullName(), "need", need}
		if err != nil {
			about = append(about, "error", err)
		}
		parts.Logger.Warn("events wait for the payload store, which is away or full", about...)
	}
}
