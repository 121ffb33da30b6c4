package workflow

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A run may wait for things that no call under way will bring: an answer that a call has promised, or an event. Each such
// Wait has a name, and ends by Mail for that name. Mail may come before its wait begins, so the run keeps it for a while.

// Wait is a promised answer or an event that a run waits for.
type Wait struct {
	// Name is the name given to Promise, or for an event one of Filter.Names.
	Name string
	// Task is the path of the task that waits.
	Task string
	// Event: a listen waits.
	Event bool
	// Until is when a promise is broken; zero: never.
	Until time.Time
}

// Mail ends the Wait with the name For.
type Mail struct {
	For string `json:"for"`
	// At is when it was sent. It beats a timeout that ends later, however late the run gets it.
	At time.Time `json:"at"`
	// Event is the EventName of an event for a listen, "" for an answer. A run takes an event once.
	Event string `json:"event,omitempty"`
	Message
	// Choice is set if the answer is only a choice, as by a button.
	Choice  *string `json:"choice,omitempty"`
	Failure *Error  `json:"failure,omitempty"`
}

// EventName returns the Event of Mail. No two pairs of source and id have one name.
func EventName(source, id string) string {
	if strings.ContainsAny(source, ` "`) { // no URI has these, but nothing refuses them
		source = strconv.Quote(source)
	}
	return source + " " + id
}

// keptMail is mail that no task has taken yet.
type keptMail struct {
	Mail
	// Opened is when tasks first saw it; 0: not yet.
	Opened moment `json:"opened,omitempty"`
}

// Limits of waits and mail.
const (
	// EarlyEvent is how long an event waits for a listen that has not begun yet.
	EarlyEvent = 10 * time.Minute
	// earlyAnswer is the same for the answer to a call, which may have to be tried again before it has made its promise.
	earlyAnswer = 24 * time.Hour
	maxWaits    = 2 * MaxCalls
	maxMail     = 256 // pieces that a run keeps, and events that it remembers to have taken
)

// promise is an answer that comes by mail.
type promise struct {
	Name    string   `json:"name"`
	Until   moment   `json:"until,omitempty"`
	Choices []string `json:"choices,omitempty"`
	Keeps   bool     `json:"keeps,omitempty"`
}

// Promise ends the call of an effect, whose answer is to come by Mail for the name. With choices, no other answer is valid.
func (r *Run) Promise(e *Effect, name string, until time.Time, choices []string) {
	if f := e.frame; f.effect == e {
		if f.effect, f.Promise = nil, (&promise{Name: name, Choices: choices, Keeps: e.Keeps}); !until.IsZero() {
			f.Promise.Until = momentOf(until)
		}
		if r.tapeEffect(opPromise, e) {
			r.tape.json(f.Promise)
		}
	}
}

// Extend asks, for each promise that is broken by now, until when it is to last instead.
func (r *Run) Extend(now time.Time, later func(Wait) time.Time) {
	r.state.Root.walk(func(f *frame) {
		if p := f.Promise; p != nil && f.Result == nil && p.Until != 0 && !now.Before(p.Until.time()) {
			p.Until = max(p.Until, momentOf(later(Wait{Name: p.Name, Until: p.Until.time()})))
		}
	})
}

// Post gives the run mail. Advance opens mail piece by piece, in the order in which it was sent.
func (r *Run) Post(l Mail) {
	if l.Event != "" {
		if l.Event = shortHash(l.Event); slices.Contains(r.state.Heard, l.Event) {
			return
		}
	}
	if !slices.ContainsFunc(r.state.Mail, func(kept *keptMail) bool { return kept.For == l.For && kept.Event == l.Event }) {
		if l.File != nil {
			_ = r.addFile(&l.Message, l.For) // so that it is renewed; the task that takes it gets the error
		}
		r.state.Mail = append(r.state.Mail, &keptMail{Mail: l})
		r.sortMail()
	}
}

func (r *Run) sortMail() {
	slices.SortStableFunc(r.state.Mail, func(a, b *keptMail) int { return a.At.Compare(b.At) })
}

