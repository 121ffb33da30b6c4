package workflows

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/recording"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// To the engine, a workflow is a single step that runs an interpreter. The run stays in memory while it executes, and writes only
// its call results (commit.go). An activation lasts from reading the event until the run ends or has to leave memory:
//
//	event --> advance --effects--> calls, emits (calls.go)
//	           | ^--------outcomes--------'
//	           +-- output ------------------------> the step's answer
//	           +-- fault -------------------------> a dead letter, unless the workflow has raised it
//	           '-- no call is under way, and the run sleeps, waits for a server, or has done enough work to be stored:
//	                 it is serialized into an event (flow.StoredRunType), which waits or is stored like any other,
//	                 or waits for answers and events in its mailbox (waits.go)

// Types of the events that a workflow answers with.
const (
	WorkflowCompleted = "dev.sidestep.workflow.completed"
	WorkflowFaulted   = recording.WorkflowFaulted
)

// foreignRunError reports that a stored run's signature cannot be verified. It wraps flow.ErrOtherKey.
type foreignRunError struct{}

func (foreignRunError) Unwrap() error { return flow.ErrOtherKey }

func (foreignRunError) Error() string {
	return "the stored run was signed with another key, or is not this workflow's: " +
		"bring that key back (--key, or the Secret sidestep-signing) and redrive it"
}

// activation holds the state of a workflow run while a task executes it in memory.
type activation struct {
	runTask
	computer
	logged
	writer        TaskWriter   // nil if the run is loaded only to receive answers and events, and will not execute
	reporter      TaskReporter // nil whenever writer is nil
	memory        *runMemory
	step          *flow.Step
	run           *workflow.Run
	tasks         []string        // the workflow tasks that the run is currently in
	page          *recording.Page // nil unless the run is recorded
	waitsRecorded bool            // a replay has already recorded the run's waits in history

	definition string // the definition that a new run starts with
	fileSpace  int64  // payload store bytes reserved in runfiles.Starts

	rewound []*workflow.File // the files that the run had before it was rewound; see fullstore.go

	leave  leaveCPU // yields the current CPU turn
	cutOff bool     // the task was cancelled during the current CPU turn

	calls       map[*workflow.Effect]*call // calls in flight
	results     chan *call
	notDue      []*workflow.Effect                  // calls that wait for their next attempt
	lastFailure egress.Result                       // the latest result of a call that will be retried
	unstored    map[*workflow.Effect]engine.Outcome // events that could not be emitted yet, each with how to wait before retrying
	pauses      int                                 // how many times the run has backed off to retry the events in unstored

	// lastTask and lastAttempt are the task and attempt number of the last finished call, for the dead letter if the run fails.
	lastTask    string
	lastAttempt int

	intake  intake
	limited limitedCalls
	links   join.Keys // keys of the run's outstanding late answers

	unsaved   bool // the run has progressed since it was last stored
	succeeded bool // at least one effect has succeeded
	hasCalled bool // this activation made a real call, not just a replayed one
	ranOnce   bool // an unrepeatable effect was performed
	isCopy    bool // another copy of the run already made an unrepeatable call and continued
}

// Run executes the workflow step s for the task's event.
func (rt *Runtime) Run(task Task, b TaskBudget, writer TaskWriter, reporter TaskReporter, s *flow.Step) engine.Outcome {
	if pause := time.Until(task.At().Tried.NotBefore); pause > 0 {
		return engine.WaitFor(pause)
	}
	for {
		w := &activation{runTask: runTask{task, b, rt}, writer: writer, reporter: reporter, step: s, definition: s.Workflow.Definition}
		if o := w.work(); !w.overtaken {
			return o
		}
	}
}

