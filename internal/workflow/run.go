package workflow

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"time"
)

// Run is one execution of a Program. It belongs to one goroutine at a time.
type Run struct {
	// Draining keeps parallel loops from beginning more rounds, so that a moment comes without any call under way.
	Draining bool
	// Began, unless nil, is called with the path of each task that begins.
	Began func(task string)
	// Took, unless nil, is called when a task takes mail.
	Took func(task string, l *Mail)
	// Lost, unless nil, is called with the error by which a competing branch loses. Nobody else hears of it.
	Lost func(task string, fault *Error)
	// Gate is passed when Advance or Save turns out to need much memory.
	Gate Gate
	// GiveWay, unless nil, is called every 50 ms of an Advance, and to wait for the Gate.
	GiveWay GiveWay
	// FileStore must be set if the run gets files with claims.
	FileStore FileStore
	// UnrepeatableTargets are the targets whose tasks count as unrepeatable, whatever their own metadata says.
	UnrepeatableTargets []string

	program *Program
	state   state
	visits  int // walks over the values
	entered int // bytes of data that the run has read or made, and that its values may still hold: see tidy
	ledger  ledger
	tape    tape

	// These are for one Advance.
	now     time.Time
	meter   meter
	step    Step
	waiting int    // branches
	opening moment // when the mail was sent that is being opened; 0: none is
}

// Step is where a run stands after Advance. At most one of Output and Fault is set, and then nothing else is but Tasks.
type Step struct {
	// Output is the JSON that a completed run gives.
	Output []byte
	// OutputFile is set beside an Output that is a reference.
	OutputFile *File
	// Fault is an error that nothing has caught. The run stands before the failing task: another Advance begins there.
	Fault *Error
	// Effects are all that the run waits for. An effect keeps its address until it is delivered or no longer wanted.
	Effects []*Effect
	// Waits are the answers and events that the run waits for, beside its Effects.
	Waits []Wait
	// Wake is when Advance is due even if no effect has ended; zero: never.
	Wake time.Time
	// Tasks are the paths of the tasks that wait, or of the task with the Fault. They have none for a fault of the whole run.
	Tasks []string
}

// errWaiting is returned by a task that needs an effect, or time.
var errWaiting = errors.New("waiting")

// ended is returned by a task with "then: end", through all tasks around it.
type ended struct{ output *value }

func (ended) Error() string { return "ended" }

// Start begins a run. id must be unique: the ids of the run's events are made of it. The error is an *Error.
func (p *Program) Start(id string, input Message) (*Run, error) {
	r := &Run{program: p, state: state{ID: id, Context: &value{data: map[string]any{}}}}
	if p.root.keeps {
		_ = r.addFile(&input, "") // it is the first
	}
	data, err := p.Schedule.input(input)
	if err != nil {
		return nil, err
	}
	raw, err := newValue(data, "the input")
	if err != nil {
		return nil, err
	}
	r.entered, r.state.Root = raw.memory, &frame{Raw: raw}
	return r, nil
}

// Advance runs tasks until the run has ended, or all its branches wait. clock tells the time.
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
	defer r.meter.leaveGate()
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
			return r.step
		}
	}
	if err == nil {
		err = output.checkWhole(MaxData, "the output")
	}
	var file *File
	if err == nil {
		file, err = r.filesOf(output.data, 0).find(output.data)
	}
	var fault *Error
	if !errors.As(err, &fault) {
		r.meter.needs(writingCopies * output.memory)
		text, err := encodeWhole(output.data, "the output")
		if !errors.As(err, &fault) {
			return Step{Output: text, OutputFile: file}
		}
	}
	r.ledger.totals, r.ledger.tails = nil, tails{} // they may hold a result that was refused
	r.state.Root.walk(func(f *frame) {             // a run that goes on later has its time anew, and asks again for its answers
		f.Left, f.clock = 0, nil
		if f.Deadline, f.AttemptDeadline = 0, 0; f.Promise != nil && f.Result == nil {
			f.forgetEffect()
		}
		f.Unsure, f.Conflict, f.Attempts = f.Unsure || f.effect != nil, 0, nil // the calls of other branches are cut off
	})
	for _, l := range r.state.Mail { // its events are still there, however late it goes on
		if l.Event != "" {
			l.Opened = 0
		}
	}
	if fault.task == "" {
		return Step{Fault: fault}
	}
	return Step{Fault: fault, Tasks: []string{fault.task}}
}

func (r *Run) startMeter(clock func() time.Time) {
	r.meter = meter{Context: context.Background(), clock: clock, read: clock(), run: r}
	r.now = r.meter.read.Truncate(time.Millisecond)
}

// activation is a task at its frame, for the time of one Advance.
type activation struct {
	*Run
	task  *task
	frame *frame
	scope scope

	then              directive // chosen by the body, in place of the task's
	rawOutput, output *value
}

// scope is what a task has from the tasks around it.
type scope struct {
	// key names the way from the root, with the round of each loop and try on it. It is the same after a crash, in whichever
	// order branches have run.
	key       string
	task      string // the path
	variables *variable
	retries   *Retries
	try       *activation // the innermost one that may deal with its failures
	competes  bool        // another branch may make up for them
	once      bool        // it must not be repeated
	onceWins  bool        // that was said further in than retries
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

// runList goes on with a list of tasks at the frame f. It may be called again after the list has ended.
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

// run goes on with the task as far as it can.
func (at *activation) run() (*value, error) {
	before := at.step
	output, err := at.proceed()
	if errors.Is(err, errWaiting) {
		return nil, err
	}
	at.step = before // the effects of its branches are no longer wanted
	if fault := (*Error)(nil); errors.As(err, &fault) {
		fault.Instance, fault.task = cmp.Or(fault.Instance, at.task.pointer), cmp.Or(fault.task, at.scope.task)
		if !at.scope.once && at.frame.Promise == nil || at.frame.Result == nil { // else the call has succeeded, and must not be made again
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

// begin makes the task's input, unless its condition skips it.
func (at *activation) begin() (wanted bool, err error) {
	t, f := at.task, at.frame
	if at.state.Tasks++; at.state.Tasks > maxTasks {
		return false, LimitError("the run has begun more than %d tasks without a wait between them", maxTasks)
	}
	const stepsOfATask = 20
	if err := at.meter.spend(stepsOfATask, 0); err != nil {
		return false, err
	}
	at.tick()
	f.Started = momentOf(at.now)
	if wanted, err := at.holds(t.when, f.Raw, true); err != nil || !wanted {
		return false, err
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

// hasWaited gives the run its maxTasks anew. That limit is for runaways, and a run that waits has MaxLife.
func (r *Run) hasWaited() { r.state.Tasks = 0 }

// finish makes the task's output, and the run's context.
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
	return at.output, nil
}

// within sets a deadline when it is first asked, and returns an error once that has passed. limit may be nil.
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
		return timeoutError("it was not done by %s", deadline.time().Format(time.RFC3339Nano))
	}
	at.wakeAt(*deadline)
	return nil
}

func (r *Run) wakeAt(m moment) {
	if r.step.Wake.IsZero() || m.time().Before(r.step.Wake) {
		r.step.Wake = m.time()
	}
}

// sleepUntil returns nil once the moment has come.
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