// openMail lets tasks see one more piece of mail. It reports false if all is open.
func (r *Run) openMail() bool {
	for _, l := range r.state.Mail {
		if l.Opened == 0 {
			l.Opened, r.opening = momentOf(r.now), momentOf(l.At)
			return true
		}
	}
	r.opening = 0
	return false
}

// hasCome reports whether a moment has come, and was not beaten by the mail that is being opened.
func (r *Run) hasCome(m moment) bool {
	return !r.now.Before(m.time()) && (r.opening == 0 || m <= r.opening)
}

// takeMail returns the first open mail for one of some names, or nil.
func (at *activation) takeMail(names ...string) *Mail {
	r := at.Run
	i := slices.IndexFunc(r.state.Mail, func(l *keptMail) bool { return l.Opened != 0 && slices.Contains(names, l.For) })
	if i < 0 {
		return nil
	}
	r.hasWaited()
	l := r.state.Mail[i]
	r.state.Mail = slices.DeleteFunc(r.state.Mail, func(other *keptMail) bool { return other == l || l.Event != "" && other.Event == l.Event })
	if l.Event != "" {
		r.state.Heard = append(r.state.Heard[max(0, len(r.state.Heard)+1-maxMail):], l.Event)
	}
	if r.Took != nil {
		r.Took(at.scope.task, &l.Mail)
	}
	return &l.Mail
}

// dropMail drops the open mail that has waited for too long, or that there is no room for.
func (r *Run) dropMail() {
	count, size := 0, 0
	r.state.Mail = slices.DeleteFunc(r.state.Mail, func(l *keptMail) bool {
		keep := earlyAnswer
		if l.Event != "" {
			keep = EarlyEvent
		}
		if l.Opened == 0 {
			return false
		}
		if r.now.Sub(l.Opened.time()) > keep || count == maxMail || size+len(l.Data) > MaxData {
			return true
		}
		count, size = count+1, size+len(l.Data)
		return false
	})
}

// await has the task wait for mail.
func (at *activation) await(waits ...Wait) error {
	end := momentOf(at.state.Root.Started.time().Add(MaxLife))
	if at.hasCome(end) {
		return LimitError("the run has lasted for %d days", MaxLife/(24*time.Hour))
	}
	for i := range waits {
		waits[i].Task = at.scope.task
	}
	if at.step.Waits = append(at.step.Waits, waits...); len(at.step.Waits) > maxWaits {
		return LimitError("the run waits for more than %d answers and events at once", maxWaits)
	}
	at.wakeAt(end)
	return at.wait()
}

// awaitAnswer is the body of a task whose call has promised an answer.
func (at *activation) awaitAnswer(task effectTask) (_ *value, err error) {
	f, p := at.frame, at.frame.Promise
	l := at.takeMail(p.Name)
	switch {
	case l != nil:
	case p.Until == 0:
		return nil, at.await(Wait{Name: p.Name})
	case at.hasCome(p.Until):
		return nil, timeoutError("no answer came by %s", p.Until.time().Format(time.RFC3339))
	default:
		at.wakeAt(p.Until)
		return nil, at.await(Wait{Name: p.Name, Until: p.Until.time()})
	}
	if err := at.readMail(l, p); err != nil {
		return nil, err
	}
	at.meter.needs(MemoryOf(l.Data))
	var data any
	switch call, isEvent := task.(eventTask); {
	case l.Failure != nil:
		return nil, l.Failure
	case p.Choices != nil && (l.Choice == nil || !slices.Contains(p.Choices, *l.Choice)):
		return nil, validationError("the answer is none of the choices %s", strings.Join(p.Choices, ", "))
	case l.Choice != nil:
		data = map[string]any{"answer": *l.Choice}
	case isEvent:
		data, err = call.result(nil, &Outcome{Message: l.Message})
	default:
		data, err = l.content("the answer")
	}
	if err == nil {
		f.Result, err = at.keep(data, "the answer")
		f.Arguments = nil
	}
	if err == nil {
		at.entered += f.Result.memory
	}
	return f.Result, err
}

// AnswerError is the failure of a call whose promised answer has turned out to be none.
func AnswerError(status int, title, reason string) *Error {
	return newError(standardTypes+"communication", status, title, "%s", cmp.Or(reason, "no reason is given"))
}
