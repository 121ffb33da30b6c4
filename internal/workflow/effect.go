package workflow

import (
	"encoding/base64"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/requests"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// Effect is I/O that the caller must perform for a run: sending either a Request or an Event. Once it has started, its fields are
// immutable, so any goroutine may read them.
type Effect struct {
	// Key identifies this call or event within its run. It stays the same if the run is executed again, as after a crash. A retry by a try
	// task gets a new key.
	Key string
	// Task is the path of the workflow task that makes this call, such as "deliver/both/ship".
	Task string
	// Round names the iterations of the loops around the task, such as "pages[27]/lines[0]".
	Round string
	// Guarded is true if the run might continue after this call fails: a try may catch the error, or a competing branch of a fork may
	// succeed. See Run.DealsWith.
	Guarded bool
	// Once is set if the effect must not be repeated.
	Once bool
	// Retries, if not nil, says how to retry the call before the workflow sees a failure. A call inherits Retries and Once from the tasks
	// around it, so both may be set. The setting closest to the call applies, and OnceWins is true if that is Once.
	Retries  *Retries
	OnceWins bool
	// AnswersWithin is how long the server has to answer through a callback URL (see Run.Promise). If 0, it gets no such URL.
	AnswersWithin time.Duration
	// Limit is the task's rate or concurrency limit, or nil. LimitKey is the key that this call is counted under.
	Limit    *Limit
	LimitKey string

	// Request is the HTTP request to send. If Operation is set, Request fetches the OpenAPI document that describes the operation.
	Request   *Request
	Operation *Operation
	// Event is a CloudEvent in JSON format. It is sent to the named Target, or to the Broker if Target is empty.
	Event  []byte
	Target string
	// Detached is set if Target is a flow that is started but not awaited. The task then outputs its own input.
	Detached bool
	// File, if not nil, holds the data of Event.
	File *File
	// Keeps is set if the response body must be stored as a file. A successful Outcome then has a File instead of Data.
	Keeps bool

	files    requests.FileSet
	number   int // this effect's index in the most recent Step.Effects
	frame    *frame
	task     effectTask
	pointer  string
	try      *activation
	hasRival bool
}

// Message is data that a run receives: its input, a response or an event.
type Message struct {
	ContentType string `json:"contentType,omitempty"`
	Data        []byte `json:"data,omitempty"`
	// Attributes holds the CloudEvent attributes if the data arrived in an event.
	Attributes map[string]string `json:"attributes,omitempty"`
	// File replaces Data if the workflow asked for a reference instead of the content.
	File *File `json:"file,omitempty"`
}

// Outcome is the result of an effect. The zero value is a success without a response.
type Outcome struct {
	// Status and Header come from the HTTP response; header names are in lower case. Request is the request that was sent.
	Status  int
	Header  map[string]string
	Request *Request
	Message
	// Err is the reason why there is no response. An *Error is passed to the workflow unchanged.
	Err      error
	TimedOut bool
	// RetryAfter is the minimum delay before a catch retries.
	RetryAfter time.Duration
}

// effectTask is a task that waits for one effect.
type effectTask interface {
	// arguments evaluates everything that the effect depends on. The result is saved, so a repeated effect is identical.
	arguments(at *activation) (map[string]any, error)
	// describe fills in e from the arguments.
	describe(e *Effect, arguments map[string]any) error
	// result returns the task's output.
	result(arguments map[string]any, o *Outcome) (any, error)
}

// effectBody adapts an effectTask to the body interface.
type effectBody struct{ task effectTask }

func (b effectBody) resume(at *activation) (*value, error) {
	f := at.frame
	switch {
	case f.Failure != nil:
		return nil, f.Failure
	case f.Result != nil:
		return f.Result, nil
	case f.Promise != nil:
		return at.awaitAnswer(b.task)
	case f.Arguments == nil, f.stale:
		var err error
		if f.LimitKey, err = at.limitKey(); err != nil {
			return nil, err
		}
		at.meter.UsedNow = false
		arguments, err := b.task.arguments(at)
		if err != nil {
			return nil, err
		}
		if f.Arguments, err = at.keep(arguments, "the call"); err != nil {
			return nil, err
		}
		if at.detach(f.Arguments); at.meter.UsedNow {
			f.Dated = momentOf(at.now)
		}
	}
	if f.effect == nil || f.stale {
		e := &Effect{
			Key: at.scope.key, Task: at.scope.task, Round: at.scope.round, Once: at.scope.once, Retries: at.scope.retries, OnceWins: at.scope.onceWins,
			Limit: at.task.limit, LimitKey: f.LimitKey, Keeps: at.task.keeps, files: at.filesOf(f.Arguments.data, deepestReference),
			frame: f, task: b.task, pointer: at.task.pointer, try: at.scope.try,
		}
		// When a fork's branches race, a failed call makes its branch lose. We exempt calls that are answered by callback: they may take
		// days anyway, so a brief outage should not decide the race.
		e.hasRival = at.scope.competes && at.task.answersWithin == 0
		e.Guarded = e.try != nil || e.hasRival
		if e.AnswersWithin = at.task.answersWithin; f.Asked > 0 {
			e.Key += "#" + strconv.Itoa(f.Asked)
		}
		if err := b.task.describe(e, values.Object(f.Arguments.data)); err != nil {
			return nil, err
		}
		if e.File != nil && at.FileStore != nil && at.FileStore.StoresEvents(e.Target) {
			at.file(e.File.ID).Shared = true
		}
		if f.stale = false; f.effect != nil { // update the effect in place, because the caller identifies it by its pointer
			*f.effect = *e
			e = f.effect
		}
		f.called, f.guarded = Wait{Key: e.Key, Target: e.Target}, e.Guarded || e.Once
		f.effect, f.Unsure = e, f.Unsure || momentOf(at.now) < at.state.UnsureUntil
	}
	at.step.Effects = append(at.step.Effects, f.effect)
	return nil, at.wait()
}

// Deliver completes e with the outcome o. The next Advance resumes the task.
func (r *Run) Deliver(e *Effect, o Outcome) {
	f := e.frame
	if f.effect != e {
		return // the run no longer waits for this effect
	}
	if o.File != nil && r.tapeEffect(opDeliverFile, e) {
		r.tapeOutcome(e, &o)
		r.tape.json(o.File)
	} else if r.tapeEffect(opDeliver, e) {
		r.tapeOutcome(e, &o)
	}
	f.effect, f.Attempts = nil, nil
	var data any
	err := o.failure()
	if err == nil && e.Keeps && (o.Status < 300 || o.File != nil) {
		err = r.addFile(&o.Message, e.Key)
	}
	if err == nil {
		data, err = e.task.result(values.Object(f.Arguments.data), &o)
	}
	if err == nil && e.Detached {
		f.Result = f.Input
	} else if err == nil {
		if f.Result, err = newValue(data, "the answer"); err == nil {
			f.Result.decoded = !values.Identical(data, f.Arguments.data) // an emit returns its own event
		}
	}
	if err == nil {
		r.entered += f.Result.memory
	}
	if fault := (*Error)(nil); errors.As(err, &fault) {
		own := *fault // copy the error, because its Instance is set later
		if own.Refusal != nil && (!e.Guarded || r.refusalMemory() > MaxData) {
			own.Refusal = nil
		}
		own.RetryAfter, f.Failure = o.RetryAfter, &own
	}
	f.Arguments = nil
}

func (o *Outcome) failure() error {
	switch fault := (*Error)(nil); {
	case o.Err == nil || errors.As(o.Err, &fault):
		return o.Err
	case o.TimedOut:
		return faults.TimeoutError("%v", o.Err)
	}
	return faults.New(faults.StandardTypes+"communication", 503, "No answer", "%v", o.Err)
}

func (m *Message) raw() any { return base64.StdEncoding.EncodeToString(m.Data) }

// envelope returns the CloudEvent as an object: its attributes, plus the decoded content under "data".
func (m *Message) envelope(what string) (any, error) {
	envelope := anyValues(m.Attributes)
	data, err := m.content(what)
	if data != nil {
		envelope["data"] = data
	}
	return envelope, err
}

// read returns an event in the form that the workflow's "read" field selects: envelope, raw, or by default the decoded content.
func (m *Message) read(as, what string) (any, error) {
	switch as {
	case "envelope":
		return m.envelope(what)
	case "raw":
		return m.raw(), nil
	}
	return m.content(what)
}

func anyValues(texts map[string]string) map[string]any {
	members := make(map[string]any, len(texts))
	for name, text := range texts {
		members[name] = strings.ToValidUTF8(text, "\ufffd")
	}
	return members
}

// MayAnswerLate reports whether the answer to e may come after its call has ended. Pass true if e's target is a flow.
func (e *Effect) MayAnswerLate(toFlow bool) bool { return e.AnswersWithin > 0 || !e.Detached && toFlow }