func (w *activation) work() (o engine.Outcome) {
	t, rt, s, at, in := w.runTask, w.rt, w.step, w.At(), w.Input()
	_, woken := waits.FromMailbox(in.Lease)
	saved, memory := cmp.Or(woken, in.Event), t.memoryAt(s)
	w.memory, w.pauses, w.unsaved = memory, at.Pauses, !flow.SameState(at.Event, saved)
	if !w.unsaved {
		t.Chain().Started, memory.bytes = time.Now(), 0
	}
	if !w.reserveFiles() {
		return engine.Outcome{Verdict: engine.StoreAway}
	}
	defer func() { rt.starts.Leave(s.Channel.Namespace, w.fileSpace) }()
	defer w.noteFailure(&o)
	defer w.describeFault(&o)
	if memory.forRun == nil {
		c, err := t.computerFor(toRun, s, at.Event)
		if err != nil {
			return w.fail(err)
		}
		memory.forRun = &c
	}
	w.computer = *memory.forRun
	defer func() { memory.keep(o.Answer, o.Position.Event) }()
	defer w.withdrawCaller()
	defer w.endCalls()
	defer w.enqueue(nil, false)
	defer func() { w.closeMailbox(o.Verdict == engine.MustDetour) }()
	o = w.open()
	w.reserveFilesAgain()
	for o.Verdict == engine.Undecided {
		o = w.turn()
	}
	if o.Verdict == engine.Cancelled {
		rt.Links.Close(t.Context(), s, w.links, waits.LinkCancelled)
	}
	w.recordFiles(&o)
	if o.Position.Event != nil && o.Verdict != engine.Failed && !w.flushPage() {
		return engine.EndAs(flow.GivenBack)
	}
	w.markWhenSafe(&o)
	o.Unrepeatable = w.ranOnce || w.unsaved // if set, a shutdown stores the run instead of abandoning its progress
	return o
}

// open starts a new run for the task's event, or restores the run that is stored in that event.
func (w *activation) open() engine.Outcome {
	if w.page = recording.PageOf(w.reporter.Notes()); w.page != nil && w.page.HasSink() && !w.writer.AwaitRecord() {
		return engine.EndAs(flow.GivenBack)
	}
	reserved := memoryReservation{of: w.memory}
	defer reserved.release()
	switch err := w.load(w.At().Event, &reserved); {
	case w.Context().Err() != nil:
		return engine.EndAs(flow.GivenBack)
	case errors.Is(err, event.ErrPayloadUnavailable):
		w.rt.Logger.SayStoreAway(w.step.UID, "to read or store their data", err)
		return engine.Outcome{Verdict: engine.StoreAway}
	case err != nil:
		return w.fail(err)
	}
	if w.At().Event.Get(unsureAttribute) != "" {
		w.run.DoubtAll(w.Input().Received)
	} else if until := w.Input().OthersUntil(w.Input().Received, w.rt.LastDeathAfter); !until.IsZero() {
		w.run.DoubtAll(until)
		w.memory.recovering = true
	}
	reserved.release()
	if w.openChain(); w.page != nil {
		w.page.Open(w.run.Bookmark())
	}
	if w.rt.Waker.Knows(w.step, w.run.Program().Text) {
		w.run.Chose = func(at workflow.StageID, choice int) { w.rt.Waker.Chose(w.step, at, choice) }
	}
	if w.run.Began = w.taskBegins; w.At().Event.Type == flow.StoredRunType {
		w.links = waits.LinksOfRun(w.At().Event)
		w.restoreAttempts()
	}
	if o := w.recover(); o.Verdict != engine.Undecided || !w.chain.IsEmpty() { // do not migrate after replaying calls, as that could change a repeated call's body
		return o
	}
	return w.migrate()
}

