package workflows

import (
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// A run with calls in flight cannot be parked, so it fetches the signals of its other branches itself:
//
//	mailbox --> Run.Post --> Advance --> call log --> the signal is removed from the mailbox
//
// Only the process that leads the workflow's journal can read mailboxes. Elsewhere, a run polls the payload store for the answers of flows.
// If its branches may wait for links or events, it moves to the leader before it starts their calls.

// intakePoll is how often a run with calls in flight looks for signals that it was not told of.
const intakePoll = 250 * time.Millisecond

// intake is the state of a run's fetching of signals.
type intake struct {
	step    workflow.Step // the result of the last Advance
	mailbox *waits.OpenMailbox
	polled  time.Time
	posted  bool // the run has signals that no Advance has seen
	held    bool // a timer has expired, but a signal that came before it may be missing
	// taken and payloads are of the signals that the run has, and that are still in the mailbox.
	taken    []join.Part
	payloads []event.Payload
}

// mustMoveToLeader reports whether the run has to be parked before it starts calls. The leader wakes it.
func (w *activation) mustMoveToLeader(step workflow.Step) bool {
	return step.Branches > 1 && w.run.Program().WaitsInBranches() && !w.rt.Mailboxes.Leads(w.step.UID)
}

// catchUp gives the run its signals before it advances. It keeps the run from seeing an expired timer while an earlier signal may be
// missing. If the calls end before that is known, the run is parked, and the journal decides.
func (w *activation) catchUp() engine.Outcome {
	in := &w.intake
	defer func() { in.held = false }()
	for len(in.step.Waits) > 0 {
		upTo := w.takeSignals()
		if time.Now().Before(in.step.Wake) || !upTo.Before(in.step.Wake) && w.extendDeadlines() == nil {
			break
		}
		if in.held = true; len(w.calls) == 0 {
			return w.park(in.step, time.Now())
		}
		if o := w.commit(); o.Verdict != engine.Undecided {
			return o
		}
		if w.await(time.Time{}); w.isCopy {
			return w.endAsCopy()
		} else if w.Context().Err() != nil {
			return engine.EndAs(flow.GivenBack)
		}
	}
	return engine.Outcome{}
}

// takeSignals posts to the run the signals that it waits for. It returns the time up to which none is missing.
func (w *activation) takeSignals() (upTo time.Time) {
	in := &w.intake
	listens := w.listens(in.step)
	if in.mailbox != nil && !in.mailbox.Listen(listens) {
		w.closeMailbox(false)
	}
	if len(in.step.Waits) == 0 || !w.writer.AwaitRecord() {
		return upTo
	}
	if in.mailbox == nil {
		if in.mailbox = w.rt.Mailboxes.OpenMailbox(w.step, w.mailbox()); in.mailbox == nil || !in.mailbox.Listen(listens) {
			return w.pollFlows()
		}
	}
	wants := func(name string) bool {
		return slices.ContainsFunc(in.step.Waits, func(wait workflow.Wait) bool { return wait.Name == name })
	}
	return in.mailbox.Offer(w.Context(), !time.Now().Before(in.step.Wake), wants, func(p *join.Piece) bool {
		if !w.takeSignal(p) {
			return false
		}
		if in.taken = append(in.taken, join.Part{Key: p.Key, ID: p.ID}); p.Event.Payload != nil {
			in.payloads = append(in.payloads, p.Event.Payload)
		}
		return true
	})
}

// pollFlows is takeSignals for a process that cannot read the mailbox.
func (w *activation) pollFlows() (upTo time.Time) {
	in := &w.intake
	if time.Since(in.polled) < intakePoll && time.Now().Before(in.step.Wake) {
		return upTo
	}
	upTo = time.Now()
	for _, wait := range in.step.Waits {
		caller, isFlow := w.flowCaller(wait)
		if !isFlow || waits.LinkKey(caller).String() != wait.Name || !w.pollFlow(caller) {
			upTo = time.Time{}
		}
	}
	in.polled = time.Now()
	return upTo
}

func (w *activation) pollFlow(caller flow.Caller) (known bool) {
	waiting := w.rt.Callers.Resume(caller)
	defer waiting.Close()
	answer, err := waiting.Look(w.Context())
	if err != nil {
		return callers.IsNoAnswer(err)
	}
	p := waits.FlowAnswer(caller, answer)
	p.Since = w.run.Now() // the store does not say when the answer came, so count it as in time
	return w.takeSignal(&p)
}

// flowCaller returns the identity under which a task has called a flow, or false if it has called none.
func (w *activation) flowCaller(wait workflow.Wait) (flow.Caller, bool) {
	log := w.step.Workflow.Targets[wait.Target].Channel
	return callerOf(log, flow.RunOf(w.At().Event), w.key(wait.Key)), log != "" && w.rt.Callers != nil
}

func (w *activation) takeSignal(p *join.Piece) (taken bool) {
	reserved := memoryReservation{of: w.memory}
	defer reserved.release()
	if p.Event.Payload != nil || p.Event.ContentEncoding() != "" {
		select { // do not wait for the turn: a call keeps it until this goroutine takes the call's result
		case w.memory.turn <- struct{}{}:
			reserved.hasTurn = true
		default:
			return false
		}
	}
	if w.post(p, w.At().Event, &reserved) != nil {
		return false
	}
	w.intake.posted = true
	w.run.Note(noteSignal, nil)
	w.effectEnded(true)
	return true
}

// consumeSignals is called after a write to the call log, and removes the signals that it holds from the mailbox. A signal that stays is
// harmless: the run ignores it when it is next woken, or it expires.
func (w *activation) consumeSignals() {
	in := &w.intake
	if len(in.taken) == 0 || in.posted {
		return
	}
	if in.mailbox.Consume(w.Context(), in.taken) {
		for _, p := range in.payloads {
			w.writer.Payloads().ReleasePart(w.rt.Discards, p, w.Input().Event.Payload)
		}
	}
	in.taken, in.payloads = nil, nil
}

// closeMailbox ends the run's listening in memory. A run that is being parked listens on until the journal has it, so as to miss no event.
func (w *activation) closeMailbox(parks bool) {
	in := &w.intake
	if in.mailbox != nil && parks {
		time.AfterFunc(engine.PublishHorizon, in.mailbox.Close)
	} else if in.mailbox != nil {
		in.mailbox.Close()
	}
	in.mailbox, in.taken, in.payloads = nil, nil, nil
}

// await blocks until a call finishes, a permit is granted, a signal is taken, or the wake time is reached.
func (w *activation) await(wake time.Time) {
	var woken <-chan time.Time
	if !wake.IsZero() {
		woken = time.After(time.Until(wake))
	}
	for in := &w.intake; ; {
		var poll <-chan time.Time
		var arrived <-chan struct{}
		if len(in.step.Waits) > 0 {
			if poll = time.After(intakePoll); in.mailbox != nil {
				arrived = in.mailbox.Arrived()
			}
		}
		select {
		case c := <-w.results:
			w.finishCall(c)
			return
		case <-woken:
			return
		case <-w.limited.holder.Granted():
			return
		case <-arrived:
		case <-poll:
		}
		if in.held {
			return
		}
		if w.takeSignals(); in.posted {
			return
		}
	}
}
