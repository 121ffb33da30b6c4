package engine

import (
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/internal/trap"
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
const storeNeedLasts = maxStuckPause * 3 / 2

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

// loggedTraps are the traps that the log has named. Each is named once, when the first event meets it.
type loggedTraps struct {
	mu  sync.RWMutex
	all map[stepTrap]bool
}

type stepTrap struct {
	uid  string
	kind trap.Kind
	task string // of a workflow
}

// add reports whether a trap is new.
func (l *loggedTraps) add(t stepTrap) bool {
	l.mu.RLock()
	known := l.all[t]
	l.mu.RUnlock()
	if known {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.all == nil {
		l.all = make(map[stepTrap]bool)
	}
	known, l.all[t] = l.all[t], true
	return !known
}

// follow forgets the steps that have left the table.
func (l *loggedTraps) follow(v *flow.View) {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.all, func(t stepTrap, _ bool) bool { return v.Step(t.uid) == nil })
}

func (eng *Engine) logTrap(s *flow.Step, k trap.Kind, e *event.Event) {
	if eng.Warner.traps.add(stepTrap{uid: s.UID, kind: k}) {
		eng.Warner.warnOfTrap(s, k, trap.Text(s, k), e)
	}
}

func (w *Warner) warnOfTrap(s *flow.Step, k trap.Kind, text string, e *event.Event) {
	w.Warn(text, "trap", string(k), "subscription", s.FullName(), "id", flow.RunOf(e).ID)
}

// trapsOfAnswer is told of the answers of steps that call no URL, or that answer late.
func (eng *Engine) trapsOfAnswer(s *flow.Step, answer *event.Event) {
	switch {
	case answer == nil:
	case trap.Has(s, trap.StepsNeverRun):
		eng.logTrap(s, trap.StepsNeverRun, answer)
	case answer.Get(notation.ChoiceAttribute) != "" && trap.Has(s, trap.ChoiceLost):
		eng.logTrap(s, trap.ChoiceLost, answer)
	}
}

// trapsOfFailure is told of the last result of an event that becomes a dead letter.
func (eng *Engine) trapsOfFailure(s *flow.Step, e *event.Event, last egress.Result) {
	if trap.Has(s, trap.NoRetries) && last.Attempts == 1 && egress.Retryable(last) {
		eng.logTrap(s, trap.NoRetries, e)
	}
}

// bodyDiscarded is told that s has answered e with a body that is no event. A sink may well say "OK"; so may the
// step of a Trigger, which always has a reply.
func (eng *Engine) bodyDiscarded(s *flow.Step, e *event.Event) {
	if s.Reply != nil && s.Channel.Trigger == nil || s.JoinsAnswer() || wantsAnswer(e) {
		eng.logTrap(s, trap.BodyDiscarded, e)
	}
}

// LogTrap logs a trap of one task of a workflow, unless it has before.
func (w *Warner) LogTrap(s *flow.Step, task string, k trap.Kind, text string, e *event.Event) {
	if w.traps.add(stepTrap{s.UID, k, task}) {
		w.warnOfTrap(s, k, text, e)
	}
}