// load sets w.run to the run that e starts or contains.
func (w *activation) load(e *event.Event, memory *memoryReservation) (err error) {
	isStored, maxBytes := e.Type == flow.StoredRunType, workflow.MaxData
	if isStored {
		maxBytes = workflow.MaxSaved
	}
	var data []byte
	var file *workflow.File
	if !isStored && w.keepsInput() {
		file, err = w.takeInput(e)
	} else {
		data, err = readData(w.Context(), e, maxBytes, memory)
	}
	switch {
	case errors.Is(err, egress.ErrAnswerTooLarge):
		return workflow.TooLarge("the input")
	case err != nil:
		return err
	case isStored && !w.rt.Signer.IsStoredRun(w.step.Channel, e):
		return foreignRunError{}
	}
	if !w.grow(data, func() { w.run, err = w.runOf(e, data, file) }) {
		return context.Cause(w.Context())
	}
	if err == nil {
		w.run.FileStore, w.run.UnrepeatableTargets = (*activationFiles)(w), w.step.Workflow.Unrepeatable
		w.run.Headers = e.Get(workflow.HeadersAttribute)
	}
	w.recordOpening(e, data, file)
	return err
}

// fail ends the run with a permanent failure. It also notifies the Observer, because the failure may not come from a call that
// the Observer has seen.
func (w *activation) fail(why error) engine.Outcome {
	o := failure(why)
	h := w.reporter.Hop(w.step, flow.ToStep, w.step.Destination(), w.At().Event)
	h.Result, h.Final, h.Task = &o.Failure.Result, true, engine.FirstTask(w.tasks)
	if o.Failure.Task = h.Task; h.Task != "" && h.Task == w.lastTask {
		h.Result.Attempts = w.lastAttempt
	}
	w.rt.Observer.Hop(h)
	return o
}

func failure(why error) engine.Outcome {
	o := engine.RefusedAt("", 0, why)
	o.Failure.Unsealed = errors.Is(why, foreignRunError{})
	return o
}

func (w *activation) runOf(e *event.Event, data []byte, file *workflow.File) (*workflow.Run, error) {
	program := func(text string) (*workflow.Program, error) { return w.rt.programOf(w.step.Channel.Namespace, text) }
	if e.Type == flow.StoredRunType {
		return workflow.Restore(data, program)
	}
	p, err := program(w.definition)
	if err != nil {
		return nil, err
	}
	for _, name := range faultAttributes {
		e = e.Drop(name)
	}
	input := messageOf(e.Drop(flow.TaskAttribute).Drop(unsureAttribute).Drop(failedAttribute), data)
	input.File = file
	return p.Start(w.key(""), input)
}

// key returns the Idempotency-Key of an effect. key("") returns the run's id.
func (w *activation) key(effect string) string {
	return flow.RunOf(w.At().Event).Key(w.step.Identity(), effect)
}

// turn advances the run, starts its new effects, and waits until there is a reason to advance it again.
func (w *activation) turn() engine.Outcome {
	if w.Context().Err() != nil {
		return engine.EndAs(flow.GivenBack)
	}
	if w.isCopy {
		return w.endAsCopy()
	}
	if w.rt.Runs.IsCancelled(w.step, w.At().Event) {
		return engine.Outcome{Verdict: engine.Cancelled}
	}
	if o := w.catchUp(); o.Verdict != engine.Undecided {
		return o
	}
	if w.hasCalled && len(w.calls) == 0 { // apply any new migration; if the payload store is down, a later turn retries
		_ = w.migrate()
	}
	step, advanced := w.advance()
	if !advanced {
		return engine.EndAs(flow.GivenBack)
	}
	if o := w.end(step); o.Verdict != engine.Undecided {
		return o
	}
	ready := w.reconcile(step.Effects)
	if w.refresh(ready) {
		return engine.Outcome{}
	}
	if len(w.calls) == 0 {
		if o := w.interruption(step, ready); o.Verdict != engine.Undecided || len(step.Effects) == 0 {
			return o
		}
	} else if w.stopping() {
		ready = nil
	}
	if w.log != nil && len(w.results) > 0 { // collect all finished calls first, so that they share one call log write
		w.finishCall(<-w.results)
		return engine.Outcome{}
	}
	w.announceCaller(ready)
	if o := w.commit(); o.Verdict != engine.Undecided {
		return o
	}
	if w.takeSignals(); w.intake.posted {
		return engine.Outcome{}
	}
	return w.perform(ready, w.wakeTime(step))
}

