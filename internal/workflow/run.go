package workflow

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/jq"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// Run is one execution of a Program. It belongs to one goroutine at a time.
type Run struct {
	// Draining stops parallel loops from starting new iterations, so that the run reaches a point with no calls in flight.
	Draining bool
	// Began, if not nil, is called with the path of each task that starts.
	Began func(task string)
	// Chose, if not nil, is called with each decision of an "if", a switch or a loop.
	Chose func(at StageID, choice int)
	// Took, if not nil, is called when a task consumes a signal (a late answer or an event).
	Took func(task string, l *Mail)
	// Lost, if not nil, is called when a competing branch fails and drops out. That error is not reported anywhere else.
	Lost func(task string, fault *Error)
	// Caught, if not nil, is called when a catch clause handles a task's error and does not retry.
	Caught func(task string, fault *Error)
	// Labelled, if not nil, is called with each label of a task that completes.
	Labelled func(name, value string)
	// Gate is a semaphore that Advance and Save acquire when they find that they need a lot of memory.
	Gate Gate
	// GiveWay, if not nil, yields the CPU to other runs. Advance calls it every 50 ms, and when it must wait for the Gate semaphore.
	GiveWay GiveWay
	// FileStore must be set if the run receives files whose content is in a store, rather than in File.Data.
	FileStore FileStore
	// UnrepeatableTargets names the services that must never get the same call twice, whatever the calling task's metadata says.
	UnrepeatableTargets []string
	// Headers is the JSON value of the jq variable $workflow.headers. It comes from the event that started the run (HeadersAttribute). Save
	// omits it, so set it again after Restore.
	Headers string

	program *Program
	state   state
	visits  int // number of eachValue calls so far
	entered int // bytes read or created that the run's values may still keep alive; see Run.tidy
	ledger  ledger
	tape    tape

	// The fields below are reset by each Advance.
	now     time.Time
	meter   jq.Meter
	step    Step
	waiting int    // number of waiting branches
	opening moment // send time of the late answer or event that is being processed, or 0
}

// Step is the state of a run after Advance. If Output or Fault is set (never both), Effects, Waits and Wake are empty.
type Step struct {
	// Output is the JSON result of a completed run.
	Output []byte
	// OutputFile is set if Output is a file reference.
	OutputFile *File
	// Fault is an uncaught error. The run does not move past the failed task, so the next Advance retries that task.
	Fault *Error
	// Interrupted lists, after a Fault, the calls that the next Advance makes again. Each has its Name, or its Key and Target.
	Interrupted []Wait
	// Effects lists all pending requests and events to send. An effect has the same pointer in every Step that lists it.
	Effects []*Effect
	// Waits lists the late answers and events that the run is waiting for.
	Waits []Wait
	// Wake is when Advance must be called even if no effect has completed. Zero means never.
	Wake time.Time
	// Tasks holds the paths of the waiting tasks, or of the task that failed. It is empty if the Fault belongs to the run as a whole.
	Tasks []string
	// Branches is how many branches and iterations are waiting.
	Branches int
}

// errWaiting is returned by a task that is blocked on a call, a late answer, an event or a timer.
var errWaiting = errors.New("waiting")

// ended is returned by a task with "then: end", and propagates through all enclosing tasks.
type ended struct{ output *value }

func (ended) Error() string { return "ended" }

// Start creates a run. id must be unique, because the IDs of the run's events are derived from it. The error is an *Error.
func (p *Program) Start(id string, input Message) (*Run, error) {
	r := &Run{Headers: input.Attributes[HeadersAttribute], program: p, state: state{ID: id, Context: &value{data: map[string]any{}}}}
	if p.root.keeps {
		_ = r.addFile(&input, "") // cannot fail: the only error is for too many files, and this is the first
	}
	data, err := p.Schedule.input(input)
	if err != nil {
		return nil, err
	}
	raw, err := newValue(data, "the input")
	if err != nil {
		return nil, err
	}
	raw.decoded, r.entered, r.state.Root = true, raw.memory, &frame{Raw: raw}
	return r, nil
}

// Advance runs tasks until the run has ended or all of its branches are waiting.
func (r *Run) Advance(clock func() time.Time) Step {
	r.startMeter(clock)
	r.state.Root.walk((*frame).addQueued)
	if r.tape.readings = nil; r.tape.on {
		r.tapeAdvance()
		defer r.tapeReadings()
	}
	return r.advance()
}

