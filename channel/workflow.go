package channel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/breadth"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/engine/workflow"
)

// A workflow is one step, whose work is an interpreter. Its run stays in memory while it works, so a quick run costs the
// one write of its event. A stint lasts from the reading of the event until the run has ended, or has to leave memory:
//
//	event --> advance --effects--> calls, emits (workflowcalls.go)
//	           | ^--------outcomes--------'
//	           +-- output ------------------------> the step's answer
//	           +-- fault -------------------------> a dead letter, unless the workflow has raised it
//	           '-- no call is under way, and the run sleeps, waits for a server, or has done enough work to be stored:
//	                 it becomes the event at hand (flow.StoredRunType), which waits or is stored like any other,
//	                 or waits for answers and events in its mailbox (workflowwaits.go)

// Types of the events that a workflow answers with.
const (
	WorkflowCompleted = "dev.sidestep.workflow.completed"
	WorkflowFaulted   = "dev.sidestep.workflow.faulted"
)

// drainAfter times checkpointAfter is how long a parallel loop works before it lets its calls run out, so that it can be stored.
const drainAfter = 10

// foreignRunError is flow.ErrOtherKey for a stored run, which cannot go on without its key.
type foreignRunError struct{}

func (foreignRunError) Unwrap() error { return flow.ErrOtherKey }

func (foreignRunError) Error() string {
	return "the stored run was signed with another key, or is not this workflow's: " +
		"bring that key back (--key, or the Secret sidestep-signing) and redrive it"
}

var errNoWorkflow = fmt.Errorf("%w: the event is a run of a workflow, whose name another object has taken", flow.ErrStepRemoved)

// isOrphanedRun reports whether e was stored by a workflow that has had the channel of s. Its data is not for s to see. A sink of
// dead letters gets stored runs too, but of other channels.
func (d *Dispatcher) isOrphanedRun(s *flow.Step, e *event.Event) bool {
	return e.Type == flow.StoredRunType && s.Kind != flow.RunsWorkflow && d.sign.IsStoredRun(s.Channel, e)
}

// stint is the time that a workflow's run spends in the memory of a task.
type stint struct {
	*task
	computer
	step  *flow.Step
	run   *workflow.Run
	tasks []string // at which the run stands

	calls   map[*workflow.Effect]*workflowCall // under way
	results chan *workflowCall
	putOff  map[*workflow.Effect]outcome // effects that are to be tried again, and how the task waits for that

	links join.Keys // of the late answers that the run may still get

	tried     flow.Tried // since an effect has last ended
	pauses    int
	unsaved   bool // a crash would repeat effects
	succeeded bool // some effect has
	ranOnce   bool // an effect that must not be repeated
}

// runWorkflow is the work of a step that is a workflow.
func (t *task) runWorkflow(s *flow.Step) (o outcome) {
	if o := t.at.beforeAttempt(s); o.verdict != undecided {
		return o
	}
	saved := t.in.head
	if c := t.in.wait; c != nil && c.woken != nil {
		saved = c.woken
	}
	w := &stint{task: t, step: s, tried: t.at.tried, pauses: t.at.pauses, unsaved: !flow.SameState(t.at.event, saved)}
	if !w.unsaved {
		t.chain.started = time.Now()
	}
	if t.forRun == nil || t.forRun.owner != ownerOf(s) {
		c, err := t.computerFor(toRun, s, t.at.event)
		if err != nil {
			return w.fail(err)
		}
		t.forRun = &c
	}
	w.computer = *t.forRun
	memory := t.memoryAt(s)
	defer func() { memory.keep(o.answer, o.place.event) }()
	defer w.endCalls()
	o = w.open()
	for o.verdict == undecided {
		o = w.turn()
	}
	if o.verdict == cancelled {
		t.r.d.closeLinks(t.r.work, s, w.links, LinkCancelled)
	}
	o.unrepeatable = w.ranOnce || w.unsaved // a stop stores the run also during a short wait in memory
	return o
}

