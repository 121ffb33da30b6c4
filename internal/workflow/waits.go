package workflow

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
)

// A run can wait for a signal: a late answer that a call has promised, or an event. Each Wait has a name, and ends when a signal
// (type Mail) with that name arrives. A signal can arrive before its wait begins, so the run buffers it for a while.

// Wait describes something that a run is waiting for: an event, or the callback of a server that answers later.
type Wait struct {
	// Name is the key that an incoming answer or event must have to end this wait. It comes from Run.Promise for an answer, and from
	// Filter.Names for an event.
	Name string
	// Task is the path of the task that waits.
	Task string
	// Event is set if a listen task is waiting for an event.
	Event bool
	// Until is the deadline for a promised answer. Zero means no deadline.
	Until time.Time
	// Key and Target come from the Effect whose answer is awaited.
	Key, Target string
}

// Mail is a signal for a run: a late answer or an event. It ends the Wait whose Name equals For.
type Mail struct {
	For string `json:"for"`
	// At is when the signal was sent. A signal sent before a deadline counts as on time, however late the run receives it.
	At time.Time `json:"at"`
	// Event is the event's EventName, or "" for a late answer. A run consumes each event only once.
	Event string `json:"event,omitempty"`
	Message
	// Choice is set if the answer is just a selected option, such as a clicked button.
	Choice  *string `json:"choice,omitempty"`
	Failure *Error  `json:"failure,omitempty"`
	// OfFlow marks the answer of a called flow. It is not buffered, because a call finds a flow's earlier answer by itself.
	OfFlow bool `json:"ofFlow,omitempty"`
	// Round is set for Run.Took. It names the loop iteration that has taken the mail, as Effect.Round does.
	Round string `json:"-"`
}

// EventName returns the value for Mail.Event. Distinct pairs of source and id get distinct names.
func EventName(source, id string) string {
	if strings.ContainsAny(source, ` "`) { // quote the source to keep the name unambiguous; nothing rejects such an invalid URI earlier
		source = strconv.Quote(source)
	}
	return source + " " + id
}

// bufferedMail is a signal (a late answer or an event) that no task has consumed yet.
type bufferedMail struct {
	Mail
	// Opened is when Advance first offered this callback or event to the tasks, or 0 if it has not done so yet.
	Opened moment `json:"opened,omitempty"`
}

const (
	// EarlyEvent is how long an event is buffered for a listen task that has not started yet.
	EarlyEvent = 10 * time.Minute
	// earlyAnswer is how long to buffer an answer that arrives before its call has returned. It is long, to allow for retries.
	earlyAnswer = 24 * time.Hour
	maxMail     = 256 // maximum number of buffered signals, and also of event hashes kept to detect duplicates
)

// promise records that a server will answer a call later, through a callback.
type promise struct {
	Name    string   `json:"name"`
	Until   moment   `json:"until,omitempty"`
	Choices []string `json:"choices,omitempty"`
	Keeps   bool     `json:"keeps,omitempty"`
}

// Promise records that the server will answer the call e later, through a callback. The task waits until that answer is passed to Run.Post
// with the given name in Mail.For. If choices is set, it lists the valid answers.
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

// Extend gives more time to calls whose callback is overdue. The function "later" returns each call's new deadline.
func (r *Run) Extend(now time.Time, later func(Wait) time.Time) {
	r.state.Root.walk(func(f *frame) {
		if p := f.Promise; p != nil && f.Result == nil && p.Until != 0 && !now.Before(p.Until.time()) {
			p.Until = max(p.Until, momentOf(later(Wait{Name: p.Name, Until: p.Until.time()})))
		}
	})
}

// Post delivers a late answer or an event to the run. Advance processes them one at a time, in the order they were sent.
func (r *Run) Post(l Mail) {
	if l.Event != "" {
		if l.Event = shortHash(l.Event); slices.Contains(r.state.Heard, l.Event) {
			return
		}
	}
	if !slices.ContainsFunc(r.state.Mail, func(kept *bufferedMail) bool { return kept.For == l.For && kept.Event == l.Event }) {
		if l.File != nil {
			// Register the file now, so that it does not expire while the message is buffered. We can ignore an error here, because the
			// task that consumes the message will report it.
			_ = r.addFile(&l.Message, l.For)
		}
		r.state.Mail = append(r.state.Mail, &bufferedMail{Mail: l})
		r.sortMail()
	}
}

func (r *Run) sortMail() {
	slices.SortStableFunc(r.state.Mail, func(a, b *bufferedMail) int { return a.At.Compare(b.At) })
}