// end returns the run's final outcome, or Undecided if the run goes on. Either way, it closes the callback URLs that are no longer needed.
func (w *activation) end(step workflow.Step) engine.Outcome {
	w.recordStep(&step)
	ended := w.dropEndedLinks(step)
	if ended == "" && step.Fault == nil && step.Output == nil {
		return engine.Outcome{}
	}
	if o := w.commit(); o.Verdict != engine.Undecided {
		return o
	}
	if ended != "" {
		w.rt.Links.Close(w.Context(), w.step, ended, waits.LinkOver)
	}
	switch {
	case step.Fault != nil:
		return w.faulted(step.Fault)
	case step.Output != nil:
		answer, err := w.output(step)
		if err != nil {
			return w.fail(err)
		}
		w.halt(flow.RunCompleted, w.At().Event, egress.Result{Reply: answer})
		return engine.AnsweredWith(answer)
	}
	return engine.Outcome{}
}

func (w *activation) advance() (step workflow.Step, advanced bool) {
	w.run.Draining = len(w.calls) > 0 && w.mustDrain()
	advanced = w.grow(nil, func() { step = w.run.Advance(time.Now) })
	w.tasks, w.intake.step, w.intake.posted = step.Tasks, step, false
	return step, advanced
}

func (w *activation) stopping() bool { return w.Fetching().Err() != nil }

// reconcile cancels the calls that the run no longer wants, and returns the effects that can be started.
func (w *activation) reconcile(wanted []*workflow.Effect) (ready []*workflow.Effect) {
	for e, c := range w.calls {
		if !slices.Contains(wanted, e) {
			c.abandon()
		}
	}
	maps.DeleteFunc(w.unstored, func(e *workflow.Effect, _ engine.Outcome) bool { return !slices.Contains(wanted, e) })
	w.notDue, w.limited.queues = w.notDue[:0], nil
	for _, e := range wanted {
		_, refused := w.unstored[e]
		switch due := w.run.Attempts(e).Due; {
		case refused || w.calls[e] != nil:
		case !due.IsZero() && time.Now().Before(due):
			w.notDue = append(w.notDue, e)
		default:
			if w.run.StopClock(e); len(w.calls)+len(ready) < workflow.MaxCalls && w.admit(e) {
				ready = append(ready, e)
			}
		}
	}
	w.enqueue(wanted, len(w.calls)+len(ready) > 0)
	return ready
}

// interruption decides, when no call is in flight, whether the run must wait or be stored. Undecided means that it keeps running.
func (w *activation) interruption(step workflow.Step, ready []*workflow.Effect) engine.Outcome {
	sleeps := len(step.Effects) == 0
	switch {
	case len(ready) > 0 && w.mustMoveToLeader(step):
		return w.park(step, time.Now())
	case len(step.Waits) > 0, len(ready) == 0 && len(w.limited.queues) > 0:
		return w.waitInMailbox(step, ready)
	case len(ready) == 0 && !sleeps && !w.stopping():
		return w.tryLater(step)
	case sleeps && time.Until(step.Wake) > engine.ShortWait && !w.stopping():
		return w.sleep(step)
	case w.mustStore(ready):
		return w.suspend(engine.Outcome{Verdict: engine.MustBeStored})
	case sleeps:
		return w.shortSleep(step)
	case len(ready) == 0:
		return w.tryLater(step)
	}
	return engine.Outcome{}
}

func (w *activation) mustStore(ready []*workflow.Effect) bool {
	eachCall := w.step.Channel.ShortCircuit == flow.Never || w.ranOnce || len(ready) > 0 && ready[0].Once
	return w.unsaved && (w.stopping() || w.checkpointIsDue(1) || eachCall && w.log == nil)
}

// sleep stores the run, to be delivered again at step.Wake.
func (w *activation) sleep(step workflow.Step) engine.Outcome {
	o := w.suspend(engine.Outcome{Verdict: engine.Delayed}, event.Attribute{Name: deliverAtAttribute, Value: step.Wake.UTC().Format(time.RFC3339Nano)})
	if o.Verdict == engine.Delayed {
		w.halt(flow.RunSleeps, o.Position.Event, egress.Result{})
	}
	return o
}

