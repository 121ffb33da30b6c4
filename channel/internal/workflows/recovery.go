package workflows

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
	"github.com/sidestep-dev/sidestep/channel/internal/workflows/calllog"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// This file resumes a run after a crash, by replaying the call results in its call log. The log is read only if the run's record looks
// redelivered. Mistaking an interrupted run for a new one is safe: its first write to the log, which precedes any call, fails with
// ErrOvertaken. The run then restarts with a replay.

const (
	// Two tasks can end up with copies of the same run. One executes it, and the other takes over if nothing is logged for rivalTimeout. A
	// task doubles its timeout whenever the run is taken from it. Otherwise the two could interrupt each other's slow call forever.
	rivalTimeout = 5 * time.Second
)

// recover replays the call log to restore the run's latest state. It returns Undecided if the run should continue from there.
func (w *activation) recover() engine.Outcome {
	if w.log == nil {
		return engine.Outcome{}
	}
	if w.suspect != nil {
		// This run may have crashed a process. crashwatch.go remembers where by counting, as in "the run's 3rd computation". That works
		// only if the run starts the same way after every restart, so always start with a replay.
		w.memory.recovering = true
		w.suspect.setReplaying(true)
		defer w.suspect.setReplaying(false)
	}
	if !w.memory.recovering {
		w.run.Record(true)
		return engine.Outcome{}
	}
	r := &replay{activation: w}
	r.Replayer = workflow.Replayer{Run: w.run, Clock: time.Now, Noted: r.noted, Delivered: r.delivered}
	err := w.awaitRival()
	if err == nil {
		err = w.chain.Read(w.Context(), r.take)
	}
	if err == nil && w.isRival(w.chain.LastRead()) { // another task has written to the call log since awaitRival looked
		err = calllog.ErrOvertaken
	}
	if err == nil {
		err = r.replayGathered()
	}
	if err == nil {
		err = r.awaitCaller()
	}
	switch {
	case errors.Is(err, event.ErrPayloadUnavailable):
		return w.afterLogError(calllog.ErrOvertaken) // restart the activation, which then waits for the payload store
	case r.failure != nil && w.Context().Err() == nil:
		return w.fail(fmt.Errorf("the run cannot go on after a crash: %w; a redrive repeats its calls since it was last stored", r.failure))
	case err != nil:
		return w.afterLogError(err)
	case r.writes == 0:
		w.memory.recovering = false
		w.run.Record(true)
		return engine.Outcome{}
	}
	// The call log shows an unfinished run, but that can mislead. A process that was frozen may have written the entries after another
	// process had finished the run.
	if o := w.checkHold(); o.Verdict != engine.Undecided {
		return o
	}
	w.rt.CallLogs.recovered.Add(1)
	w.tasks, w.unsaved = r.Step.Tasks, true
	if r.left == 0 && r.Step.Output == nil && r.Step.Fault == nil {
		r.Resume()
		w.intake.step = r.Step
		w.trackInterruptedLinks(r.Step.Effects)
		w.recordRecovery(r.Step)
		return engine.Outcome{}
	}
	return r.endAgain()
}

// awaitRival waits while another task is executing the same run, that is, until the run's newest call log entry is old enough.
func (w *activation) awaitRival() error {
	for pauses := (sleep.Backoff{First: 10 * time.Millisecond, Max: time.Second}); ; {
		if latest, err := w.chain.Latest(w.Context()); err != nil || !w.isRival(latest) {
			return err
		}
		if !pauses.Wait(w.Fetching()) {
			return flow.ErrStopped
		}
	}
}

// isRival reports whether the author of the run's newest entry is a task that still executes the run.
func (w *activation) isRival(latest calllog.Author) bool {
	// Equal holders mean that the other task had the same input record, or that both woke the run from its mailbox. That work has since been
	// handed to us, so we take over at once, unless the run was taken from us before.
	if latest.Holder == w.chain.Holder && w.memory.losses == 0 {
		return false
	}
	return time.Since(latest.At) < sleep.Doubled(rivalTimeout, w.memory.losses, time.Hour)
}

// replay holds the state of an activation while it replays its call log entries.
type replay struct {
	*activation
	workflow.Replayer
	writes   int
	gathered []byte // call log data that was read but not yet replayed
	left     byte   // how the replayed activation ended: noteLeft, noteParked, or 0 for neither
	caller   string // the latest noteCaller
	failure  error
}

func (r *replay) take(tape []byte) (err error) {
	if r.writes++; r.writes == 1 && r.At().Event.Type != flow.StoredRunType {
		if tape, err = r.restoreDefinition(tape); err != nil {
			return err
		}
	}
	r.memory.bytes += len(tape)
	if r.gathered = append(r.gathered, tape...); len(r.gathered) < maxGathered {
		return nil
	}
	return r.replayGathered()
}

// maxGathered is how many bytes of the call log are replayed in one computation. After a crash, each computation may cost two writes to the
// payload store (see crashwatch.go), so replaying entry by entry would be slow.
const maxGathered = 64 << 10

func (r *replay) replayGathered() (err error) {
	tape := r.gathered
	if r.gathered = nil; len(tape) > 0 && !r.grow(tape, func() { err = r.Replay(tape) }) {
		return flow.ErrStopped
	}
	r.failure = cmp.Or(r.failure, err)
	return r.failure
}

