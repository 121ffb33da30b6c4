package workflows

import (
	"cmp"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/workflows/calllog"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// No effect begins, and nothing leaves an activation, before the run's tape is in the call log:
//
//	advance --> commit --> call --> advance --> commit --> the answer, or the stored run --> mark --> the record is settled
//
// recovery.go reads it again.

// logged is what an activation knows of its call log.
type logged struct {
	log   *callLog // nil: the run is only stored at its checkpoints
	chain calllog.Chain
	// committed: the activation has written, and overtaken: another has then gone on in its place.
	committed, overtaken bool
}

// loggedTask is what a task keeps from one activation to the next.
type loggedTask struct {
	bytes           int       // in the call log since the run was stored
	recovering      bool      // the run has been at work before
	firstActivation int64     // callLog.activations when the task began
	losses          int       // how often a rival has taken the run from this task
	twinsUntil      time.Time // a second copy of the run may wake until then
}

// The kinds of notes on a tape. They are a stored format.
const (
	noteLink   = iota + 1 // the key of a link
	noteLeft              // the activation has ended with the stored run
	noteParked            // the same, and the run has gone to its mailbox
	noteMoved             // a tapedMove
	noteStep              // of the run's page
)

// endedAttribute is on a stored run whose activation has ended the run. If that event comes again, as a dead letter that is redriven,
// it is no stale copy.
const endedAttribute = "sidestepended"

func bookmarkOf(s calllog.Activation) string {
	return hex.EncodeToString(s.Run[:]) + "." + strconv.FormatUint(uint64(s.Number), 10)
}

// activationOf names the activation that goes on from e. A run without a bookmark is named after its record.
func (w *activation) activationOf(e *event.Event, record string) calllog.Activation {
	run, number, _ := strings.Cut(w.run.Bookmark(), ".")
	key, _ := hex.DecodeString(run)
	n, _ := strconv.ParseUint(number, 10, 32)
	if len(key) != len(calllog.Key{}) || e.Get(endedAttribute) != "" {
		return calllog.Activation{Run: calllog.KeyOf(record, flow.SealOf(e))}
	}
	return calllog.Activation{Run: calllog.Key(key), Number: uint32(n)}
}

// openChain prepares the call log for a run that was just loaded.
func (w *activation) openChain() {
	if w.step.Channel.Durability == flow.DurableStart {
		w.run.SetBookmark("")
		return
	}
	if w.log = w.rt.CallLogs.of(w.step); w.log == nil {
		w.withoutLog(errors.ErrUnsupported)
		return
	}
	w.memory.firstActivation = cmp.Or(w.memory.firstActivation, w.log.activations.Add(1))
	in, e := w.Input(), w.At().Event
	record := in.Name()
	this := w.activationOf(e, record)
	w.run.SetBookmark(bookmarkOf(calllog.Activation{Run: this.Run, Number: this.Number + 1}))
	if replay := e.Get(letters.ReplayAttribute); replay != "" { // an operator wants it to run once more
		this.Run = calllog.KeyOf(string(this.Run[:]), replay)
	}
	if w.chain = (calllog.Chain{Log: w.log.Log, Activation: this, Retry: w.retryLog}); in.Lease == nil { // a mailbox has one holder
		holder := calllog.KeyOf(record)
		w.chain.Holder = binary.LittleEndian.Uint64(holder[:])
	}
}

// withoutLog has the run go on as with flow.DurableStart.
func (w *activation) withoutLog(why error) {
	w.log = nil
	w.rt.CallLogs.unlogged.Add(1)
	w.run.Record(false)
	w.run.SetBookmark("")
	if w.rt.Logger.MayWarn(w.step.UID + backend.CallLog) {
		w.rt.Logger.Warn("the backend gives a workflow no call log, so it runs as with durability: start, and a crash repeats finished calls",
			"subscription", w.step.FullName(), "error", why)
	}
}

// retryLog is calllog.Chain.Retry. A run waits for its call log for as long as it takes.
func (w *activation) retryLog(err error, attempt int) error {
	const firstPause, longestPause, quietAttempts = 5 * time.Millisecond, 2 * time.Second, 10
	if errors.Is(err, errors.ErrUnsupported) && w.chain.IsEmpty() {
		return err
	}
	if attempt > quietAttempts && w.rt.Logger.MayWarn(w.log.Name) {
		w.rt.Logger.Warn("runs wait for the backend, to store the results of their calls", "subscription", w.step.FullName(), "error", err)
	}
	ctx := w.Fetching()
	if w.ranOnce || attempt <= quietAttempts/2 {
		ctx = w.Context()
	}
	if !sleep.For(ctx, sleep.Doubled(firstPause, attempt-1, longestPause)) {
		return engine.ErrStopped
	}
	return nil
}

// commit is Undecided once all that the run has been told is stored, and the run is still this task's.
func (w *activation) commit() engine.Outcome {
	tape := w.run.TakeTape()
	if len(tape) == 0 {
		return engine.Outcome{}
	}
	if w.Context().Err() != nil { // that may have cut the computing short
		return engine.EndAs(flow.GivenBack)
	}
	if w.chain.IsEmpty() && w.At().Event.Type != flow.StoredRunType {
		sum := w.log.digestOf(w.definition)
		shared, err := w.chain.Share(w.Context(), string(sum[:]), func() []byte { return w.rt.Signer.SealDefinition(w.step, w.definition) })
		if err != nil {
			return w.afterLogError(err)
		}
		tape = slices.Concat(sum[:], shared[:], tape)
	}
	if err := w.chain.Append(w.Context(), tape); err != nil {
		return w.afterLogError(err)
	}
	if w.memory.bytes += len(tape); w.committed {
		return engine.Outcome{}
	}
	w.committed = true
	return w.checkHold()
}

func (w *activation) afterLogError(err error) engine.Outcome {
	switch {
	case errors.Is(err, errors.ErrUnsupported):
		w.withoutLog(err)
		return engine.Outcome{}
	case errors.Is(err, calllog.ErrDone):
		return w.endAsCopy()
	case errors.Is(err, calllog.ErrOvertaken):
		if w.overtaken, w.memory.recovering = true, true; w.committed {
			w.memory.losses++
		}
	}
	return engine.EndAs(flow.GivenBack)
}

// commitLeave ends the tape of an activation that stores its run with a verdict.
func (w *activation) commitLeave(v engine.Verdict) engine.Outcome {
	if v == engine.MustDetour {
		w.run.Note(noteParked, nil)
	} else {
		w.run.Note(noteLeft, nil)
	}
	return w.commit()
}

// markWhenSafe has the task end the activation's entries, once what the activation has returned is stored.
func (w *activation) markWhenSafe(o *engine.Outcome) {
	ends := o.Verdict == engine.Answered || o.Verdict == engine.Failed || o.Verdict == engine.Cancelled
	releaseFiles := w.releaseFiles(o)
	if w.log == nil && releaseFiles != nil {
		w.writer.Checkpoint("", releaseFiles)
	}
	if w.log == nil || !ends && o.Position.Event == nil {
		return
	}
	if e := w.At().Event; o.Position.Event == nil && e.Type == flow.StoredRunType {
		w.SetEvent(e.With(event.Attribute{Name: endedAttribute, Value: "true"}))
	}
	task, log, name, twinsUntil := w.Task, w.log, w.chain.Activation, w.memory.twinsUntil
	w.writer.Checkpoint(w.run.Bookmark(), func() error {
		err := log.Finish(task.Context(), name, later(task.Input().Origin().Due, twinsUntil))
		if backend.IgnoreNotFound(err) != nil && !errors.Is(err, errors.ErrUnsupported) {
			return err
		}
		if releaseFiles == nil {
			return nil
		}
		return releaseFiles()
	})
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

const (
	// staleFor is how many times checkpointAfter a large run may work by a table that is no longer the current one.
	staleFor = 30
	// maxPassing is how many activations may pass it meanwhile: on Kafka a record that stays unsettled holds up later ones in the end.
	maxPassing = 2000
	// maxLogged is how many bytes a run may add to the call log before it is stored, however quickly.
	maxLogged = 16 << 20
)

// checkpointIsDue reports whether the run has worked for so many times checkpointAfter. With a call log a checkpoint only shortens
// the replay, so it waits until the entries outweigh the run: else a loop would write all its items again and again.
func (w *activation) checkpointIsDue(times int64) bool {
	worked, after := time.Since(w.Chain().Started), w.rt.Engine.CheckpointAfter()
	if worked < time.Duration(times)*after {
		return w.memory.bytes > maxLogged
	}
	return w.log == nil || w.run.Size() <= max(w.memory.bytes, largeRun) ||
		worked >= staleFor*after && w.View() != w.rt.Tables.Current() || w.log.activations.Load()-w.memory.firstActivation > maxPassing
}
