package workflowtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/workflow"
	"github.com/sidestep-dev/sidestep/internal/workflow/testfile"
)

// flowCallTimeout is how long a call to another flow waits for a direct response. After that, the task waits for a callback instead.
const flowCallTimeout = time.Second

// run is the run under test, or a nested run that it started.
type run struct {
	*channel.DryRun
	world  *world
	of     *definition
	prefix string // prepended to this run's task paths in the test case
	done   func(workflow.Step)

	step     workflow.Step
	ended    time.Time
	due      bool // the run needs to be advanced
	wakes    map[int64]bool
	inFlight map[*workflow.Effect]bool
	// listens holds what the run is waiting for. mail queues incoming callbacks and events. Like a real dispatcher, we deliver them only
	// when the run has no calls in flight.
	listens []workflow.Wait
	mail    []workflow.Mail
}

func (w *world) start(d *definition, prefix, id string, input workflow.Message, done func(workflow.Step)) *run {
	r := &run{world: w, of: d, prefix: prefix, done: done, due: true, wakes: map[int64]bool{}, inFlight: map[*workflow.Effect]bool{}}
	var err error
	if r.DryRun, err = channel.NewDryRun(d.channel, d.program, id, input, w.clock); errors.As(err, &r.step.Fault) {
		r.end()
		return r
	}
	r.Secrets, r.Document = w.secret, w.document
	r.Began = func(task string) {
		d.tasks.reached[task] = true
		w.note(prefix+task, "")
	}
	r.Lost = func(task string, fault *workflow.Error) {
		w.note(prefix+task, "loses with %s", describe(fault))
		if fault.OfExpression() && !slices.Contains(w.Expect.MayLose, prefix+task) {
			w.fail("an expression of %s has failed, and a real run would go on with the other branches: mend it, or expect mayLose: [%[1]s]", prefix+task)
		}
	}
	w.runs = append(w.runs, r)
	return r
}

func (r *run) end() {
	w := r.world
	r.ended, w.runs = w.now, slices.DeleteFunc(w.runs, func(other *run) bool { return other == r })
	if f := r.step.OutputFile; f != nil {
		r.step.Output = contentOf(workflow.Message{ContentType: f.ContentType, Data: f.Data})
	}
	if fault := r.step.Fault; fault != nil {
		w.note(r.prefix+strings.Join(r.step.Tasks, ""), "fails with %s", describe(fault))
	} else if r.prefix == "" {
		w.note("", "completed with %s", brief(r.step.Output))
	}
	r.done(r.step)
}

// advance runs tasks until all are waiting, and then starts the calls that are due.
func (r *run) advance(ctx context.Context) {
	w, before := r.world, r.step
	r.step, r.due = r.Advance(w.clock), false
	for _, e := range before.Effects {
		if r.inFlight[e] && !slices.Contains(r.step.Effects, e) {
			delete(r.inFlight, e)
			w.note(r.prefix+e.Task, "is cut off")
		}
	}
	if r.step.Output != nil || r.step.Fault != nil {
		r.end()
		return
	}
	r.wakeAt(r.step.Wake)
	for _, e := range r.step.Effects {
		switch due := r.Attempts(e).Due; {
		case r.inFlight[e]:
		case due.After(w.now):
			r.wakeAt(due)
		default:
			if r.StopClock(e); len(r.inFlight) < workflow.MaxCalls && !r.due && r.hasRoomForAnswer(e) {
				r.begin(ctx, e)
			}
		}
	}
	if !r.due {
		r.openMailbox()
	}
}

// hasRoomForAnswer reports whether the run stays within workflow.MaxWaits if e and the calls in flight are answered late.
func (r *run) hasRoomForAnswer(e *workflow.Effect) bool {
	late := e.MayAnswerLate(r.of.Targets[e.Target].Channel != "")
	return !late || r.step.Answers()+len(r.inFlight) < workflow.MaxWaits
}

func (r *run) wakeAt(t time.Time) {
	if t.IsZero() || r.wakes[t.UnixNano()] {
		return
	}
	r.wakes[t.UnixNano()] = true
	r.world.after(max(0, t.Sub(r.world.now)), func() {
		delete(r.wakes, t.UnixNano())
		r.due = true
	})
}