// open starts the run of the event at hand, or restores it.
func (w *stint) open() outcome {
	reserved := reservation{of: w.memory}
	defer reserved.release()
	switch err := w.load(w.at.event, &reserved); {
	case w.r.work.Err() != nil:
		return endAs(GivenBack)
	case errors.Is(err, event.ErrPayloadUnavailable):
		return outcome{verdict: storeAway}
	case err != nil:
		return w.fail(err)
	}
	if w.at.event.Get(unsureAttribute) != "" {
		w.run.DoubtAll(w.received)
	} else if until := w.in.othersUntil(w.received); !until.IsZero() {
		w.run.DoubtAll(until)
	}
	if w.run.Began = w.hops.taskBegins; w.at.event.Type == flow.StoredRunType {
		if w.links = linksOf(w.at.event); w.tried.None() {
			w.tried = triedBefore(w.at.event)
		}
	}
	return outcome{}
}

// load makes the run of e the stint's.
func (w *stint) load(e *event.Event, memory *reservation) error {
	isStored, most := e.Type == flow.StoredRunType, workflow.MaxData
	if isStored {
		most = workflow.MaxSaved
	}
	data, err := readData(w.r.work, e, most, memory)
	switch {
	case errors.Is(err, egress.ErrAnswerTooLarge):
		return workflow.TooLarge("the input")
	case err != nil:
		return err
	case isStored && !w.r.d.sign.IsStoredRun(w.step.Channel, e):
		return foreignRunError{}
	}
	if !w.grow(data, func() { w.run, err = w.runOf(e, data) }) {
		return context.Cause(w.r.work)
	}
	return err
}

// fail ends the run for good. The failure is a hop of its own, as it need not be a call's.
func (w *stint) fail(why error) outcome {
	o := refusedAt("", 0, why)
	h := w.hops.call(w.step, ToStep, w.step.Destination(), w.at.event)
	h.Result, h.Final, h.Task = &o.failure.result, true, firstTask(w.tasks)
	o.failure.task = h.Task
	w.r.d.end(h, nil)
	return o
}

func (w *stint) runOf(e *event.Event, data []byte) (*workflow.Run, error) {
	if e.Type == flow.StoredRunType {
		return workflow.Restore(data, w.r.d.workflows.program)
	}
	p, err := w.r.d.workflows.program(w.step.Workflow.Definition)
	if err != nil {
		return nil, err
	}
	return p.Start(w.key(""), messageOf(e.Drop(flow.TaskAttribute).Drop(unsureAttribute), data))
}

// key returns the Idempotency-Key of an effect. With "" it is the run's id.
func (w *stint) key(effect string) string {
	return flow.RunOf(w.at.event).Key(w.step.Identity(), effect)
}

// turn advances the run, starts its new effects, and waits until there is a reason to advance it again.
func (w *stint) turn() outcome {
	if w.r.work.Err() != nil {
		return endAs(GivenBack)
	}
	if w.r.d.marks.now.Load() != nil && w.r.d.isCancelled(w.step, w.at.event) {
		return outcome{verdict: cancelled}
	}
	step, advanced := w.advance()
	if !advanced {
		return endAs(GivenBack)
	}
	if w.links != "" {
		w.closeEndedLinks(step)
	}
	switch {
	case step.Fault != nil:
		return w.faulted(step.Fault)
	case step.Output != nil:
		answer := w.answer(WorkflowCompleted, step.Output)
		w.halt(flow.RunCompleted, w.at.event, egress.Result{Reply: answer})
		return answeredWith(answer)
	}
	ready := w.reconcile(step.Effects)
	if len(w.calls) == 0 {
		if o := w.interruption(step, ready); o.verdict != undecided {
			return o
		}
	} else if w.stopping() {
		ready = nil
	}
	return w.perform(ready, step.Wake)
}

func (w *stint) advance() (step workflow.Step, advanced bool) {
	w.run.Draining = len(w.calls) > 0 && (len(w.putOff) > 0 || w.atRisk(drainAfter))
	advanced = w.grow(nil, func() { step = w.run.Advance(time.Now) })
	w.tasks = step.Tasks
	return step, advanced
}