func (r *Run) advance() Step {
	defer r.meter.LeaveGate()
	r.tape.ticks = 0
	r.dropMail()
	var output *value
	err := errWaiting
	for opened := true; opened && errors.Is(err, errWaiting); {
		r.step, r.waiting, opened = Step{}, 0, r.openMail()
		root := activation{Run: r, task: r.program.root, frame: r.state.Root, scope: scope{retries: r.program.root.retries}}
		output, err = root.run()
	}
	r.dropMail()
	if errors.Is(err, errWaiting) {
		if err = r.checkSize(); err == nil {
			r.tidy(32 << 10)
			for i, e := range r.step.Effects {
				e.number = i
			}
			r.step.Branches = r.waiting
			return r.step
		}
	}
	if err == nil {
		err = output.checkWhole(MaxData, "the output")
	}
	var file *File
	if err == nil {
		file, err = r.filesOf(output.data, 0).Find(output.data)
	}
	var fault *Error
	if !errors.As(err, &fault) {
		r.meter.Needs(meter.WritingCopies * output.memory)
		text, err := values.EncodeWhole(output.data, "the output")
		if !errors.As(err, &fault) {
			return Step{Output: text, OutputFile: file}
		}
	}
	r.ledger.tails = jq.Tails{} // the append buffers could keep a rejected result in memory
	// The run has failed, but may be resumed later. Prepare for that: timeouts must start over, and calls that were waiting for a callback
	// must be sent again. So must a call that failed at the same moment, or its old error would end the resumed run.
	failed := Step{Fault: fault}
	r.state.Root.walk(func(f *frame) {
		f.Left, f.clock = 0, nil
		if f.Deadline, f.AttemptDeadline = 0, 0; f.Promise != nil && f.Result == nil || f.Failure != nil && !f.guarded {
			f.forgetEffect()
		}
		f.Unsure, f.Conflict, f.Attempts = f.Unsure || f.effect != nil, 0, nil // aborted calls have an unknown outcome
		if f.Result == nil && f.called != (Wait{}) {
			failed.Interrupted = append(failed.Interrupted, f.called)
		}
	})
	for _, l := range r.state.Mail { // mark buffered events as new again, so that they do not expire before the run is resumed
		if l.Event != "" {
			l.Opened = 0
		}
	}
	if fault.Task != "" {
		failed.Tasks = []string{fault.Task}
	}
	return failed
}

// meteredRun implements meter.Run and jq.Signer.
type meteredRun struct{ *Run }

func (r meteredRun) Gate() Gate       { return r.Run.Gate }
func (r meteredRun) GiveWay() GiveWay { return r.Run.GiveWay }

func (r *Run) startMeter(clock func() time.Time) {
	r.meter = jq.Meter{Meter: meter.New(clock, meteredRun{r})}
	if r.program != nil {
		r.meter.Signer = meteredRun{r}
	}
	r.now = r.meter.Read.Truncate(time.Millisecond)
}

// activation is a task being executed, together with its saved progress (frame). It lasts for one call of Advance.
type activation struct {
	*Run
	task  *task
	frame *frame
	scope scope

	then              directive // set by the task's body to override task.then
	rawOutput, output *value
}

// scope is the state that a task inherits from its enclosing tasks.
type scope struct {
	// key identifies this execution of the task. It consists of the task's path and the iteration of each enclosing loop and try. So a run
	// that is repeated after a crash gets the same keys, even if its branches run in another order.
	key       string
	task      string // path of the current task
	round     string // see Effect.Round
	variables *variable
	retries   *Retries
	try       *activation // innermost try that may catch the task's failures
	competes  bool        // a competing branch may succeed if this one fails
	once      bool        // the task must not be repeated
	onceWins  bool        // scope.once was set by a more deeply nested task than scope.retries, and so overrides it
}

type variable struct {
	name  string
	data  any
	outer *variable
}

func (s scope) with(name string, data any) scope {
	s.variables = &variable{name, data, s.variables}
	return s
}

// runList resumes a list of tasks from the frame f. It is safe to call again after the list has ended.
func (r *Run) runList(tasks list, f *frame, outer scope) (*value, error) {
	for f.At < len(tasks) {
		t := tasks[f.At]
		at := activation{Run: r, task: t, frame: f, scope: outer}
		at.scope.key += "/" + strconv.Itoa(f.Round) + "." + strconv.Itoa(f.Lap) + "/" + pointerEscapes.Replace(cmp.Or(f.FormerName, t.name))
		at.scope.task = cmp.Or(t.path, outer.task)
		unrepeatable := t.unrepeatable || r.callsUnrepeatableTarget(t)
		at.scope.once = outer.once || unrepeatable
		at.scope.retries, at.scope.onceWins = cmp.Or(t.retries, outer.retries), t.retries == nil && (outer.onceWins || unrepeatable)
		output, err := at.run()
		if err != nil {
			return nil, err
		}
		next := frame{Round: f.Round, Lap: f.Lap, At: f.At + 1, Raw: output}
		switch then := cmp.Or(at.then, t.then, thenContinue); then {
		case thenContinue:
		case thenEnd:
			return nil, ended{output}
		case thenExit:
			next.At, next.Exited = len(tasks), true
		default:
			if next.At = slices.IndexFunc(tasks, func(t *task) bool { return t.name == string(then) }); next.At <= f.At {
				next.Lap++
			}
		}
		*f = next
	}
	return f.Raw, nil
}

func (r *Run) callsUnrepeatableTarget(t *task) bool {
	effect, _ := t.body.(effectBody)
	call, sendsEvent := effect.task.(eventTask)
	return sendsEvent && slices.Contains(r.UnrepeatableTargets, call.target)
}

