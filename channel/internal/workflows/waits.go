package workflows

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// A run that waits for an answer or event is stored in the workflow's journal, under a key called its mailbox (see join/runs.go). Its
// answers and events, called signals, are sent to that key. So as long as a run expects a signal, it also spends its sleeps and retry
// delays there.
//
//	park stores the run in its mailbox --> a signal arrives, or the deadline passes --> Wake gives the run its signals --> the run goes on
//
// Package waits implements the mailboxes and delivers the signals.

func (w *activation) mailbox() join.Key { return join.KeyOf(flow.RunOf(w.At().Event).Entry, w.key("")) }

// waitInMailbox stores a run until it gets an answer, an event, or a permit from a limiter. It returns Undecided if the run should first
// start the calls in "ready".
func (w *activation) waitInMailbox(step workflow.Step, ready []*workflow.Effect) engine.Outcome {
	if len(ready) > 0 {
		if !w.mustStore(ready) {
			return engine.Outcome{}
		}
		return w.park(step, time.Now())
	}
	until := w.wakeTime(step)
	if len(w.unstored) > 0 {
		until = sidelog.Older(until, time.Now().Add(engine.ShortWait))
	}
	if len(w.limited.queues) > 0 {
		w.recordLimit(step)
	}
	return w.park(step, until)
}

// listens returns the keys of the events that the run waits for.
func (w *activation) listens(step workflow.Step) (listens join.Keys) {
	for _, wait := range step.Waits {
		if key, _ := join.ParseKey(wait.Name); wait.Event {
			if listens = listens.With(key); hasFailed(w.At().Event) {
				listens = listens.With(key.Overdue())
			}
		}
	}
	return listens
}

// park stores the run in its mailbox until a signal arrives or the given time is reached.
func (w *activation) park(step workflow.Step, until time.Time) engine.Outcome {
	listens := w.listens(step)
	if listens != "" && w.step.Workflow.Broker == "" {
		return w.faulted(workflow.ConfigurationError("listen needs a Broker: name one with sidestep.dev/broker in document.metadata"))
	}
	since := time.Now() // read the clock before the writes below, so that their duration cannot reorder waiting runs
	if former, is := waits.InterruptedWait(w.Input().Lease); is && !w.unsaved && !w.hasCalled {
		since = former
	}
	if !w.writer.AwaitRecord() {
		return engine.EndAs(flow.GivenBack)
	}
	o := w.suspend(engine.Outcome{Verdict: engine.MustDetour})
	if o.Verdict != engine.MustDetour {
		return o
	}
	e := o.Position.Event
	part := join.RunPart(w.mailbox(), strconv.Itoa(waits.WakesOf(e)), e.ID, listens, time.Now(), until)
	if len(w.limited.queues) > 0 {
		part.WaitIn(w.rt.Limits.Encode(w.limited.queues...))
	}
	// If this continues an interrupted wait, keep the original start time. Do not if the deadline has already passed. The journal gives an
	// overdue wait a grace period of up to Deadline minus Since, so an earlier start would delay the wake-up.
	if part.Deadline.After(part.Since) {
		part.Since = since
	}
	part.Reason = strconv.Itoa(w.Chain().RepliesLeft)
	o.Retry, o.Detour = nil, waits.ToMailbox(w.step, part, e, w.ranOnce)
	return o
}

// Recipient returns the waits.Recipient through which task t receives mailbox contents.
func (rt *Runtime) Recipient(t Task, b TaskBudget) waits.Recipient { return runTask{t, b, rt} }

// Wake hands a stored run the answers and events that have arrived for it. See waits.Recipient.
func (t runTask) Wake(s *flow.Step, run *event.Event, signals []join.Piece) engine.Outcome {
	switch woken, err := t.withSignals(s, run, signals); {
	case t.Context().Err() != nil:
		return engine.Outcome{Verdict: engine.BackendAway}
	case isStoreDown(err):
		t.rt.Logger.SayStoreAway(s.UID, "to wake", err)
		return engine.Outcome{Verdict: engine.BackendAway}
	case err != nil:
		return failure(err)
	default:
		return engine.Outcome{Position: engine.Position{Event: woken}}
	}
}

func (t runTask) withSignals(s *flow.Step, e *event.Event, signals []join.Piece) (woken *event.Event, err error) {
	w := &activation{runTask: t, step: s, memory: t.memoryAt(s)}
	if w.computer, err = t.computerFor(toWake, s, e); err != nil {
		return nil, err
	}
	reserved := memoryReservation{of: w.memory}
	defer func() { w.memory.keep(woken) }()
	defer reserved.release()
	if err := w.load(e, &reserved); err != nil {
		return nil, err
	}
	// Fix the run's ID in the call log now, so that it does not depend on the answers and events added below. After a crash, the run may be
	// woken with different ones, and must still find its log entries.
	w.run.SetBookmark(bookmarkOf(w.activationOf(e, strconv.Itoa(waits.WakesOf(e)))))
	for i := range signals {
		if p := &signals[i]; waits.IsWakeUp(p) {
			if err := t.learnMigration(s, e, p); err != nil {
				return nil, err
			}
		} else if err := w.post(p, e, &reserved); err != nil {
			return nil, err
		}
	}
	err = w.extendDeadlines()
	return w.save(e), err
}