func (r *run) openMailbox() {
	w := r.world
	if r.listens = r.step.Waits; len(r.listens) == 0 {
		return
	}
	if r.of.Broker == "" && slices.ContainsFunc(r.listens, func(wait workflow.Wait) bool { return wait.Event }) {
		w.fail("listen needs a Broker: name one with sidestep.dev/broker in document.metadata")
	}
	w.early = slices.DeleteFunc(w.early, func(e heardEvent) bool { return w.now.Sub(e.At) > workflow.EarlyEvent || r.offer(e) })
	for _, l := range r.mail {
		r.Post(l)
	}
	r.mail, r.due = nil, len(r.mail) > 0
}

// offer delivers e if the run is listening for it, and reports whether it did.
func (r *run) offer(e heardEvent) bool {
	named := func(wait workflow.Wait) bool { return wait.Name == e.For }
	wanted := e.by == r.of && slices.ContainsFunc(r.listens, named) && slices.ContainsFunc(r.step.Waits, named)
	if wanted {
		r.receive(e.Mail)
	}
	return wanted
}

func (r *run) receive(l workflow.Mail) { r.mail, r.due = append(r.mail, l), true }

func (r *run) begin(ctx context.Context, e *workflow.Effect) {
	if r.IsStopped(e) {
		r.wakeAt(r.StartClock(e, r.world.now, func() time.Duration { return 0 }))
	}
	r.inFlight[e] = true
	var err error
	switch task := r.prefix + e.Task; {
	case e.Request == nil && e.Target == "":
		err = r.emit(e, task)
	case r.of.Targets[e.Target].Channel != "":
		err = r.callFlow(e, task)
	default:
		err = r.callServer(ctx, e, task)
	}
	if err != nil {
		r.world.note(r.prefix+e.Task, "%v", err)
		r.deliver(e, workflow.Outcome{Err: err})
	}
}

// endCall marks e as no longer in flight, and reports whether the run still needs its outcome.
func (r *run) endCall(e *workflow.Effect) (wanted bool) {
	wanted, r.due = r.inFlight[e], true
	delete(r.inFlight, e)
	return wanted
}

func (r *run) deliver(e *workflow.Effect, o workflow.Outcome) {
	if r.endCall(e) {
		r.EndAttempt(e, true)
		r.Deliver(e, o)
	}
}

func (r *run) emit(e *workflow.Effect, task string) error {
	m, _, err := r.Event(e)
	if err != nil {
		return err
	}
	w := r.world
	if r.deliver(e, workflow.Outcome{}); r.of.Broker == "" {
		w.note(task, "emits nothing, as document.metadata has no sidestep.dev/broker")
		return nil
	}
	event := map[string]any{"data": contentOf(m)}
	for name, value := range m.Attributes {
		event[name] = value
	}
	w.emitted, w.sent = append(w.emitted, event), w.sent+len(e.Event)
	w.publish(task, r.of.Broker, m)
	return nil
}

func (r *run) callServer(ctx context.Context, e *workflow.Effect, task string) error {
	w, sent := r.world, "no request"
	var answer testfile.Answer
	r.Serve = func(request *workflow.Request) (workflow.Outcome, time.Duration) {
		w.record(task, request)
		answer, sent = w.answer(task), fmt.Sprintf("%s %.200s", request.Method, request.URL)
		return response(answer), time.Duration(answer.After)
	}
	attempt, err := r.Attempt(ctx, e)
	switch later := answer.Later; {
	case err != nil:
		return err
	case answer.Error != nil:
		w.fail("calls.%s: error is for the call of a flow; a server answers with a status, or noAnswer", task)
	case later == nil:
	case e.AnswersWithin == 0:
		w.fail("calls.%s: the task takes no later answer: give it sidestep.dev/answers-within in its metadata", task)
	case attempt.Choices != nil && later.Failed == nil && (later.Choice == nil || !slices.Contains(attempt.Choices, *later.Choice)):
		w.fail("calls.%s: the link would refuse the later answer: want a choice among %s", task, strings.Join(attempt.Choices, ", "))
	}
	w.after(attempt.Takes, func() {
		if !r.endCall(e) {
			return
		}
		got := fmt.Sprint(attempt.Status)
		if attempt.Status == 0 {
			got = fmt.Sprint(attempt.Err)
		}
		if pause, again := attempt.End(); again {
			got += fmt.Sprintf(", again in %v", testfile.Duration(pause))
		}
		if w.note(task, "%s: %s", sent, got); attempt.Promised && answer.Later != nil {
			r.answerLater(e, task, answer.Later)
		}
	})
	return nil
}