func (w *stint) stopping() bool { return w.r.fetch.Err() != nil }

// atRisk reports whether a crash would repeat the work of so many checkpoints.
func (w *stint) atRisk(checkpoints int64) bool {
	return time.Since(w.chain.started) >= time.Duration(checkpoints*w.r.d.checkpointAfter.Load())
}

// reconcile cancels the calls that the run no longer wants, and returns the effects that can be started.
func (w *stint) reconcile(wanted []*workflow.Effect) (ready []*workflow.Effect) {
	for e, c := range w.calls {
		if !slices.Contains(wanted, e) {
			c.abandon()
		}
	}
	maps.DeleteFunc(w.putOff, func(e *workflow.Effect, _ outcome) bool { return !slices.Contains(wanted, e) })
	for _, e := range wanted {
		if _, later := w.putOff[e]; !later && w.calls[e] == nil && len(w.calls)+len(ready) < workflow.MaxCalls {
			ready = append(ready, e)
		}
	}
	return ready
}

// interruption is asked while no call is under way. It is undecided if the run goes on in memory.
func (w *stint) interruption(step workflow.Step, ready []*workflow.Effect) outcome {
	sleeps := len(step.Effects) == 0
	switch {
	case len(step.Waits) > 0:
		return w.waitInMailbox(step, ready)
	case len(ready) == 0 && !sleeps && !w.stopping():
		return w.tryLater(step)
	case sleeps && time.Until(step.Wake) > shortWait && !w.stopping():
		return w.sleep(step)
	case w.mustStore(ready):
		return w.suspend(outcome{verdict: mustBeStored})
	case sleeps:
		return w.sleep(step)
	case len(ready) == 0:
		return w.tryLater(step)
	}
	return outcome{}
}

func (w *stint) mustStore(ready []*workflow.Effect) bool {
	return w.unsaved && (w.stopping() || w.atRisk(1) || w.step.Channel.ShortCircuit == Never ||
		w.ranOnce || len(ready) > 0 && ready[0].Once) // such an effect runs alone
}

// tryLater has the run wait for the first effect that was put off, or until it is to wake.
func (w *stint) tryLater(step workflow.Step) outcome {
	o := w.putOff[step.Effects[0]]
	w.tasks = []string{step.Effects[0].Task}
	if o.retry != nil && !step.Wake.IsZero() && step.Wake.Before(o.retry.tried.NotBefore) {
		o.retry.tried.NotBefore = step.Wake
	}
	return w.suspend(o)
}

// sleep has the stored run wait until it is to wake.
func (w *stint) sleep(step workflow.Step) outcome {
	o := w.suspend(outcome{verdict: delayed}, event.Attribute{Name: deliverAtAttribute, Value: step.Wake.UTC().Format(time.RFC3339Nano)})
	if o.verdict == delayed {
		w.halt(flow.RunSleeps, o.place.event, egress.Result{})
	}
	return o
}

// halt tells the Observer that the run makes no more calls: its last call does not say so.
func (w *stint) halt(why flow.Halt, e *event.Event, res egress.Result) {
	h := w.hops.call(w.step, ToStep, w.step.Destination(), e)
	res.Status, res.Attempts = http.StatusOK, 1
	h.Halt, h.Attempt, h.Result, h.Task = why, 1, &res, firstTask(w.tasks)
	w.r.d.Observer.Hop(h)
}

// suspend returns o as the outcome of the stored run, which gets the attributes.
func (w *stint) suspend(o outcome, attributes ...event.Attribute) outcome {
	stored := w.stored()
	if w.r.d.tight(stored) {
		return w.fail(workflow.LimitError("the run is too large for the log, and there is no payload store"))
	}
	o.retry = cmp.Or(o.retry, &retry{tried: w.tried, pauses: w.pauses})
	return o.at(w.step, place{event: stored.With(attributes...), steps: w.at.steps, travel: Stored})
}

// deliverAtAttribute is when a stored run that sleeps is to wake.
const deliverAtAttribute = "deliverat"