// openMail lets the tasks see the next buffered answer or event. It returns false if they have seen them all.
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

// hasCome reports whether the deadline m has passed. A callback or event may be sent in time but processed after the deadline. While the
// run processes such a message, hasCome returns false, so that the task gets the message instead of a timeout.
func (r *Run) hasCome(m moment) bool {
	return !r.now.Before(m.time()) && (r.opening == 0 || m <= r.opening)
}

// takeMail removes and returns the first buffered answer or event for any of the given wait names, or nil. It sees only those that
// openMail has released to the tasks.
func (at *activation) takeMail(names ...string) *Mail {
	r := at.Run
	i := slices.IndexFunc(r.state.Mail, func(l *bufferedMail) bool { return l.Opened != 0 && slices.Contains(names, l.For) })
	if i < 0 {
		return nil
	}
	r.hasWaited()
	l := r.state.Mail[i]
	r.state.Mail = slices.DeleteFunc(r.state.Mail, func(other *bufferedMail) bool { return other == l || l.Event != "" && other.Event == l.Event })
	if l.Event != "" {
		r.state.Heard = append(r.state.Heard[max(0, len(r.state.Heard)+1-maxMail):], l.Event)
	}
	if r.Took != nil {
		l.Round = at.scope.round
		r.Took(at.scope.task, &l.Mail)
	}
	return &l.Mail
}

// dropMail cleans up the buffer of callbacks and events that no task has consumed. It discards entries that are too old or exceed the
// buffer's limits, but never before they have been offered to the tasks.
func (r *Run) dropMail() {
	count, size := 0, 0
	r.state.Mail = slices.DeleteFunc(r.state.Mail, func(l *bufferedMail) bool {
		keep := earlyAnswer
		if l.Event != "" {
			keep = EarlyEvent
		}
		if l.Opened == 0 {
			return false
		}
		if l.OfFlow || r.now.Sub(l.Opened.time()) > keep || count == maxMail || size+len(l.Data) > MaxData {
			return true
		}
		count, size = count+1, size+len(l.Data)
		return false
	})
}

// Answers returns how many of s.Waits are for late answers.
func (s *Step) Answers() (n int) {
	for _, wait := range s.Waits {
		if !wait.Event {
			n++
		}
	}
	return n
}

// await makes the task wait for a late answer or an event.
func (at *activation) await(waits ...Wait) error {
	end := momentOf(at.state.Root.Started.time().Add(MaxLife))
	if at.hasCome(end) {
		return LimitError("the run has lasted for %d days", MaxLife/(24*time.Hour))
	}
	for i := range waits {
		waits[i].Task = at.scope.task
	}
	if at.step.Waits = append(at.step.Waits, waits...); len(at.step.Waits) > MaxWaits {
		if answers := at.step.Answers(); max(answers, len(at.step.Waits)-answers) > MaxWaits {
			return LimitError("the run waits for more than %d answers or %[1]d events at once", MaxWaits)
		}
	}
	at.wakeAt(end)
	return at.wait()
}

// awaitAnswer resumes a task that is waiting for a server to answer its call through a callback.
func (at *activation) awaitAnswer(task effectTask) (_ *value, err error) {
	f, p := at.frame, at.frame.Promise
	l := at.takeMail(p.Name)
	switch {
	case l != nil:
	case p.Until == 0:
		call, _ := task.(eventTask)
		return nil, at.await(Wait{Name: p.Name, Key: at.scope.key, Target: call.target})
	case at.hasCome(p.Until):
		return nil, faults.TimeoutError("no answer came by %s", p.Until.time().Format(time.RFC3339))
	default:
		at.wakeAt(p.Until)
		return nil, at.await(Wait{Name: p.Name, Until: p.Until.time()})
	}
	if err := at.readMail(l, p); err != nil {
		return nil, err
	}
	at.meter.Needs(MemoryOf(l.Data))
	var data any
	switch call, isEvent := task.(eventTask); {
	case l.Failure != nil:
		return nil, l.Failure
	case p.Choices != nil && (l.Choice == nil || !slices.Contains(p.Choices, *l.Choice)):
		return nil, faults.ValidationError("the answer is none of the choices %s", strings.Join(p.Choices, ", "))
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

// AnswerError returns the error for a call that the server accepted, to answer later, but that then failed.
func AnswerError(status int, title, reason string) *Error {
	return faults.New(faults.StandardTypes+"communication", status, title, "%s", cmp.Or(reason, "no reason is given"))
}
