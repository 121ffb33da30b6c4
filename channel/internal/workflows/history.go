package workflows

import (
	"cmp"
	"net/http"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/trap"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// This file writes a run's input, calls and waits to its history, through activation.page. That field is nil if the workflow
// keeps no history. The end of a run is recorded by package recording.

// recordOpening records the definition of a freshly loaded run. For a new run it also records the input: the given data or file.
func (w *activation) recordOpening(e *event.Event, data []byte, file *workflow.File) {
	if w.run == nil {
		return
	}
	if w.run.Lost = w.recordLoss; w.page == nil { // set Lost first, so that a fork's failed branch is logged even if history is off
		return
	}
	w.recordDefinition()
	w.run.Caught, w.run.Labelled = w.recordCatch, w.recordLabel
	if w.run.Took = w.recordSignal; e.Type == flow.StoredRunType {
		return
	}
	if file != nil {
		data = e.Data
	}
	if w.page.Start(e, data); w.run.Program().HasLabels() {
		w.withRun(func() { w.run.Labels(time.Now, w.page.Label) })
	}
}

func (w *activation) recordDefinition() {
	if p := w.run.Program(); w.page != nil {
		w.page.Follows(p.Digest, p.Version(), p.Text)
	}
}

func (w *activation) taskBegins(task string) {
	if w.reporter.Passes(task); w.page != nil {
		w.page.Began(task, w.now())
	}
}

// now returns the timestamp for a history step. During a replay it is the time of the original execution.
func (w *activation) now() time.Time {
	if w.memory.recovering {
		return w.run.Now()
	}
	return time.Now()
}

// tapeStep adds the newest history.Step to the call log's next write, so that the step survives a crash. Use it only for steps that
// crash recovery cannot recreate, such as a call's attempts.
func (w *activation) tapeStep() {
	if step := w.page.Tape(); step != nil {
		w.run.Note(noteStep, step)
	}
}

// recordFiles lists the run's files in its history, so that "sidestep forget" can erase them. o is the activation's outcome.
func (w *activation) recordFiles(o *engine.Outcome) {
	if w.page == nil || w.run == nil || len(w.run.Files()) == 0 {
		return
	}
	var passedOn event.Payload
	if e := w.At().Event; o.Answer != nil && (w.step.Reply != nil || engine.IsNested(e) || flow.ContextIn(e).Caller.Workflow) {
		passedOn = o.Answer.Payload
	}
	w.page.SetFiles(w.files().ForHistory(w.run.Files(), o.Verdict == engine.Answered || o.Verdict == engine.Cancelled, passedOn))
}

// flushPage saves the run's history before the run is stored. If it returns false, the caller must leave the run's record unacked, so that
// it is redelivered.
func (w *activation) flushPage() bool {
	return w.page == nil || !w.page.MustFlush() || w.writer.AwaitRecord() && w.page.Flush(w.Context()) == nil
}

// recordCall records a finished attempt. No secrets leak: the recorded request has no credentials, and the answer is already masked.
func (w *activation) recordCall(c *call, h *flow.Hop, took time.Duration) {
	p, e, res := w.page, c.effect, c.result
	if p == nil || egress.FoundNoPlace(&res) { // nothing was sent
		return
	}
	step := history.Step{
		Kind: history.Call, Task: e.Task, At: h.Start, Took: took, Method: h.Method, Target: h.Dest, Attempt: h.Attempt + c.retried,
		Again: c.again, Status: res.Status, Pause: h.Pause, Abandoned: c.abandoned, ColdStart: h.ColdStart, Queued: res.Queued(), Pod: res.Pod,
	}
	if c.flow() != "" && !e.Detached {
		step.Caller = callerOf(c.flow(), flow.RunOf(c.event), c.key).ID
	}
	if step.Round = e.Round; e.Round != "" && c.flow() != "" {
		step.Sent = history.Fit(c.event.ID)
	}
	if e.Round != "" && c.promise != nil {
		step.For = history.ForAnswer
	}
	if fault, is := c.outcome.Err.(*workflow.Error); is { // the error came from a called flow or from authentication
		res.Err = fault
	} else if c.abandoned && res.Err != nil {
		res.Err = flow.ErrAbandoned
	}
	if step.Error = p.ErrorOf(&res); p.KeepsData() {
		if step.Input = p.DataOf(c.event); e.Request != nil {
			sent := cmp.Or(c.outcome.Request, e.Request)
			step.Input = w.bodyOf(sent)
		}
		if o := &c.outcome; c.link.Text != "" {
			step.Output = p.Data(o.ContentType, c.link.Mask(o.Data), o.Attributes)
			// Add only a failed or abandoned call's response here. This history.Step is copied to the call log, which gets a successful
			// response anyway. To avoid logging that twice, recordAnswer adds it after the copy is made.
		} else if res.Err != nil || c.abandoned {
			step.Output = p.Data(o.ContentType, o.Data, o.Attributes)
		}
	}
	p.Add(e.Key, step)
	w.tapeStep()
	w.recordAnswer(&c.outcome)
}

func (w *activation) recordAnswer(o *workflow.Outcome) {
	if w.page != nil {
		w.page.Gave(w.dataOf(&o.Message))
	}
}

// dataOf converts a message for history. For a file it records only the content type and size.
func (w *activation) dataOf(m *workflow.Message) *history.Data {
	d := w.page.Data(m.ContentType, m.Data, m.Attributes)
	if m.File != nil && m.Data == nil && w.page.KeepsData() {
		d = cmp.Or(d, new(history.Data))
		d.ContentType, d.Size, d.Cut = m.File.ContentType, m.File.Size, m.File.Size > 0
	}
	return d
}

// bodyOf converts a request body for history, truncated at the first embedded file.
func (w *activation) bodyOf(r *workflow.Request) *history.Data {
	if r.Inserts == nil {
		return w.page.Data(r.Header["content-type"], r.Body, nil)
	}
	d := cmp.Or(w.page.Data(r.Header["content-type"], r.Body[:r.Inserts[0].At], nil), &history.Data{ContentType: r.Inserts[0].ContentType})
	d.Size, d.Cut = int64(len(r.Body)), true
	for _, f := range r.Inserts {
		d.Size += f.Size
	}
	return d
}

// recordEmit records an emit that succeeded or failed permanently.
func (w *activation) recordEmit(effect *workflow.Effect, e *event.Event, err error) {
	if w.page == nil {
		return
	}
	step := history.Step{Kind: history.Emit, Task: effect.Task, Round: effect.Round, At: time.Now(), Target: w.step.Workflow.Broker, Attempt: 1, Input: w.page.DataOf(e)}
	if step.Error = w.page.ErrorOf(&egress.Result{Err: err}); err == nil {
		step.Status = http.StatusAccepted
	}
	w.page.Add(effect.Key, step)
	w.tapeStep()
}

func (w *activation) recordSignal(task string, l *workflow.Mail) {
	step := history.Step{Kind: history.Answer, Task: task, Round: l.Round, At: w.now(), Output: w.dataOf(&l.Message)}
	switch {
	case l.Event != "":
		step.Kind = history.Heard
	case l.Failure != nil:
		step.Status, step.Error = l.Failure.Status, w.page.ErrorOf(&egress.Result{Err: l.Failure})
	case l.Choice != nil:
		step.Output = w.page.Data("text/plain", []byte(*l.Choice), map[string]string{"type": waits.ChoiceType})
	}
	w.page.Add(l.For+l.Event, step)
}

// recordRecovery records the tasks whose calls may have been in flight during a crash.
func (w *activation) recordRecovery(step workflow.Step) {
	for i, e := range step.Effects {
		if w.page != nil && (i == 0 || step.Effects[i-1].Task != e.Task) {
			w.page.Add("", history.Step{Kind: history.Recovered, Task: e.Task, At: time.Now()})
			w.tapeStep()
		}
	}
}

// recordLoss is called when a branch fails in a fork whose branches race each other. If an expression caused the failure, it logs the error
// and adds it to the history. A failed call needs nothing, because recordCall has recorded it.
func (w *activation) recordLoss(task string, fault *workflow.Error) {
	if !fault.OfExpression() {
		return
	}
	w.rt.Logger.LogTrap(w.step, task, trap.BranchLost, trap.BranchLostText(task), w.At().Event)
	if w.page != nil {
		w.page.Add("", history.Step{Kind: history.Failed, Task: task, At: w.now(), Error: w.page.ErrorOf(&egress.Result{Err: fault})})
	}
}

func (w *activation) recordCatch(task string, fault *workflow.Error) {
	w.page.Caught(task, w.now(), w.page.ErrorOf(&egress.Result{Err: fault}))
}

func (w *activation) recordLabel(name, value string) { w.page.Relabel(name, value, w.now()) }

// recordStep records in history where the run has stopped: at its end, at a fault, or at tasks that wait.
func (w *activation) recordStep(step *workflow.Step) {
	if w.page != nil && w.memory.recovering && (step.Output != nil || step.Fault != nil) {
		w.page.EndedAt(w.now())
	}
	switch {
	case w.page == nil, w.waitsRecorded, step.Output != nil, len(step.Effects) > 0:
	case step.Fault != nil:
		w.page.Raised(engine.FirstTask(step.Tasks))
		if f := step.Fault; f.Round != "" {
			w.page.Add("", history.Step{Kind: history.FailedRound, Task: f.Task, Round: f.Round, At: w.now(), Input: w.page.Data("text/plain", []byte(f.Item), nil)})
		}
	default:
		for _, task := range step.Tasks {
			what, until := history.ForTime, step.Wake
			if i := slices.IndexFunc(step.Waits, func(wait workflow.Wait) bool { return wait.Task == task }); i >= 0 {
				if what, until = history.ForAnswer, step.Waits[i].Until; step.Waits[i].Event {
					what = history.ForEvent
				}
			}
			w.page.Wait(task, what, until)
			w.tapeStep()
		}
	}
}