var errNoDefinition = errors.New("its definition is gone, or was signed with another key")

// restoreDefinition switches the replay to the definition that the run started with, in case the workflow was edited since. The argument is
// the first data that the run logged, and begins with a header that identifies the definition. The result is the data after that header.
func (r *replay) restoreDefinition(first []byte) (tape []byte, _ error) {
	const size = len(calllog.Key{})
	if len(first) < 2*size {
		r.failure = workflow.ErrOtherWay
		return nil, r.failure
	}
	if calllog.Key(first) == r.log.digestOf(r.definition) {
		return first[2*size:], nil
	}
	sealed, err := r.chain.Shared(r.Context(), calllog.Key(first[size:]))
	if err != nil {
		return nil, err
	}
	r.failure = errNoDefinition
	if r.definition = r.rt.Signer.OpenDefinition(r.step, sealed); r.definition != "" {
		r.failure = r.reload()
	}
	return first[2*size:], r.failure
}

func (r *replay) reload() error {
	reserved, former := memoryReservation{of: r.memory}, r.run
	defer reserved.release()
	if err := r.load(r.At().Event, &reserved); err != nil {
		r.run = former
		return err
	}
	r.Run, r.run.Began = r.run, former.Began
	r.run.SetBookmark(former.Bookmark())
	return nil
}

func (r *replay) noted(kind byte, text []byte) {
	switch kind {
	case noteLink:
		key, _ := join.ParseKey(string(text))
		r.links, r.succeeded = r.links.With(key), true
	case noteCaller:
		r.caller = string(text)
	case noteSignal:
		r.succeeded = true
	case noteMoved:
		r.failure = cmp.Or(r.failure, r.moveAgain(text))
		r.recordDefinition()
	case noteStep:
		if r.page != nil {
			r.page.Retell(text)
		}
	case noteLeft, noteParked:
		r.left, r.waitsRecorded = kind, true
	}
}

func (r *replay) delivered(_ *workflow.Effect, o workflow.Outcome) {
	r.recordAnswer(&o)
	r.effectEnded(o.Err == nil && o.Status < http.StatusBadRequest)
}

// endAgain handles a run that had just finished, or begun to wait, when the process crashed. We cannot tell whether its answer or state was
// stored, so we store it now. If that duplicates the run, the call log lets only one copy continue.
func (r *replay) endAgain() engine.Outcome {
	step, until := r.Step, time.Now()
	if r.left == noteLeft {
		until = later(until, step.Wake)
	}
	for _, e := range step.Effects {
		until = later(until, r.run.Attempts(e).Due)
	}
	if step.Output == nil {
		r.memory.twinsUntil = later(r.memory.twinsUntil, until.Add(calllog.Remember))
		if r.HasUnseenMail() && !r.returnSignals() {
			return engine.EndAs(flow.GivenBack)
		}
	}
	switch o := r.end(step); {
	case o.Verdict != engine.Undecided:
		return o
	// The run was about to wait for answers or events. Another copy of the run may already have received them, and this copy would wait in
	// vain. So store it with an immediate wake-up, which makes it check the call log again.
	case r.left == noteParked:
		return r.park(step, time.Now())
	case len(step.Effects) == 0:
		return r.sleep(step)
	}
	return r.suspend(engine.Outcome{Verdict: engine.Moved})
}

// endAsCopy discards this copy of the run and acks its record, because another copy is further along.
func (w *activation) endAsCopy() engine.Outcome {
	if !w.returnSignals() {
		return engine.EndAs(flow.GivenBack)
	}
	return engine.EndAs(flow.Repeated)
}

// returnSignals puts back the answers and events that woke this run, so that another copy of the run can get them. It reports success.
func (w *activation) returnSignals() bool {
	for attempt := 1; ; attempt++ {
		err := waits.ReturnSignals(w.Input().Lease, w.step)
		if err == nil || w.retryLog(err, attempt) != nil {
			return err == nil
		}
	}
}

// checkHold returns the zero Outcome if this process may continue the run. If the process was frozen for a long time, another may have
// finished the run, and the call log may no longer show that. In that case checkHold asks the backend whether the run's record was acked.
func (w *activation) checkHold() engine.Outcome {
	since := w.Input().Origin().Due
	if w.Input().Ahead || since.After(w.Input().Received) {
		since = w.Input().Received
	}
	if !w.log.MayHaveMissed(later(since, w.rt.CallLogs.opened)) {
		return engine.Outcome{}
	}
	if !w.writer.AwaitRecord() {
		return engine.EndAs(flow.GivenBack)
	}
	if lease := w.Input().Lease; lease != nil {
		return waits.CheckLease(lease)
	}
	for attempt := 1; ; attempt++ {
		switch settled, err := w.rt.CallLogs.isSettled(w.Context(), w.Input()); {
		case settled:
			return engine.EndAs(flow.Repeated)
		case err == nil, errors.Is(err, errors.ErrUnsupported):
			return engine.Outcome{}
		case w.retryLog(err, attempt) != nil:
			return engine.EndAs(flow.GivenBack)
		}
	}
}
