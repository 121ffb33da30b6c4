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

// Before a run makes a call or returns a result, it writes everything that it has received so far (its tape) to the call log:
//
//	compute --> log the tape --> call --> compute --> log the tape --> store the answer or the run --> log an end marker --> ack the input
//
// After a crash, recovery.go restores the run by replaying the call log.

// logged is the state that a running workflow needs to write its call log, from which it is replayed after a crash.
type logged struct {
	log   *callLog // nil if the run is stored only at checkpoints
	chain calllog.Chain
	// committed is set after the first write to the call log. overtaken is set if another copy of the run wrote first and took over.
	committed, overtaken bool
	endAnnouncement      func() // set by announceCaller
}

// loggedTask is the call log state that a task keeps across reloads of its run.
type loggedTask struct {
	bytes           int       // bytes written to the call log since the last checkpoint
	recovering      bool      // the run may have executed before, so its call log must be replayed
	firstActivation int64     // callLog.activations when the task began
	losses          int       // how often another task has taken over the run from this task
	awaitedCaller   string    // the noteCaller that this task has waited for
	twinsUntil      time.Time // latest time at which a duplicate of the run may wake
}

// Kinds of extra entries in a run's call log, besides call results. The values are persisted and must not change.
const (
	noteLink   = iota + 1 // the key of a link
	noteLeft              // the activation ended by storing the run
	noteParked            // the activation ended by parking the run in its mailbox
	noteMoved             // a migration, encoded as a tapedMove
	noteStep              // a history step, encoded by Page.Tape
	noteSignal            // the run took a signal while it executed
	noteCaller            // the task that makes the next unrepeatable calls; see livecaller.go
)

// endedAttribute is set on the state that a run was loaded from, if the run ends without saving a newer one. If that state is dead-lettered
// and redriven, the run gets a new ID in the call log. Under its old ID it is marked as finished, and would be discarded as a duplicate.
const endedAttribute = "sidestepended"

func bookmarkOf(s calllog.Activation) string {
	return hex.EncodeToString(s.Run[:]) + "." + strconv.FormatUint(uint64(s.Number), 10)
}

// activationOf returns the ID under which the run logs its next calls. A resumed run normally finds the ID in its saved state (Bookmark).
// A run without a bookmark, or with endedAttribute, gets a fresh ID, derived from the given name of its input record.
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
	if replay := e.Get(letters.ReplayAttribute); replay != "" { // give an operator's replay its own ID, so that it does not count as a duplicate
		this.Run = calllog.KeyOf(string(this.Run[:]), replay)
	}
	// Write a hash of the input record into our log entries. If the record is redelivered, the next task sees that the entries came from an
	// earlier delivery, and takes over without waiting. A run woken from the journal (in.Lease) always writes 0 instead, because a
	// different record may wake it next time.
	if w.chain = (calllog.Chain{Log: w.log.Log, Activation: this, Retry: w.retryLog}); in.Lease == nil {
		holder := calllog.KeyOf(record)
		w.chain.Holder = binary.LittleEndian.Uint64(holder[:])
	}
}

// withoutLog disables the call log for this run. As with flow.DurableStart, a crash then repeats calls that had finished.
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

// retryLog implements calllog.Chain.Retry. Call log errors are retried without limit, until the task stops.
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
		return flow.ErrStopped
	}
	return nil
}

// commit writes the run's new call results to the call log. A zero Outcome means that the run may go on. Any other means that it must stop,
// for example because another task has taken it over.
func (w *activation) commit() engine.Outcome {
	tape := w.run.TakeTape()
	if len(tape) == 0 {
		return engine.Outcome{}
	}
	if w.Context().Err() != nil { // write nothing: cancellation may have interrupted the interpreter and left the tape unreliable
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
	if w.memory.bytes += len(tape); !w.committed {
		w.committed = true
		if o := w.checkHold(); o.Verdict != engine.Undecided {
			return o
		}
	}
	w.consumeSignals()
	return engine.Outcome{}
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

// commitLeave records in the call log that the run is about to be stored. Pass engine.MustDetour if the run will wait in the journal, as it
// does for an answer or event.
func (w *activation) commitLeave(v engine.Verdict) engine.Outcome {
	if v == engine.MustDetour {
		w.run.Note(noteParked, nil)
	} else {
		w.run.Note(noteLeft, nil)
	}
	return w.commit()
}

// markWhenSafe schedules a cleanup for when the outcome o has been stored. The cleanup marks this part of the run as finished in the call
// log, and deletes the files that the run no longer needs.
func (w *activation) markWhenSafe(o *engine.Outcome) {
	ends := o.Verdict == engine.Answered || o.Verdict == engine.Failed || o.Verdict == engine.Cancelled
	releaseFiles := w.releaseFiles(o)
	if w.log == nil && releaseFiles != nil {
		name := ""
		if w.rewound != nil { // the backend must not drop this dead letter as the duplicate of a letter that needs the files
			name = "rewound"
		}
		w.writer.Checkpoint(name, releaseFiles)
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
	// staleFor is how many checkpoint intervals a large run may go without a checkpoint if its configuration is outdated. A run picks up a
	// new configuration only at a checkpoint.
	staleFor = 30
	// maxPassing is how many newer runs may start before a long run is forced to checkpoint. The run's record can be acked only after a
	// checkpoint, and on Kafka an old unacked record eventually blocks the log.
	maxPassing = 2000
	// maxLogged forces an early checkpoint once a run has written this many bytes to the call log.
	maxLogged = 16 << 20
	// drainAfter is how many checkpoint intervals a parallel loop may go without a checkpoint that it needs. If the checkpoint would only
	// shorten a replay, the loop may go for drainLoggedAfter intervals.
	drainAfter, drainLoggedAfter = 10, 3600
)

// checkpointIsDue reports whether the run's state should be stored now. A small run is stored once it has worked for the given number of
// checkpoint intervals. A large run is costly to store, and the call log already protects it against a crash. So it normally waits until it
// has logged more bytes than its own size.
func (w *activation) checkpointIsDue(times int64) bool {
	worked, after := time.Since(w.Chain().Started), w.rt.Engine.CheckpointAfter()
	if worked < time.Duration(times)*after {
		return w.memory.bytes > maxLogged
	}
	return w.log == nil || w.run.Size() <= max(w.memory.bytes, largeRun) ||
		worked >= staleFor*after && w.View() != w.rt.Tables.Current() || w.log.activations.Load()-w.memory.firstActivation > maxPassing
}

// mustDrain reports whether parallel loops must start no new iterations, so that their calls finish and the run can be stored. Servers
// then stand idle until the longest call ends, so a run that has a call log seldom does this.
func (w *activation) mustDrain() bool {
	if len(w.unstored) > 0 || w.log == nil && len(w.notDue) > 0 {
		return true
	}
	return w.checkpointIsDue(drainAfter) && (w.log == nil || w.checkpointIsDue(drainLoggedAfter) || w.View() != w.rt.Tables.Current() ||
		w.log.activations.Load()-w.memory.firstActivation > maxPassing || len(w.rt.Runs.MigrationsOf(w.step, flow.RunOf(w.At().Event))) > 0)
}
