package workflow

import (
	"encoding/base64"
	"errors"
	"strconv"
	"strings"
	"time"
)

// Effect is something that a run needs from the world. It has a Request or an Event. Its fields do not change, and any
// goroutine may read them.
type Effect struct {
	// Key is unique within the run, and the same if the run is repeated. A retry of a try has another one.
	Key string
	// Task is the path of the task.
	Task string
	// Guarded: the workflow may deal with a failure itself: see Run.DealsWith.
	Guarded bool
	// Once: the effect must not be repeated.
	Once bool
	// Retries, unless nil, are made before the workflow hears of a failure. OnceWins: they are from further out than Once, and
	// do not overrule it.
	Retries  *Retries
	OnceWins bool
	// AnswersWithin is how long the answer may take if the call promises one: see Run.Promise. 0: it is given no link.
	AnswersWithin time.Duration
	// Limit is nil unless the task has one. LimitKey is the call's key there.
	Limit    *Limit
	LimitKey string

	// Request is an HTTP request. With an Operation it fetches the OpenAPI document that says how to call that.
	Request   *Request
	Operation *Operation
	// Event is a CloudEvent in the JSON format: for the Target with this name, or without one for the Broker.
	Event  []byte
	Target string
	// Detached: the Target is a flow that is only started. The task gives its own input.
	Detached bool
	// File, unless nil, is the data of the Event.
	File *File
	// Keeps: the Outcome of a success is to have a File in place of Data.
	Keeps bool

	files    fileSet
	number   int // among the Effects of the last Step that has it
	frame    *frame
	task     effectTask
	pointer  string
	try      *activation
	hasRival bool
}

// Message is data that comes from the world.
type Message struct {
	ContentType string `json:"contentType,omitempty"`
	Data        []byte `json:"data,omitempty"`
	// Attributes are the CloudEvent's that has the data, if there is one.
	Attributes map[string]string `json:"attributes,omitempty"`
	// File stands in for Data where the workflow wants a reference.
	File *File `json:"file,omitempty"`
}

// Outcome is how an effect has ended. The zero value is a success without an answer.
type Outcome struct {
	// Status is the answer's HTTP status, Header its fields with names in lower case, and Request the request that got it.
	Status  int
	Header  map[string]string
	Request *Request
	Message
	// Err says why there is no answer. An *Error reaches the workflow as it is.
	Err      error
	TimedOut bool
	// RetryAfter is the least pause before a catch retries.
	RetryAfter time.Duration
}

// effectTask is a task that waits for one effect.
type effectTask interface {
	// arguments evaluates all that the effect depends on. They are saved, so a repeated effect is the same one.
	arguments(at *activation) (map[string]any, error)
	// describe fills in the effect.
	describe(e *Effect, arguments map[string]any) error
	// result returns the task's output.
	result(arguments map[string]any, o *Outcome) (any, error)
}

// effectBody is the body of all effectTasks.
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
	case f.Arguments == nil:
		var err error
		if f.LimitKey, err = at.limitKey(); err != nil {
			return nil, err
		}
		arguments, err := b.task.arguments(at)
		if err != nil {
			return nil, err
		}
		if f.Arguments, err = at.keep(arguments, "the call"); err != nil {
			return nil, err
		}
		at.detach(f.Arguments)
	}
	if f.effect == nil {
		e := &Effect{
			Key: at.scope.key, Task: at.scope.task, Once: at.scope.once, Retries: at.scope.retries, OnceWins: at.scope.onceWins,
			Limit: at.task.limit, LimitKey: f.LimitKey, Keeps: at.task.keeps, files: at.filesOf(f.Arguments.data, deepestReference),
			frame: f, task: b.task, pointer: at.task.pointer, try: at.scope.try,
		}
		// A call that answers late may have days, and must not lose to a rival for a moment's outage.
		e.hasRival = at.scope.competes && at.task.answersWithin == 0
		e.Guarded = e.try != nil || e.hasRival
		if e.AnswersWithin = at.task.answersWithin; f.Asked > 0 {
			e.Key += "#" + strconv.Itoa(f.Asked)
		}
		if err := b.task.describe(e, object(f.Arguments.data)); err != nil {
			return nil, err
		}
		if e.File != nil && at.FileStore != nil && at.FileStore.StoresEvents(e.Target) {
			at.file(e.File.ID).Shared = true
		}
		f.effect, f.Unsure = e, f.Unsure || momentOf(at.now) < at.state.UnsureUntil
	}
	at.step.Effects = append(at.step.Effects, f.effect)
	return nil, at.wait()
}

func object(data any) map[string]any {
	members, _ := data.(map[string]any)
	return members
}

// Deliver ends an effect. The next Advance goes on from there.
func (r *Run) Deliver(e *Effect, o Outcome) {
	f := e.frame
	if f.effect != e {
		return // it is no longer wanted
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
		data, err = e.task.result(object(f.Arguments.data), &o)
	}
	if err == nil && e.Detached {
		f.Result = f.Input
	} else if err == nil {
		f.Result, err = newValue(data, "the answer")
	}
	if err == nil {
		r.entered += f.Result.memory
	}
	if fault := (*Error)(nil); errors.As(err, &fault) {
		own := *fault // it gets the task's pointer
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
		return timeoutError("%v", o.Err)
	}
	return newError(standardTypes+"communication", 503, "No answer", "%v", o.Err)
}

func (m *Message) raw() any { return base64.StdEncoding.EncodeToString(m.Data) }

// envelope returns the CloudEvent with its data as content has it.
func (m *Message) envelope(what string) (any, error) {
	envelope := anyValues(m.Attributes)
	data, err := m.content(what)
	if data != nil {
		envelope["data"] = data
	}
	return envelope, err
}

// read returns an event as the field "read" says: its envelope, its raw data, or else its content.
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