// halt tells the Observer that the run has finished or gone to sleep. The Observer cannot tell that from the run's calls alone.
func (w *activation) halt(why flow.Halt, e *event.Event, res egress.Result) {
	h := w.reporter.Hop(w.step, flow.ToStep, w.step.Destination(), e)
	res.Status, res.Attempts = http.StatusOK, 1
	h.Halt, h.Attempt, h.Result, h.Task = why, 1, &res, engine.FirstTask(w.tasks)
	w.rt.Observer.Hop(h)
}

// suspend serializes the run into an event with the given extra attributes, and returns o with that event attached.
func (w *activation) suspend(o engine.Outcome, attributes ...event.Attribute) engine.Outcome {
	stored := w.stored()
	if w.rt.Engine.Tight(stored) {
		return w.fail(workflow.LimitError("the run is too large for the log, and there is no payload store"))
	}
	if ended := w.commitLeave(o.Verdict); ended.Verdict != engine.Undecided {
		return ended
	}
	o.Retry = cmp.Or(o.Retry, &engine.Retry{Pauses: w.pauses})
	return o.At(w.step, engine.Position{Event: stored.With(attributes...), Steps: w.At().Steps, Travel: flow.Stored})
}

// deliverAtAttribute holds the wake-up time of a sleeping stored run.
const deliverAtAttribute = "deliverat"

func (w *activation) stored() *event.Event {
	e := w.At().Event.Without(deliverAtAttribute, waits.RunLinksAttribute, triedAttribute, unsureAttribute, endedAttribute).Without(faultAttributes...)
	if e.Type != flow.StoredRunType {
		e = e.Without(waits.WakesAttribute) // do not trust a value set by the sender
	}
	if w.links != "" {
		e = e.With(event.Attribute{Name: waits.RunLinksAttribute, Value: string(w.links)})
	}
	return w.save(flow.AtTasks(e, w.tasks...))
}

func (w *activation) answer(eventType string, data []byte) *event.Event {
	e := &event.Event{
		SpecVersion: "1.0", ID: w.key(""), Source: "/" + w.step.Channel.LogName(), Type: eventType,
		DataContentType: "application/json", Data: data,
		Attributes: []event.Attribute{{Name: "subject", Value: flow.AnswerSubject(w.step.Channel, w.At().Event)}},
	}
	e.Continue(w.At().Event)
	return e
}

// faulted ends a run with an error that it has not caught.
func (w *activation) faulted(fault *workflow.Error) engine.Outcome {
	// If the workflow raised the error on purpose, return it as the workflow's answer. But if this workflow runs inside another flow, fail
	// instead, so that the outer flow stops.
	if fault.Raised() && !engine.IsNested(w.At().Event) {
		o := engine.AnsweredWith(w.answer(WorkflowFaulted, fault.JSON()))
		w.halt(flow.RunFaulted, w.At().Event, egress.Result{Reply: o.Answer, Body: []byte(fault.Error())})
		o.Unusable = &egress.Result{Attempts: 1, Err: fault}
		return o
	}
	w.rewindIfFull(fault)
	o := w.fail(fault)
	if !w.succeeded && w.At().Event.Type != flow.StoredRunType {
		// The run has no progress worth saving, so dead-letter its input event. A redrive then starts over, with the latest definition.
		if !w.run.IsUnsure() {
			return o
		}
		letter := w.At().Position
		letter.Event = letter.Event.With(event.Attribute{Name: unsureAttribute, Value: "true"})
		return o.At(w.step, letter)
	}
	return o.At(w.step, engine.Position{Event: w.stored(), Steps: w.At().Steps, Travel: flow.Stored})
}

// unsureAttribute marks a dead-lettered run that made a call which the server may still be processing. After a redrive, the run then
// treats a 409 as "still busy", and retries. The attribute is unsigned, because a sender who forges it delays only their own run.
const unsureAttribute = "sidestepunsure"
