package recording

import (
	"cmp"
	"context"
	"encoding/json"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/filter/plain"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// The values of history.Entry.Seq. Neither clocks nor the order of writes can say which status is the last: a stored event may
// end in one process before the other has said that it waits, and a crash has old activations told again. So an end beats a wait,
// whenever that was. A death and its redrive lie between, by seqOfDeath.
const (
	seqInFlight = 0
	seqDropped  = 1<<50 + iota
	seqCancelled
	seqEnded
)

// seqOfDeath is the Seq of a run that has become a dead letter at some time. Its redrive has one more.
func seqOfDeath(at time.Time) int64 { return 2 * at.UnixMilli() }

// WorkflowFaulted is the type of the answer of a workflow that has raised an error.
const WorkflowFaulted = "dev.sidestep.workflow.faulted"

// An activation with more steps or more data than this is told in several entries.
const (
	maxSteps     = 200
	maxDataBytes = 128 << 10
)

// Page is one activation of one run, while it is being written. It belongs to the goroutine of its task.
type Page struct {
	recorder *Recorder
	flow     *recordedFlow
	task     Task // nil if an operator has caused it
	run      runName
	of       flow.Run
	kept     bool // false: it is only there for lifecycle events

	entry      history.Entry
	definition string
	dataBytes  int
	// identity is a hash of what has happened, without times. An activation that is told again after a crash has the same.
	identity uint64
	answer   *event.Event // the latest
	raisedAt string
	endedAt  time.Time // zero unless the activation was replayed

	// activation, unless "", takes the place of identity, and part counts its entries: see replay.go.
	activation string
	part       int
	taped      []byte

	stored []<-chan struct{} // each is closed when something of the page is safe, or lost
	told   chan struct{}     // the last of them that is a lifecycle event
}

// newPage returns nil if nothing is recorded of the flow just now.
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

// beginsWith reports whether e at s is the event that has entered the flow.
func (p *Page) beginsWith(s *flow.Step, e *event.Event) bool {
	return isEntrance(s) || p.flow.kind == kindBroker && e.ID == p.of.ID && e.Source == p.of.Source
}

// enter notes the event that the run begins with.
func (p *Page) enter(e *event.Event) {
	p.entry.Type, p.entry.Input, p.entry.Caller = e.Type, p.DataOf(e), flow.ContextIn(e).Caller.ID
	p.entry.WorkflowID = p.flow.first.WorkflowID(p.of)
	for _, name := range p.flow.labels {
		p.Label(name, plain.Attribute(e, name))
	}
}

// Start notes that a workflow's run begins. input is its event's data, which may have come from the payload store.
func (p *Page) Start(e *event.Event, input []byte) {
	if p.enter(e); p.entry.Input != nil && (input != nil || e.Payload == nil) { // else the run has not read it
		p.entry.Input = p.Data(e.DataContentType, input, p.entry.Input.Attributes)
	}
	if p.flow.hasSink && p.told == nil {
		p.tellStarted()
	}
}

// HasSink reports whether Start tells somebody. The run's event has to be stored before that.
func (p *Page) HasSink() bool { return p.flow.hasSink }

// Follows notes the definition of a workflow's run.
func (p *Page) Follows(digest, version, text string) {
	p.entry.Definition, p.entry.Version, p.definition = digest, cut(version, longestLabel), text
}

// Label gives the run a label, unless its value is "".
func (p *Page) Label(name, value string) {
	if value == "" || len(p.entry.Labels) >= history.MaxLabels {
		return
	}
	if p.entry.Labels == nil {
		p.entry.Labels = map[string]string{}
	}
	p.entry.Labels[name] = cut(value, longestLabel)
}

// Began notes that a task of a workflow begins. The rounds of a loop without calls are only counted.
func (p *Page) Began(task string, at time.Time) {
	for i := len(p.entry.Steps) - 1; i >= 0 && p.entry.Steps[i].Kind == history.Task; i-- {
		if step := &p.entry.Steps[i]; step.Task == task {
			step.Times = max(step.Times, 1) + 1
			return
		}
	}
	p.Add("", history.Step{Kind: history.Task, Task: task, At: at})
}

// Wait notes that the run begins to wait.
func (p *Page) Wait(task, what string, until time.Time) {
	p.Add("", history.Step{Kind: history.Wait, Task: task, At: p.now(), For: what, Until: until})
}

// SetFiles notes the files that a workflow's run has at the end of the activation.
func (p *Page) SetFiles(files *history.Files) { p.entry.Files = files }

// Raised notes the task that has ended a workflow's run with an error.
func (p *Page) Raised(task string) { p.raisedAt = task }

// now returns the time at which the last step has ended. The clock may be past the next activation by the time that a wait is stored.
func (p *Page) now() time.Time {
	if n := len(p.entry.Steps); n > 0 {
		return p.entry.Steps[n-1].At.Add(p.entry.Steps[n-1].Took)
	}
	return p.entry.Began
}

// Add notes a step. key tells it from the same step in another round of a loop, and may be "".
func (p *Page) Add(key string, step history.Step) {
	if !p.kept {
		return
	}
	if (len(p.entry.Steps) >= maxSteps || p.dataBytes >= maxDataBytes) && !p.task.Input().Ahead {
		p.turn()
	}
	if p.entry.Steps == nil {
		p.entry.Steps = make([]history.Step, 0, 6)
	}
	p.identify(key, string(step.Kind), step.Task, strconv.Itoa(step.Attempt))
	if len(p.entry.Steps) == 0 && p.entry.Began.Sub(step.At) > time.Millisecond { // it is told again
		p.entry.Began = step.At
	}
	p.entry.Steps, p.dataBytes = append(p.entry.Steps, step), p.dataBytes+sizeOf(step.Input)+sizeOf(step.Output)
}

// turn writes the steps so far as an entry of their own.
func (p *Page) turn() {
	e := &p.entry
	e.Status = ""
	p.write()
	e.Began, e.Ended, e.Steps, e.Input, e.Labels, p.dataBytes = e.Ended, time.Time{}, e.Steps[:0], nil, nil, 0
	p.part++
}

// identify adds texts to the page's identity, by FNV-1a.
func (p *Page) identify(texts ...string) {
	const prime = 1099511628211
	for _, text := range texts {
		for i := range len(text) {
			p.identity = (p.identity ^ uint64(text[i])) * prime
		}
		p.identity *= prime
	}
}

func (p *Page) stand(status history.Status, seq int64) {
	p.entry.Status, p.entry.Seq, p.entry.Ended, p.entry.Error, p.entry.Output = status, seq, time.Now(), nil, nil
}

// finish ends the run, or its branch, with its latest answer. That of a workflow may be an error that it has raised.
func (p *Page) finish() {
	if p.stand(history.Completed, seqEnded); !p.endedAt.IsZero() {
		if p.entry.Ended = p.endedAt; p.now().After(p.endedAt) { // the tape has whole milliseconds, and a reply comes later
			p.entry.Ended = p.now()
		}
	}
	if p.flow.kind != kindWorkflow || p.answer == nil || p.answer.Type != WorkflowFaulted {
		p.entry.Output = p.DataOf(p.answer)
		return
	}
	p.entry.Status, p.entry.Error = history.Faulted, &history.Error{Task: p.raisedAt}
	_ = json.Unmarshal(p.answer.Data, p.entry.Error) // the workflow has written it
}

// die makes the run a dead letter, which has gone to a sink or else is in the store.
func (p *Page) die(why *history.Error, at time.Time, sink string) {
	p.Add("", history.Step{Kind: history.DeadLetter, Task: why.Task, At: at, Target: sink})
	p.stand(history.Dead, seqOfDeath(at))
	p.entry.Error = why
}

// drop ends a run of which nothing is left. why is nil if it was a dead letter before.
func (p *Page) drop(how history.StepKind, why *history.Error) {
	p.Add("", history.Step{Kind: how, At: time.Now()})
	p.stand(history.Faulted, seqDropped)
	p.entry.Error = why
}

// close sends the page on its way.
func (p *Page) close() {
	if p.flow.hasSink {
		p.tellEnded()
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
	if accepted := p.recorder.arrivals.take(p.run); accepted != nil && e.Accepted.IsZero() {
		e.Accepted = accepted.entry.Began
	}
	if stored := p.recorder.queue(p.flow, e, p.definition); stored != nil && !slices.Contains(p.stored, stored) {
		p.stored = append(p.stored, stored)
	}
}

// origin tells the page's task from the run's others.
func (p *Page) origin() []string {
	switch {
	case p.task == nil:
		return nil
	case p.activation != "":
		return []string{p.activation}
	case p.task.Input().Lease != nil: // after a crash another record, or none, may end the same wait
		return []string{p.task.At().Event.Get(waits.WakesAttribute), p.of.LastWait, strconv.Itoa(p.of.Round)}
	}
	return p.task.Input().Position()
}

// await returns when all of the page is safe, or is counted as lost.
func (p *Page) await(ctx context.Context) error {
	for _, stored := range p.stored {
		select {
		case <-stored:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-p.recorder.life.Done():
			return engine.ErrStopped
		}
	}
	return nil
}