func (r *run) answerLater(e *workflow.Effect, task string, later *testfile.Later) {
	w := r.world
	l := workflow.Mail{For: e.Key, At: w.now.Add(time.Duration(later.After)), Choice: later.Choice, Message: message(r.Key(e), "test", nil, later.Body)}
	if later.Failed != nil {
		l.Failure = workflow.AnswerError(http.StatusInternalServerError, "Reported failure", *later.Failed)
	}
	w.plan(appointment{at: l.At, outside: true, do: func() {
		if !slices.ContainsFunc(r.step.Waits, func(wait workflow.Wait) bool { return wait.Name == l.For }) {
			w.note(task, "is answered too late")
			return
		}
		w.note(task, "is answered")
		r.receive(l)
	}})
}

// callFlow uses the case's mock answer for task if there is one. Otherwise it runs the nested workflow.
func (r *run) callFlow(e *workflow.Effect, task string) error {
	input, request, err := r.Event(e)
	if err != nil {
		return err
	}
	w, name := r.world, r.of.Targets[e.Target].Channel
	w.record(task, request)
	w.note(task, "starts %s", name)
	done := func(end workflow.Step) { r.flowHasEnded(e, end) }
	if e.Detached {
		r.deliver(e, workflow.Outcome{Status: http.StatusAccepted})
		done = func(workflow.Step) {}
	}
	w.after(flowCallTimeout, func() {
		if r.endCall(e) {
			r.EndAttempt(e, true)
			r.Promise(e, e.Key, time.Time{}, nil)
		}
	})
	_, answered := w.Calls[task]
	switch inner := w.suite.workflows[name]; {
	case answered:
		answer := w.answer(task)
		if answer.Status != 0 || answer.NoAnswer != "" || answer.Later != nil || answer.Base64 != nil || answer.Headers != nil {
			w.fail("calls.%s: the flow %s answers with its output as body, or with an error such as error: {status: 409}", task, name)
		}
		w.after(time.Duration(answer.After), func() { done(workflow.Step{Output: answer.Body, Fault: faultOf(answer.Error)}) })
	case inner != nil:
		w.start(inner, task+"/", r.Key(e), input, done)
	case !e.Detached:
		w.fail("calls has no answer for %s, which starts %s: add one, such as %[1]s: {body: {}}, or name the file of that workflow under with", task, name)
	}
	return nil
}

func (r *run) flowHasEnded(e *workflow.Effect, end workflow.Step) {
	l := workflow.Mail{For: e.Key, At: r.world.now, Message: message(r.Key(e), channel.WorkflowCompleted, nil, end.Output)}
	if f := end.OutputFile; f != nil {
		l.ContentType, l.Attributes["datacontenttype"], l.Data = f.ContentType, f.ContentType, f.Data
	}
	o := workflow.Outcome{Status: http.StatusOK, Message: l.Message}
	if end.Fault != nil {
		l.Failure = r.ErrorOfFlow(end.Fault)
		o.Err = l.Failure
	}
	if r.inFlight[e] {
		r.deliver(e, o)
	} else {
		r.receive(l)
	}
}

// faultOf converts the mock error of a called flow, or returns nil if e is nil. The status defaults to 502, which is what a failed
// Sequence returns.
func faultOf(e *testfile.Error) *workflow.Error {
	if e == nil {
		return nil
	}
	return &workflow.Error{
		Type: workflow.ErrorType(cmp.Or(e.Type, "communication")), Status: cmp.Or(e.Status, http.StatusBadGateway), Title: e.Title, Detail: e.Detail,
	}
}