// run executes the task until it completes, fails or has to wait.
func (at *activation) run() (*value, error) {
	before := at.step
	output, err := at.proceed()
	if errors.Is(err, errWaiting) {
		return nil, err
	}
	at.step = before // the task has ended, so drop the pending effects of its branches
	if fault := (*Error)(nil); errors.As(err, &fault) {
		fault.Instance, fault.Task = cmp.Or(fault.Instance, at.task.pointer), cmp.Or(fault.Task, at.scope.task)
		// Forget the failed task's call, so that it is sent again if the run is resumed. Make an exception if we already have a result that
		// is hard to get again: the call must not be repeated, or was answered through a callback.
		if !at.scope.once && at.frame.Promise == nil || at.frame.Result == nil {
			at.frame.forgetEffect()
		}
	}
	return output, err
}

func (at *activation) proceed() (output *value, err error) {
	t, f := at.task, at.frame
	if f.Input == nil {
		if wanted, err := at.begin(); err != nil || !wanted {
			at.then = thenContinue
			return f.Raw, err
		}
	}
	at.tick()
	if err := at.withinTimeout(); err != nil {
		return nil, err
	}
	output, err = t.body.resume(at)
	if end := (ended{}); t == at.program.root && errors.As(err, &end) {
		output, err = end.output, nil
	}
	if err != nil {
		return nil, err
	}
	return at.finish(output)
}

// begin starts the task and computes its input. It returns false if the task's "if" condition skips it.
func (at *activation) begin() (wanted bool, err error) {
	t, f := at.task, at.frame
	if at.state.Tasks++; at.state.Tasks > maxTasks {
		return false, LimitError("the run has begun more than %d tasks without a wait between them", maxTasks)
	}
	const stepsOfATask = 20
	if err := at.meter.Spend(stepsOfATask, 0); err != nil {
		return false, err
	}
	// Tidy now, while the run is at its smallest. Once the task has a result, the run also holds the value that the result replaces.
	at.tidy(meter.LightBytes / 2)
	at.tick()
	f.Started = momentOf(at.now)
	if wanted, err := at.holds(t.when, f.Raw, true); err != nil || !wanted {
		at.chose(1, true)
		return false, err
	}
	if t.when != nil {
		at.chose(0, true)
	}
	if at.Began != nil && t.path != "" {
		at.Began(t.path)
	}
	if err := at.validate(t.input.schema, f.Raw, "input"); err != nil {
		return false, err
	}
	f.Input, err = at.transform(t.input.template, f.Raw, f.Raw)
	return true, err
}

// hasWaited resets the count of executed tasks after a wait. The limit on that count, maxTasks, is only meant to stop busy loops. A loop
// that waits is stopped by MaxLife instead.
func (r *Run) hasWaited() { r.state.Tasks = 0 }

// finish computes the task's output and updates the run's context.
func (at *activation) finish(raw *value) (_ *value, err error) {
	t := at.task
	at.rawOutput = raw
	if at.output, err = at.transform(t.output.template, raw, at.frame.Input); err != nil {
		return nil, err
	}
	if err := at.validate(t.output.schema, at.output, "output"); err != nil {
		return nil, err
	}
	exported := at.state.Context
	if t.export.template != nil {
		if exported, err = at.transform(t.export.template, at.output, exported); err != nil {
			return nil, err
		}
	}
	if err := at.validate(t.export.schema, exported, "context"); err != nil {
		return nil, err
	}
	at.state.Context = exported
	at.label(t.labels, at.output, at.Labelled)
	return at.output, nil
}

// within returns a timeout error if *deadline has passed. If *deadline is unset, it first sets it to now + limit. A nil limit means no
// timeout.
func (at *activation) within(limit *span, deadline *moment) error {
	if limit == nil {
		return nil
	}
	if *deadline == 0 {
		d, err := at.duration(limit)
		if err != nil {
			return err
		}
		*deadline = momentOf(at.now.Add(d))
	}
	if at.hasCome(*deadline) {
		return faults.TimeoutError("it was not done by %s", deadline.time().Format(time.RFC3339Nano))
	}
	at.wakeAt(*deadline)
	return nil
}

func (r *Run) wakeAt(m moment) {
	if r.step.Wake.IsZero() || m.time().Before(r.step.Wake) {
		r.step.Wake = m.time()
	}
}

// sleepUntil makes the task wait until m. It returns nil once m has passed.
func (at *activation) sleepUntil(m moment) error {
	if at.hasCome(m) {
		return nil
	}
	if m.time().Sub(at.state.Root.Started.time()) > MaxLife {
		return LimitError("the run would last for more than %d days", MaxLife/(24*time.Hour))
	}
	at.wakeAt(m)
	return at.wait()
}

func (at *activation) wait() error {
	if at.waiting++; at.waiting > maxBranches {
		return LimitError("more than %d branches of the run wait at once", maxBranches)
	}
	if !slices.Contains(at.step.Tasks, at.scope.task) {
		at.step.Tasks = append(at.step.Tasks, at.scope.task)
	}
	return errWaiting
}
