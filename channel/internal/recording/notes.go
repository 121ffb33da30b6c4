package recording

import (
	"cmp"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// notes implements engine.Notes for one task. It keeps a Page for each run and branch that the task's event visits. There can be
// several, because an event may pass from one flow to the next without being stored.
type notes struct {
	recorder *Recorder
	task     Task
	pages    []*Page
	// These are the task's current step and event. The page is nil if the current flow is not recorded.
	step  *flow.Step
	event *event.Event
	page  *Page

	// failure and failedAt are set if the event failed permanently in this task.
	failure  *history.Error
	failedAt time.Time
	dropped  bool // an operator dropped the event while it was waiting
}

// Notes returns an object that records a task's work, or nil if there is nothing to record. A task in an unrecorded flow still
// gets the object if the flow was called by another flow, which may be recorded.
func (recorder *Recorder) Notes(t Task, s *flow.Step, e *event.Event) engine.Notes {
	if len(*recorder.flows.Load()) == 0 || recorder.flowOf(s.Subscription) == nil && !engine.IsNested(e) {
		return nil
	}
	return &notes{recorder: recorder, task: t}
}

// PageOf returns the Page of the run that a task works on, or nil.
func PageOf(of engine.Notes) *Page {
	if n, is := of.(*notes); is {
		return n.page
	}
	return nil
}

func (n *notes) At(s *flow.Step, e *event.Event) {
	next := n.pageAt(s, e)
	if next == nil && n.page != nil && s.Part.Flow != "" && s.Part.Flow == n.step.Part.Flow && s.Namespace == n.step.Namespace {
		// The flow was removed while this task was still running in it, so keep recording on the same page.
		next = n.page
	}
	if n.page != nil && n.page != next {
		n.page.finish() // the event has left the previous flow or branch, which is therefore complete
	}
	n.step, n.event, n.page = s, e, next
}

func (n *notes) pageAt(s *flow.Step, e *event.Event) *Page {
	f := n.recorder.flowOf(s.Subscription)
	if f == nil {
		return nil
	}
	run, branch := f.runOf(e), f.branchOf(s, e)
	if i := slices.IndexFunc(n.pages, func(p *Page) bool { return p.run == run && p.entry.Branch == branch }); i >= 0 {
		return n.pages[i]
	}
	p := n.recorder.newPage(f, s, e)
	if p == nil {
		return nil
	}
	p.task, n.pages = n.task, append(n.pages, p)
	in, at := n.task.Input(), n.task.At()
	if at.Detour != nil || in.Lease != nil && n.step == nil || at.Leg != flow.ToStep || !at.Tried.None() || s.Workflow != nil && e.Type == flow.StoredRunType {
		return p
	}
	if n.step == nil && !in.SideLog {
		p.entry.Accepted = in.Record.Stored
		if engine.UntilDue(e) > 0 {
			p.Wait(s.StepName(), history.ForTime, e.DeliverAt())
		}
	}
	if returns := s.Kind == flow.CallsFlow && n.step != nil && at.Travel == flow.Stored; !returns && at.Travel != flow.InPod && p.beginsWith(s, e) {
		p.enter(e)
	}
	return p
}

func (n *notes) Sent(h *flow.Hop) {
	p := n.page
	if p == nil || h.Leg == flow.ToDeadLetter || egress.FoundNoPlace(h.Result) { // skip calls to the dead letter sink, and calls never sent
		return
	}
	tried := n.task.At().Tried
	step := history.Step{
		Kind: history.Call, Task: h.Subscription.StepName(), Subscription: h.Subscription.Name, At: h.Start, Took: h.Took, Target: withoutQuery(h.Dest),
		Attempt: h.Attempt, Status: h.Result.Status, Error: p.ErrorOf(h.Result), Pause: h.Pause, Again: h.Travel == flow.Stored && !tried.None(),
		ColdStart: h.ColdStart, Queued: h.Result.Queued(), Pod: cmp.Or(h.Pod, h.Result.Pod),
	}
	if h.Leg == flow.ToReply {
		step.Kind = history.Reply
	} else if h.Travel != flow.InPod { // no input is recorded for an event passed within a pod, as the dispatcher never sees it
		step.Input = p.DataOf(h.Event)
	}
	if step.Output = p.DataOf(h.Result.Reply); h.Result.Reply == nil && h.Result.Status != 0 {
		step.Output = p.Data("", h.Result.Body, nil)
	}
	if h.Leg == flow.ToStep {
		p.answer, step.Travel = h.Result.Reply, h.Travel.String()
		if h.Reference {
			step.Reference, step.Bytes = true, h.Event.Size()
		}
	}
	p.Add("", step)
}

func (n *notes) Joined(s *flow.Step, part *event.Event) {
	if s.Channel.Trigger == nil {
		return
	}
	if p := n.pageAt(s, part); p != nil {
		p.finish()
	}
}

func (n *notes) Decided(s *flow.Step, o engine.Outcome) {
	switch p := n.page; o.Verdict {
	case engine.StepGone, engine.InputNotKept: // the steps will run again from the stored record, so forget their results
		for _, p := range n.pages {
			p.entry.Status = ""
		}
		n.page, n.failure = nil, nil
	case engine.Failed:
		n.failure, n.failedAt = errorOf(&o.Failure.Result), time.Now()
		if n.failure.Task = o.Failure.Task; s.Workflow == nil {
			n.failure.Task = s.StepName()
		}
	case engine.Dropped:
		n.dropped = true
	case engine.Answered:
		if p == nil {
			break
		}
		if p.answer = o.Answer; o.Earlier {
			p.Add("", history.Step{Kind: history.Answer, Task: s.StepName(), Subscription: s.Name, At: time.Now(), Output: p.DataOf(o.Answer)})
		}
	default:
	}
}

func (n *notes) End(ending flow.Ending) flow.Ending {
	switch ending {
	case flow.Repeated, flow.Poisoned: // this task does not finish the run, so discard the history that it has collected
		n.pages = slices.DeleteFunc(n.pages, func(p *Page) bool { return p == n.page })
	case flow.GivenBack:
		n.giveBack()
		return ending
	default:
		n.conclude(ending)
	}
	for _, p := range n.pages {
		// Skip pages with nothing new. An event that waits long moves through several side logs, and would add an empty history entry each
		// time.
		if p.entry.Status != history.Unfinished || len(p.entry.Steps) > 0 || !p.entry.Labelled.IsZero() || p.part == 0 && !n.task.Input().SideLog {
			p.close()
		}
	}
	for _, p := range n.pages {
		if p.await(n.task.Context()) != nil {
			return flow.GivenBack
		}
	}
	return ending
}

// giveBack records the attempts of a task whose record will be redelivered. It skips workflows, because the task that handles the
// redelivery records their calls.
func (n *notes) giveBack() {
	if n.task.Input().Record.Stored.IsZero() {
		return // record nothing: the event is not stored yet, and may never be accepted
	}
	for _, p := range n.pages {
		if p.entry.Status = ""; p.flow.kind != kindWorkflow && len(p.entry.Steps) > 0 {
			p.identify(p.entry.Began.String())
			p.close()
		}
	}
}

// conclude sets the status of the task's current run. A cancellation, drop or failure also ends the runs of the calling flows.
func (n *notes) conclude(ending flow.Ending) {
	var end func(*Page)
	switch at := n.task.At(); {
	case ending == flow.Cancelled:
		end = func(p *Page) { p.setStatus(history.Cancelled, seqCancelled) }
	case n.dropped:
		end = func(p *Page) { p.drop(history.Dropped, droppedWhileWaiting) }
	case at.Leg != flow.ToDeadLetter:
		if n.page != nil {
			n.page.answer = cmp.Or(n.page.answer, at.Reply)
			n.goOn(n.page, ending, &at)
		}
		return
	case ending == flow.Dropped:
		end = func(p *Page) { p.drop(history.Dropped, n.failure) }
	case n.failure != nil:
		end = func(p *Page) { p.die(n.failure, n.failedAt, sinkOf(n.step, ending)) }
	default: // an earlier task recorded the failure; this task only retried the dead letter sink
		end = func(p *Page) { p.setStatus(history.Unfinished, seqInFlight) }
	}
	for s, e := range outwards(n.task.View(), n.step, n.event) {
		if p := n.pageAt(s, e); p != nil {
			end(p)
		}
	}
}

var droppedWhileWaiting = &history.Error{Type: "dropped", Title: "dropped by hand while it waited"}

// part describes an event that is about to wait in a join. The task's Detour field then holds a value that implements this interface.
type part interface {
	// Awaits reports whether the event waits for a step's late answer rather than for other events, and returns the deadline.
	Awaits() (answer bool, until time.Time)
}

// goOn sets the status of a run whose event has not failed.
func (n *notes) goOn(p *Page, ending flow.Ending, at *engine.LegState) {
	s := n.step
	switch handedIn, isPart := at.Detour.(part); {
	case ending == flow.Spilled, ending == flow.SetAside, at.Detour != nil && s.Workflow != nil:
	case isPart:
		switch answer, until := handedIn.Awaits(); {
		case answer:
			p.Wait(s.StepName(), history.ForAnswer, until)
		case p.entry.Status == history.Completed: // notes.Joined has already finished this page
			return
		case s.Channel.Trigger != nil:
			p.Wait(s.StepName(), history.ForParts, until)
		default: // a branch of a Parallel ends without output; the output is recorded once all branches are joined
			p.answer = nil
			p.finish()
			return
		}
	case ending == flow.Replied && at.Leg == flow.ToStep:
		p.Add("", history.Step{Kind: history.Wait, Task: s.StepName(), Subscription: s.Name, At: p.now(), For: history.ForAnswer, Target: s.Calls})
	case ending == flow.Replied && s.Exit() == "", s.EntersBranchOverHTTP(flow.ToStep):
	default:
		p.finish()
		return
	}
	p.setStatus(history.Unfinished, seqInFlight)
}

// sinkOf returns the sink that received a dead letter, or "" if the letter is in the dead letter store.
func sinkOf(s *flow.Step, ending flow.Ending) string {
	if ending == flow.Kept || s.DeadLetter == nil {
		return ""
	}
	return cmp.Or(s.DeadLetter.Channel, withoutQuery(egress.Display(s.DeadLetter.Target.URL)))
}
