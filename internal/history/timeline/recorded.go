package timeline

import (
	"cmp"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// WorkflowKind is the Kind of a workflow's run in history.
const WorkflowKind = "Workflow"

// OfRecorded converts a run from history into hops, so that it can be drawn like a recent event. Event.Now is the recorded
// outcome; nothing is inferred.
func OfRecorded(r *adminapi.RecordedRun) adminapi.Event {
	t := hopBuilder{run: &adminapi.ToldRun{Summary: r.Summary, Tasks: r.Tasks, HasData: r.HasData}}
	t.add(t.marker(adminapi.Began, "", r.Started))
	unseen := r.Calls
	for i := range r.Entries {
		e := &r.Entries[i]
		t.run.Input, t.run.Output = cmp.Or(t.run.Input, e.Input), cmp.Or(e.Output, t.run.Output)
		for k := range e.Steps {
			t.step(&e.Steps[k])
		}
		t.end(e)
	}
	last := &t.hops[len(t.hops)-1]
	last.Began = append(last.Began, t.began...)
	if r.Status == history.Completed {
		t.hops = append(t.hops, t.marker(adminapi.Completed, "", r.Ended))
	}
	slices.SortStableFunc(t.hops, func(a, b adminapi.Hop) int { return cmp.Compare(a.Start.UnixMicro(), b.Start.UnixMicro()) })
	setRealPauses(t.hops)
	e := adminapi.Event{Hops: t.hops, Run: t.run, Cut: r.Omitted > 0}
	for i := range e.Hops {
		if unseen -= e.Hops[i].Omitted; e.Hops[i].IsCall() && e.Hops[i].Leg == adminapi.ToStep {
			unseen--
		}
	}
	if unseen > 0 {
		e.Hops[afterLongestGap(e.Hops)].Omitted += unseen
	}
	e.Now = []adminapi.Now{t.now()}
	if !r.Whole {
		e.Shorten()
	}
	return e
}

// setRealPauses replaces each planned retry delay with the real one, which a busy server or a restart may have lengthened. In a parallel
// loop it may be unclear which retry follows which failure, and the planned delay then stays.
func setRealPauses(hops []adminapi.Hop) {
	type attempt struct {
		task, dest string
		number     int
	}
	awaited := make(map[attempt]*adminapi.Hop)
	for i := range hops {
		h := &hops[i]
		this, next := attempt{h.Task, h.Dest, h.Attempt}, attempt{h.Task, h.Dest, h.Attempt + 1}
		if before := awaited[this]; before != nil && h.Start.After(before.End()) {
			before.Pause = h.Start.Sub(before.End())
			delete(awaited, this)
		}
		if _, shared := awaited[next]; h.Pause > 0 && shared {
			awaited[next] = nil
		} else if h.Pause > 0 {
			awaited[next] = h
		}
	}
}

// afterLongestGap returns the index of the hop that follows the longest pause. If history lacks some calls, we guess they were made then.
func afterLongestGap(hops []adminapi.Hop) (at int) {
	var longest time.Duration
	for i := 1; i < len(hops); i++ {
		if gap := hops[i].Start.Sub(hops[i-1].End()); gap >= longest {
			at, longest = i, gap
		}
	}
	return at
}

// hopBuilder collects the hops of one run.
type hopBuilder struct {
	run   *adminapi.ToldRun
	hops  []adminapi.Hop
	began []adminapi.Begun // tasks started since the last hop
	// What became of the run's last dead letter: the sink that received it, and a phrase for the user if it was deleted.
	sink, deleted string
}

func (t *hopBuilder) add(h adminapi.Hop) {
	h.Began, t.began = t.began, nil
	if n := len(t.hops); n > 0 && isWait(&h) && isWait(&t.hops[n-1]) && t.hops[n-1].Start.Equal(h.Start) {
		for _, branch := range []*adminapi.Hop{&h, &t.hops[n-1]} {
			if branch.Ending == adminapi.Sleeps {
				branch.Due = nil // Clear Due, because it is the earliest wake-up of all branches and may not be this branch's.
			}
		}
	}
	t.hops = append(t.hops, h)
}

func isWait(h *adminapi.Hop) bool { return h.Ending == adminapi.Waits || h.Ending == adminapi.Sleeps }

// marker returns a timeline entry that is not a call, such as "completed". Pass its task or step as "at", or "" for the whole run.
func (t *hopBuilder) marker(ending, at string, when time.Time) adminapi.Hop {
	r := t.run
	return adminapi.Hop{
		Start: when, ID: r.ID, Source: r.Source, Type: r.Type, Namespace: r.Namespace, Channel: r.Flow,
		Leg: adminapi.ToStep, Step: r.Flow, Task: at, Ending: ending, Status: http.StatusOK,
	}
}

func (t *hopBuilder) step(s *history.Step) {
	h := t.marker("", s.Task, s.At)
	h.Took, h.Dest, h.Input, h.Output = s.Took, s.Target, s.Input, s.Output
	h.Pause, h.Abandoned, h.ColdStart, h.Queued, h.Pod = s.Pause, s.Abandoned, s.ColdStart, s.Queued, s.Pod
	h.Travel, h.Reference, h.Bytes = s.Travel, s.Reference, s.Bytes
	h.Round, h.Sent, h.Promised = s.Round, s.Sent, s.Kind == history.Call && s.For != ""
	if s.Kind == history.Redriven {
		t.run.Round, t.run.Item = "", ""
	}
	switch s.Kind {
	case history.FailedRound:
		if t.run.Error != nil {
			t.run.Round, t.run.Item = s.Round, string(cmp.Or(s.Input, new(history.Data)).Body)
		}
		return
	case history.Task:
		t.began = append(t.began, adminapi.Begun{Task: s.Task, Times: max(s.Times, 1)})
		return
	case history.Cancel:
		return // Skip it, because hopBuilder.end records the cancellation.
	case history.DeadLetter:
		t.sink = s.Target
		return
	case history.Reply:
		h.Leg, h.Task, h.Attempt, h.Status = adminapi.ToReply, "", s.Attempt, statusOf(s)
	case history.Dropped:
		h.Ending, t.deleted = adminapi.Dropped, ", and was dropped"
	case history.Expired:
		h.Ending, t.deleted = string(s.Kind), ", and has expired"
	case history.Call, history.Emit:
		h.Task, h.Attempt, h.Status = cmp.Or(s.Task, Place(s.Target)), s.Attempt, statusOf(s)
	case history.Wait:
		if h.Ending = adminapi.Waits; s.For == history.ForTime {
			h.Ending = adminapi.Sleeps
		}
		if !s.Until.IsZero() {
			h.Due = &s.Until
		}
	case history.Answer:
		h.Ending, h.Status = adminapi.Answered, cmp.Or(s.Status, h.Status)
	default:
		h.Ending = string(s.Kind)
	}
	if s.Error != nil {
		h.Error, h.Answer = cmp.Or(s.Error.Title, s.Error.Type, "failed"), s.Error.Detail
	}
	h.Why = adminapi.Why(h.Status, h.Error, "")
	if s.Kind == history.Failed || s.Kind == history.Caught {
		h.Status, h.Why = 0, Failure(s.Error)
	}
	t.add(h)
}

// statusOf returns a step's HTTP status. A success without HTTP, such as an emit, counts as 202.
func statusOf(s *history.Step) int {
	if s.Error == nil && !s.Abandoned {
		return cmp.Or(s.Status, http.StatusAccepted)
	}
	return s.Status
}

// end adds a timeline entry if e reports a failure or a cancellation. It adds none for success, as other branches may still be running.
func (t *hopBuilder) end(e *history.Entry) {
	if e.Status == "" || e.Status == history.Unfinished || e.Status == history.Unknown || e.Status == history.Completed {
		return
	}
	h := t.marker(string(e.Status), "", e.Ended)
	if e.Error != nil {
		h.Task, h.Answer = e.Error.Task, Failure(e.Error)
		if own := t.run.Error; own != nil && own.Title == e.Error.Title && own.Task == e.Error.Task {
			t.run.Error = e.Error // Prefer the entry's copy of the same error, because only that copy includes Detail.
		}
	}
	if e.Status == history.Cancelled {
		// Several entries may report the same cancellation. Give them all the same time, so that the check below drops the repeats.
		h.Start = t.run.Ended
	}
	if !slices.ContainsFunc(t.hops, func(told adminapi.Hop) bool { return told.Ending == h.Ending && told.Start.Equal(h.Start) }) {
		t.add(h)
	}
}

// now returns the run's state according to history alone.
func (t *hopBuilder) now() adminapi.Now {
	r := t.run
	flow := terminal.Text(r.Flow)
	n := adminapi.Now{ID: r.ID, State: string(r.Status), Since: r.Ended, Flow: r.Namespace + "/" + r.Flow, Because: Failure(r.Error), Seen: t.seenBy(), Caught: t.caught()}
	at := flow
	if r.Error != nil && r.Error.Task != "" {
		if at = terminal.Text(r.Error.Task); r.Kind == WorkflowKind {
			n.Tasks, at = []string{r.Error.Task}, withTasks(flow, r.Error.Task)
		}
	}
	switch r.Status {
	case history.Completed:
		if n.State, n.Text = adminapi.Done, flow+" has reached its end"; r.Labels[history.CaughtLabel] != "" {
			n.Text += ", but caught an error"
		}
	case history.Faulted:
		if n.Text = flow + " has ended with an error"; n.Tasks != nil {
			n.Text += " at its " + TaskNames(n.Tasks...)
		}
		if t.deleted != "" {
			n.State, n.Since, n.Text = adminapi.Gone, r.Updated, "it has failed at "+at+t.deleted
		}
	case history.Dead:
		if n.Text = "at " + at; t.sink != "" {
			n.Text += ": its dead letter sink " + Place(t.sink) + " has it"
		}
	case history.Cancelled:
		n.Text = "it goes on no further"
	case history.Unknown:
		n.State, n.Text = adminapi.NotKnown, "since its last record: it no longer works or waits in "+flow
	default:
		n.Since, n.Text = r.Updated, "history has no end of its run in "+flow
	}
	return n
}

// caught describes the first few distinct errors that catch clauses handled. The timeline shows the rest.
func (t *hopBuilder) caught() (all []string) {
	const most = 3
	for i := 0; i < len(t.hops) && len(all) < most; i++ {
		if h := &t.hops[i]; h.Ending == string(history.Caught) {
			if text := "at task " + h.Task + ": " + h.Why; !slices.Contains(all, text) {
				all = append(all, text)
			}
		}
	}
	return all
}

func (t *hopBuilder) seenBy() (steps []string) {
	if t.run.Kind == WorkflowKind {
		return []string{t.run.Flow}
	}
	for i := range t.hops {
		h := &t.hops[i]
		// List the steps that accepted the event. In a completed run, also list a step that only returned errors. That step must have been
		// removed from the flow later, but it did see the event.
		passed := !h.Failed() || h.Status != 0 && t.run.Status == history.Completed
		if h.IsCall() && h.Leg == adminapi.ToStep && passed && !slices.Contains(steps, h.Task) {
			steps = append(steps, h.Task)
		}
	}
	return steps
}

// Failure formats an error for display. It returns "" for nil.
func Failure(e *history.Error) string {
	if e == nil {
		return ""
	}
	return strings.TrimSuffix(cmp.Or(e.Title, e.Type)+": "+strings.TrimSpace(e.Detail), ": ")
}
