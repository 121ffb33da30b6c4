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

// Warner is a logger that rate-limits warnings about a step, so that they are not repeated for each event.
type Warner struct {
	*slog.Logger
	tables     *flow.Tables
	traps      loggedTraps
	storeNeeds sync.Map // step UID to storeNeed

	mu     sync.Mutex
	warned map[string]bool
	since  time.Time // when warned was last emptied
}

// MayWarn returns true once per ten-minute period for each key. The key is a step's UID or any other string.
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

// storeNeed records why and when an event last waited for the payload store.
type storeNeed struct {
	text string
	at   time.Time
}

// storeNeedLasts is how long a wait for the payload store stays reported. It must span the longest pause between retries.
const storeNeedLasts = maxStuckPause * 3 / 2

// StoreNeed returns why a subscription's events recently waited for the payload store in this process, or "".
func (w *Warner) StoreNeed(uid string) string {
	if last, ok := w.storeNeeds.Load(uid); ok && time.Since(last.(storeNeed).at) < storeNeedLasts {
		return last.(storeNeed).text
	}
	return ""
}

// SayStoreAway logs a rate-limited warning that a subscription's events wait for the payload store, with "need" as the reason.
// The error may be nil.
func (w *Warner) SayStoreAway(uid, need string, err error) {
	if _, known := w.storeNeeds.Swap(uid, storeNeed{need, time.Now()}); !known {
		for other := range w.storeNeeds.Range { // prune old entries, so that removed steps do not pile up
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

// loggedTraps is the set of traps (likely mistakes in a flow) that have been logged. Each is logged once, when an event first hits it.
type loggedTraps struct {
	mu  sync.RWMutex
	all map[stepTrap]bool
}

type stepTrap struct {
	uid  string
	kind trap.Kind
	task string // the workflow task, if any
}

// add adds t to the set, and reports whether it is new.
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

// trapsOfCall warns if a destination of s does not get what its annotations ask for.
func (eng *Engine) trapsOfCall(s *flow.Step, e *event.Event) {
	for _, k := range [...]trap.Kind{trap.RetryInherited, trap.AnnotationIgnored} {
		if trap.Has(s, k) {
			eng.logTrap(s, k, e)
		}
	}
}

// trapsOfAnswer warns if an answer suggests a misconfigured flow. It is called for steps that call no URL, or that answer by callback.
func (eng *Engine) trapsOfAnswer(s *flow.Step, answer *event.Event) {
	switch {
	case answer == nil:
	case trap.Has(s, trap.StepsNeverRun):
		eng.logTrap(s, trap.StepsNeverRun, answer)
	case answer.Get(notation.ChoiceAttribute) != "" && trap.Has(s, trap.ChoiceLost):
		eng.logTrap(s, trap.ChoiceLost, answer)
	}
}

// trapsOfOrder warns if the order of an event with a key ends at s.
func (t *task) trapsOfOrder(s *flow.Step, answer *event.Event) {
	switch {
	case !s.Channel.Ordered || answer == nil:
	case trap.HasInnerUnordered(t.view, s):
		t.r.eng.Warner.LogTrap(s, "", trap.InnerUnordered, trap.InnerUnorderedText, answer)
	case s.Kind == flow.CallsURL && t.in.rec.Key != "" && answer.Get("partitionkey") == "" && s.Successor() != nil:
		t.r.eng.Warner.LogTrap(s, "", trap.KeyRemoved, trap.KeyRemovedText(s.StepName()), answer)
	}
}

// trapsOfFailure warns if an event becomes a dead letter after one retryable failure, because its step has no retries.
func (eng *Engine) trapsOfFailure(s *flow.Step, e *event.Event, last egress.Result) {
	if trap.Has(s, trap.NoRetries) && last.Attempts == 1 && egress.Retryable(last) {
		eng.logTrap(s, trap.NoRetries, e)
	}
}

// bodyDiscarded warns that s answered e with a body that is not a CloudEvent. It warns only if an answer was expected. A plain
// "OK" is normal from a sink. It is also normal from a Trigger's subscriber, even though every Trigger has a reply address.
func (eng *Engine) bodyDiscarded(s *flow.Step, e *event.Event) {
	if s.Reply != nil && s.Channel.Trigger == nil || s.JoinsAnswer() || wantsAnswer(e) {
		eng.logTrap(s, trap.BodyDiscarded, e)
	}
}

// LogTrap warns once about a likely mistake in a workflow task, or in the step itself if task is "".
func (w *Warner) LogTrap(s *flow.Step, task string, k trap.Kind, text string, e *event.Event) {
	if w.traps.add(stepTrap{s.UID, k, task}) {
		w.warnOfTrap(s, k, text, e)
	}
}

// lacksKey reports whether the record is new to an ordered subscription, and has no key to be ordered by.
func (in *input) lacksKey() bool {
	if in.r.keyTasks == nil || in.rec.Key != "" || in.r.sideLog || in.job != nil {
		return false
	}
	s := in.r.eng.Tables.Current().Step(in.r.uid)
	return s == nil || s.Source == nil && s.Sink == nil // sources and sinks are ordered without anybody asking for it
}

// warnOfMissingKey warns only at a flow's entrance, because every later step would repeat the warning.
func (t *task) warnOfMissingKey() {
	if !t.in.lacksKey() {
		return
	}
	if s := t.r.eng.Tables.Current().Step(t.r.uid); s != nil && s.Channel.Entrance() {
		t.r.eng.logTrap(s, trap.KeyMissing, t.in.head)
	}
}
