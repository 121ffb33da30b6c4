package recording

import (
	"cmp"
	"context"
	"encoding/json"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/filter/plain"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// These are values for history.Entry.Seq. The entry with the highest Seq decides a run's status. The entry written last cannot decide it,
// because processes write out of order, and repeat old entries after a crash. Entries for dead letters and redrives rank between
// seqInFlight and seqDropped (see seqOfDeath).
const (
	seqInFlight = 0
	seqDropped  = 1<<50 + iota
	seqCancelled
	seqEnded
)

// seqOfDeath returns the history.Entry.Seq for a run that was dead-lettered at the given time. It leaves the odd numbers free, so that the
// entry for a redrive can add 1 and override the dead letter's status.
func seqOfDeath(at time.Time) int64 { return 2 * at.UnixMilli() }

// WorkflowFaulted is the event type that a workflow answers with when it raises an error.
const WorkflowFaulted = "dev.sidestep.workflow.faulted"

// A run's steps are split over several history entries if one entry would exceed these limits.
const (
	maxSteps     = 200
	maxDataBytes = 128 << 10
)

// Page builds the history entry for one activation, which is a run's work between two waits. Only its task's goroutine may use it.
type Page struct {
	recorder *Recorder
	flow     *recordedFlow
	task     Task // nil outside a task, as for an operator's command
	run      runName
	of       flow.Run
	kept     bool // false if history is off and the page only emits lifecycle events

	byCancelCommand bool

	entry      history.Entry
	definition string
	dataBytes  int
	// identity is the entry's ID, a hash of its steps. Times are left out, so that work repeated after a crash gets the same ID.
	identity uint64
	answer   *event.Event // the run's most recent answer
	input    *event.Event // a copy of the run's input, from which labels are computed: see keepInput
	started  bool         // Start was called, so this page has the labels of the input
	raisedAt string
	endedAt  time.Time // when the run originally ended; set only if it is replayed after a crash

	// activation names the workflow run's work since it was last stored, and part numbers the history entries of that work. An entry's ID
	// is normally a hash of its steps. If activation is set, it is derived from these two instead, so that a replay after a crash produces
	// the same IDs again (see replay.go).
	activation string
	part       int
	taped      []byte

	stored      []<-chan struct{} // one per write, closed when the write succeeds or is given up
	lastEmitted chan struct{}     // closed when the write of the latest lifecycle event has ended
}

// newPage returns a page for the run of e, or nil if the flow currently has neither history nor a lifecycle sink.
func (recorder *Recorder) newPage(f *recordedFlow, s *flow.Step, e *event.Event) *Page {
	kept := recorder.keeps(f)
	if !kept && !f.hasSink {
		return nil
	}
	p := &Page{recorder: recorder, flow: f, run: f.runOf(e), of: flow.RunOf(e), kept: kept, definition: f.definition, identity: math.MaxUint32}
	p.entry = history.Entry{
		Key: p.run.key(), Branch: f.branchOf(s, e), ID: p.of.ID, Source: p.of.Source, Kind: f.kind, Definition: f.digest, Keep: f.keep, Began: time.Now(),
	}
	return p
}

// beginsWith reports whether e, at step s, is the event that started the run.
func (p *Page) beginsWith(s *flow.Step, e *event.Event) bool {
	return isEntrance(s) || p.flow.kind == kindBroker && e.ID == p.of.ID && e.Source == p.of.Source
}

// enter records the event that started the run.
func (p *Page) enter(e *event.Event) {
	p.entry.Type, p.entry.Input, p.entry.Caller = e.Type, p.DataOf(e), flow.ContextIn(e).Caller.ID
	p.entry.WorkflowID = p.flow.first.WorkflowID(p.of)
	for _, name := range p.flow.labels[:min(len(p.flow.labels), history.MaxLabels)] {
		p.Label(name, plain.Attribute(e, name))
	}
}

// Start records the start of a workflow run. input is the data of e, possibly loaded from the payload store.
func (p *Page) Start(e *event.Event, input []byte) {
	p.started = true
	// Record input as the run's data. If the data is in the payload store and was not loaded, only its size is recorded.
	if p.enter(e); p.entry.Input != nil && (input != nil || e.Payload == nil) {
		p.entry.Input = p.Data(e.DataContentType, input, p.entry.Input.Attributes)
	}
	if p.flow.hasSink && p.lastEmitted == nil {
		p.emitStarted()
	}
}

// HasSink reports whether the flow has a sink for lifecycle events. If it has, call Start only after the run's input is stored, because
// Start announces the run to that sink.
func (p *Page) HasSink() bool { return p.flow.hasSink }

// Follows records which workflow definition the run executes.
func (p *Page) Follows(digest, version, text string) {
	p.entry.Definition, p.entry.Version, p.definition = digest, cut(version, maxLabelBytes), text
}

// Label gives the run a label, unless its value is "".
func (p *Page) Label(name, value string) {
	if value == "" {
		return
	}
	if p.entry.Labels == nil {
		p.entry.Labels = map[string]string{}
	}
	p.entry.Labels[name] = strings.Clone(history.Fit(value)) // a short slice would keep its whole text in memory
}

// Relabel is like Label, but replaces any earlier value. It is used for the labels of tasks.
func (p *Page) Relabel(name, value string, at time.Time) {
	p.Label(name, value)
	p.entry.Labelled = at
}

// Began records the start of a workflow task.
func (p *Page) Began(task string, at time.Time) {
	p.addOrCount(history.Step{Kind: history.Task, Task: task, At: at})
}

// Caught records that a catch clause handled a task's error.
func (p *Page) Caught(task string, at time.Time, failure *history.Error) {
	p.addOrCount(history.Step{Kind: history.Caught, Task: task, At: at, Error: failure})
	p.Label(history.CaughtLabel, "true")
}

// addOrCount records a step. In a loop that makes no calls, a repeated step only increments a counter.
func (p *Page) addOrCount(next history.Step) {
	steps := p.entry.Steps
	for i := len(steps) - 1; i >= 0 && (steps[i].Kind == history.Task || steps[i].Kind == history.Caught); i-- {
		if step := &steps[i]; step.Task == next.Task && step.Kind == next.Kind {
			step.Times = max(step.Times, 1) + 1
			return
		}
	}
	p.Add("", next)
}

// Wait records that the run starts waiting.
func (p *Page) Wait(task, what string, until time.Time) {
	p.Add("", history.Step{Kind: history.Wait, Task: task, At: p.now(), For: what, Until: until})
}

// SetFiles records the files that a workflow run has when it is stored or ends.
func (p *Page) SetFiles(files *history.Files) { p.entry.Files = files }

// Raised records the task whose error ended the workflow run.
func (p *Page) Raised(task string) { p.raisedAt = task }

// now returns the time to record as the start of a wait: the end of the last step. It avoids time.Now, because the run may already have
// resumed when its wait is recorded.
func (p *Page) now() time.Time {
	if n := len(p.entry.Steps); n > 0 {
		return p.entry.Steps[n-1].At.Add(p.entry.Steps[n-1].Took)
	}
	return p.entry.Began
}

// Add records a step. The optional key distinguishes it from the same step in other iterations of a loop.
func (p *Page) Add(key string, step history.Step) {
	if !p.kept {
		return
	}
	if (len(p.entry.Steps) >= maxSteps || p.dataBytes >= maxDataBytes) && !p.task.Input().Ahead {
		p.writePartial()
	}
	if p.entry.Steps == nil {
		p.entry.Steps = make([]history.Step, 0, 6)
	}
	p.identify(key, string(step.Kind), step.Task, strconv.Itoa(step.Attempt))
	// A step that is replayed after a crash keeps its original time, so move the entry's start back to that time.
	if len(p.entry.Steps) == 0 && p.entry.Began.Sub(step.At) > time.Millisecond {
		p.entry.Began = step.At
	}
	p.entry.Steps, p.dataBytes = append(p.entry.Steps, step), p.dataBytes+sizeOf(step.Input)+sizeOf(step.Output)
}

// writePartial writes the steps recorded so far as a separate entry, and starts a new entry.
func (p *Page) writePartial() {
	e := &p.entry
	e.Status = ""
	p.write()
	e.Began, e.Ended, e.Labelled, e.Steps, e.Input, e.Labels, p.dataBytes = e.Ended, time.Time{}, time.Time{}, e.Steps[:0], nil, nil, 0
	p.part++
}

// identify mixes texts into the page's identity hash (FNV-1a).
func (p *Page) identify(texts ...string) {
	const prime = 1099511628211
	for _, text := range texts {
		for i := range len(text) {
			p.identity = (p.identity ^ uint64(text[i])) * prime
		}
		p.identity *= prime
	}
}

func (p *Page) setStatus(status history.Status, seq int64) {
	p.entry.Status, p.entry.Seq, p.entry.Ended, p.entry.Error, p.entry.Output = status, seq, time.Now(), nil, nil
}

// finish completes the run or branch with its latest answer. If that answer is a workflow's error, the status is Faulted.
func (p *Page) finish() {
	if p.setStatus(history.Completed, seqEnded); !p.endedAt.IsZero() {
		// The run must not appear to end before its last step does. That could happen because p.endedAt is rounded down to milliseconds,
		// or because the last step is the reply, which is sent after the workflow ends.
		if p.entry.Ended = p.endedAt; p.now().After(p.endedAt) {
			p.entry.Ended = p.now()
		}
	}
	if p.flow.kind != kindWorkflow || p.answer == nil || p.answer.Type != WorkflowFaulted {
		p.entry.Output = p.DataOf(p.answer)
		return
	}
	p.entry.Status, p.entry.Error = history.Faulted, &history.Error{Task: p.raisedAt}
	_ = json.Unmarshal(p.answer.Data, p.entry.Error) // cannot fail: the workflow runtime produced this JSON
}

// die records that the run was dead-lettered. sink is "" if the letter went to the dead letter store.
func (p *Page) die(why *history.Error, at time.Time, sink string) {
	p.Add("", history.Step{Kind: history.DeadLetter, Task: why.Task, At: at, Target: sink})
	p.setStatus(history.Dead, seqOfDeath(at))
	p.entry.Error = why
}

// drop records that the run's event was deleted undelivered. why is nil if the event was already a dead letter.
func (p *Page) drop(how history.StepKind, why *history.Error) {
	p.Add("", history.Step{Kind: how, At: time.Now()})
	p.setStatus(history.Faulted, seqDropped)
	p.entry.Error = why
}

// close emits the final lifecycle event, if any, and queues the history entry.
func (p *Page) close() {
	if p.flow.hasSink {
		p.emitEnded()
	}
	if p.kept {
		p.write()
	}
}

func (p *Page) write() {
	e := &p.entry
	if p.activation != "" {
		p.identity = uint64(p.part)
	}
	p.identify(e.Branch, string(e.Status))
	p.identify(p.origin()...)
	e.Activation, e.Ended, e.Error = strconv.FormatUint(p.identity, 36), cmp.Or(e.Ended, time.Now()), p.shown(e.Error)
	if accepted := p.recorder.arrivals.take(p.run); accepted != nil {
		e.Accepted = cmp.Or(e.Accepted, accepted.entry.Began)
		accepted.releaseInput(!p.started)
	}
	if stored := p.recorder.queue(p.flow, e, p.definition); stored != nil && !slices.Contains(p.stored, stored) {
		p.stored = append(p.stored, stored)
	}
}

// origin returns values that distinguish the page's task from the other tasks of the same run.
func (p *Page) origin() []string {
	switch {
	case p.task == nil:
		return nil
	case p.activation != "":
		return []string{p.activation}
	// The run has just resumed from a wait, so identify the task by that wait. The task's record would not give a stable ID, because after
	// a crash a different record may wake the run.
	case p.task.Input().Lease != nil:
		return []string{p.task.At().Event.Get(waits.WakesAttribute), p.of.LastWait, strconv.Itoa(p.of.Round)}
	}
	return p.task.Input().Position()
}

// await blocks until each of the page's writes is durable or has been counted as lost.
func (p *Page) await(ctx context.Context) error {
	for _, stored := range p.stored {
		select {
		case <-stored:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-p.recorder.life.Done():
			return flow.ErrStopped
		}
	}
	return nil
}