// post hands a part of its mailbox to the run, which was loaded from e. It ignores a part that is no signal, or is out of date.
func (w *activation) post(p *join.Piece, e *event.Event, memory *memoryReservation) error {
	if p.Role != join.AnswerRole && (p.Role != join.LetterRole || isStale(p, e)) {
		return nil
	}
	if old, err := w.isOldFailure(p, e); old || err != nil {
		return err
	}
	l, err := w.signalOf(w.Context(), p, memory)
	if err == nil {
		w.run.Post(l)
	}
	return err
}

// extendDeadlines gives overdue callbacks the time that their servers have asked for since.
func (w *activation) extendDeadlines() (err error) {
	w.run.Extend(time.Now(), func(wait workflow.Wait) (until time.Time) {
		if err == nil {
			until, err = w.rt.Links.LatestDeadline(w.Context(), w.step, wait.Name)
		}
		return until
	})
	return err
}

// signalOf converts a mailbox part into a signal for the run. It fails only if the payload store is unavailable or ctx ends.
func (w *activation) signalOf(ctx context.Context, p *join.Piece, memory *memoryReservation) (workflow.Mail, error) {
	l := workflow.Mail{For: string(p.Keys), At: p.Since, OfFlow: waits.IsFlowAnswer(p)}
	if p.Role == join.LetterRole {
		l.Event = workflow.EventName(p.Event.Source, p.Event.ID)
	}
	data, file, err := w.readSignal(ctx, p, memory)
	switch {
	case errors.Is(err, event.ErrPayloadUnavailable), ctx.Err() != nil:
		return l, cmp.Or(err, ctx.Err())
	case errors.Is(err, egress.ErrAnswerTooLarge):
		l.Failure = workflow.TooLarge("the answer")
	case err != nil:
		l.Failure = workflow.AnswerError(http.StatusBadGateway, "Answer lost", err.Error())
	case p.Outcome == join.Lost:
		l.Failure = workflow.AnswerError(http.StatusInternalServerError, "Reported failure", p.Reason)
	case p.Outcome == join.Failed:
		var failure callers.Failure
		_ = json.Unmarshal(data, &failure) // cannot fail: package waits produced this JSON
		l.Failure = errorOfFlow(&failure)
	case p.Outcome == join.Empty:
	case p.Role == join.AnswerRole && p.Event.Type == waits.ChoiceType:
		l.Choice = new(string(data))
	default:
		l.Message = messageOf(p.Event.Drop(waits.LinkAttribute), data)
		l.File = file
	}
	return l, nil
}

// readSignal reads the content of an answer or event in the form that the run wants: as data, as a file, or both.
func (w *activation) readSignal(ctx context.Context, p *join.Piece, memory *memoryReservation) (data []byte, file *workflow.File, err error) {
	isAnswer := p.Role == join.AnswerRole && p.Event.Type != waits.ChoiceType && !slices.Contains([]join.Outcome{join.Lost, join.Failed, join.Empty}, p.Outcome)
	if wantsData, wantsFile := w.run.WantsAnswer(string(p.Keys)); isAnswer && wantsFile {
		if file, err = w.files().Copy(ctx, p.Event); file == nil || !wantsData || file.Size > workflow.MaxData {
			return nil, file, err
		}
	}
	data, err = readData(ctx, p.Event, workflow.MaxData, memory)
	return data, file, err
}

// trackLink records a link of the run, so that it is closed once the run no longer waits on it.
func (w *activation) trackLink(key join.Key) {
	w.links = w.links.With(key)
	w.run.Note(noteLink, []byte(key.String()))
}

// trackInterruptedLinks finds the callback URLs of the calls that were in flight during a crash, so that they get closed eventually.
// Without this, a URL would stay open if the run never repeats its call, for example because another branch wins.
func (w *activation) trackInterruptedLinks(effects []*workflow.Effect) {
	for _, e := range effects {
		if e.AnswersWithin == 0 || w.rt.Claims == nil {
			continue
		}
		key := w.linkKey(e)
		if wait, err := w.rt.Links.Wait(w.Context(), key); wait != nil || err != nil { // otherwise the call had not begun
			w.trackLink(key)
		}
	}
}

// dropEndedLinks removes from w.links the late-answer URLs that the run no longer waits on (e.g. after a timeout), and returns
// their keys.
func (w *activation) dropEndedLinks(step workflow.Step) (ended join.Keys) {
	var open join.Keys
	for key := range w.links.All() {
		if slices.ContainsFunc(step.Waits, func(wait workflow.Wait) bool { return wait.Name == key.String() }) ||
			slices.ContainsFunc(step.Effects, func(e *workflow.Effect) bool { return w.linkKey(e) == key }) {
			open = open.With(key)
		} else {
			ended = ended.With(key)
		}
	}
	w.links = open
	return ended
}