func (w *stint) stored() *event.Event {
	e := w.at.event.Without(deliverAtAttribute, linksAttribute, triedAttribute, unsureAttribute)
	if e.Type != flow.StoredRunType {
		e = e.Without(wakesAttribute) // it is the sender's
	}
	if w.links != "" {
		e = e.With(event.Attribute{Name: linksAttribute, Value: string(w.links)})
	}
	w.compute(func() { e = w.r.d.sign.StoreRun(w.step.Channel, flow.AtTasks(e, w.tasks...), w.run.Save()) })
	return e
}

func (w *stint) answer(eventType string, data []byte) *event.Event {
	e := &event.Event{
		SpecVersion: "1.0", ID: w.key(""), Source: "/" + w.step.Channel.LogName(), Type: eventType,
		DataContentType: "application/json", Data: data,
	}
	e.Continue(w.at.event)
	return e
}

// faulted ends a run with an error that it has not caught.
func (w *stint) faulted(fault *workflow.Error) outcome {
	if fault.Raised() && !isNested(w.at.event) { // an outer flow must not go on as if all were well
		o := answeredWith(w.answer(WorkflowFaulted, fault.JSON()))
		w.halt(flow.RunFaulted, w.at.event, egress.Result{Reply: o.answer, Body: []byte(fault.Error())})
		o.unusable = &egress.Result{Attempts: 1, Err: fault}
		return o
	}
	o := w.fail(fault)
	if !w.succeeded && w.at.event.Type != flow.StoredRunType {
		// Nothing has happened yet, so a redrive may as well begin anew, with a corrected definition.
		if !w.run.IsUnsure() {
			return o
		}
		letter := w.at.place
		letter.event = letter.event.With(event.Attribute{Name: unsureAttribute, Value: "true"})
		return o.at(w.step, letter)
	}
	return o.at(w.step, place{event: w.stored(), steps: w.at.steps, travel: Stored})
}

// unsureAttribute is on a dead letter that begins anew, while one of its calls may still be at work. A sender that sets it only
// has its own run wait after a 409.
const unsureAttribute = "sidestepunsure"

// problemOf returns the language's error in a result as JSON, "" if it has none.
func problemOf(res egress.Result) string {
	if fault := (*workflow.Error)(nil); errors.As(res.Err, &fault) {
		return string(fault.JSON())
	}
	return ""
}

func messageOf(e *event.Event, data []byte) workflow.Message {
	attributes := map[string]string{"specversion": e.SpecVersion, "id": e.ID, "source": e.Source, "type": e.Type}
	if e.DataContentType != "" {
		attributes["datacontenttype"] = e.DataContentType
	}
	for _, a := range e.Attributes {
		attributes[a.Name] = a.Value
	}
	return workflow.Message{ContentType: e.DataContentType, Data: data, Attributes: attributes}
}

// eventOf returns the event of an effect. It belongs to the run, with keys of its own, and has no caller.
func (w *stint) eventOf(effect *workflow.Effect) (*event.Event, error) {
	e, err := event.FromFields([]event.Attribute{{Name: "content-type", Value: event.StructuredContentType}}, effect.Event)
	if err != nil {
		return nil, workflow.ConfigurationError("%v", err)
	}
	if w.chain.repliesLeft <= 1 {
		return nil, workflow.LimitError("events have started each other %d times: is there a circle?", maxReplies)
	}
	if !w.mayStart(effect) {
		return nil, workflow.LimitError("runs of this workflow have started each other with more than %d events: does it start itself twice?", breadth.Most)
	}
	e.Continue(w.at.event)
	return flow.RunOf(w.at.event).Within(w.step.Identity(), effect.Key).On(e), nil
}

// mayStart counts an effect that may start further runs.
func (w *stint) mayStart(effect *workflow.Effect) bool {
	depth := maxReplies - w.chain.repliesLeft
	if depth == 0 || effect.Target != "" && w.step.Workflow.Targets[effect.Target].Channel == "" {
		return true
	}
	return w.r.d.workflows.breadth.Start(breadth.Family{Entry: flow.RunOf(w.at.event).Entry, Workflow: w.step.UID}, w.key(""), depth)
}
