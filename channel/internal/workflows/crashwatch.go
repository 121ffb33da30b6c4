package workflows

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// This file detects an event whose processing crashes the process, to prevent a crash loop. A panic can be recovered, but running
// out of memory, a stack overflow, or a kill by the liveness probe cannot.
//
// Normally nothing is recorded. After a crash, any work that may have been running is a suspect. Whenever a suspect uses the CPU:
//
//	raise the crash count --> compute --> lower it again
//	'------------------ no other run computes ---------'
//
// If the process dies while the suspect computes, the count stays raised. A crash while it waits for a call is not counted. At MaxCrashes
// the work is rejected. Once the work gets past the computation that crashed, its count is reset, so that unrelated kills do not add up
// against a healthy run.
//
// Each count is a small object in the payload store, called a note.
//
// # Decisions
//
//   - Counts are in the payload store, because a log has no lookup by name, Kafka does not count deliveries, and an older release
//     would mistake the records of a new side log for dead letters.
//   - The backend's redelivery flag misses some suspects: JetStream may not have persisted a delivery before the crash. So work
//     that was due before this process started is also suspect, unless the previous process recorded a clean shutdown.
//   - A backlog may hold millions of such records. So only the first records of each log are suspects, and only the first
//     computations run exclusively. Later ones still write a note, and run exclusively if a crash leaves that note behind.
//   - These heuristics may miss the culprit. That costs one more crash, after which it is among the first records.
//   - While the store is down, work continues without notes. An outage must not stop workflows that do not need the store.

// crashNotes is durable storage shared by all processes. *claimcheck.Checkroom implements it.
type crashNotes interface {
	PutGlobalNote(ctx context.Context, name string, text []byte, ttl time.Duration) error
	// GlobalNote returns claimcheck.ErrNotFound if the note does not exist.
	GlobalNote(ctx context.Context, name string) ([]byte, error)
	DeleteGlobalNote(ctx context.Context, name string) error
}

// MaxCrashes is how many times a run may crash the process before it is dead-lettered.
const MaxCrashes = 3

const (
	// Names and format of the objects in the payload store. Other releases read them, so they must stay compatible.
	crashNotePrefix = "computing-"
	crashNoteFormat = "%d %d" // crashSuspect.deaths and crashSuspect.diedAt
	stoppedNote     = crashNotePrefix + "stopped"

	// crashNoteTimeout limits each store access. After a failure, the store is not used for crashStorePause.
	crashNoteTimeout = 3 * time.Second
	crashStorePause  = 30 * time.Second

	// After a crash, the culprit is usually among the first records that a log delivers. But finished records whose acks were lost may be
	// redelivered ahead of it. So we also suspect every record that arrives within suspectPeriod of the first.
	suspectPeriod = 5 * time.Second
	// To find the cause of a crash, a suspected run computes while all other runs wait. That is slow, so the process stops doing it after
	// maxAlone computations. The limit does not apply to a run that is known to have been computing during a crash.
	maxAlone = 64
	// suspectResetAfter is the quiet time after which a count of suspected work (suspectStreak) is reset to zero.
	suspectResetAfter = time.Minute
)

// crashWatch detects runs that crashed earlier processes. It is safe for concurrent use.
type crashWatch struct {
	notes  crashNotes
	cpu    *cpuQueue
	logger *slog.Logger
	began  time.Time

	checkStarted atomic.Bool   // checkLastShutdown has been started
	checked      chan struct{} // closed once checkLastShutdown has set orderly
	orderly      bool

	mu        sync.Mutex
	logs      map[string]*suspectStreak
	alone     suspectStreak
	downUntil time.Time
}

// suspectStreak counts the records or computations that are suspected after a crash, so that only the first ones get the costly checks. The
// count restarts after a gap longer than suspectResetAfter.
type suspectStreak struct {
	first, last time.Time
	n           int
}

func (s *suspectStreak) add(now time.Time) {
	if now.Sub(s.last) > suspectResetAfter {
		*s = suspectStreak{first: now}
	}
	s.last, s.n = now, s.n+1
}

// newCrashWatch returns a crashWatch that treats the current time as the start of the process.
func newCrashWatch(notes crashNotes, q *cpuQueue, logger *slog.Logger) *crashWatch {
	return &crashWatch{notes: notes, cpu: q, logger: logger, began: time.Now(), checked: make(chan struct{}), logs: make(map[string]*suspectStreak)}
}

// suspectOrigin says where a run's record came from. isSuspect uses it to judge whether that run may have crashed a process.
type suspectOrigin struct {
	// Log is the log that holds the work. Window is how many of its records a process handles concurrently.
	Log    string
	Window int
	// Due is when the work became ready to run.
	Due time.Time
	// Again is set if the backend reports a redelivery.
	Again bool
}

// isSuspect reports whether a process may have crashed while running the work. Call it once, before the work's first computation.
func (w *crashWatch) isSuspect(o suspectOrigin) bool {
	if w.lastDeath(o.Due).IsZero() && (o.Due.Before(w.began) || !o.Again) {
		return false
	}
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	s := w.logs[o.Log]
	if s == nil {
		maps.DeleteFunc(w.logs, func(_ string, s *suspectStreak) bool { return now.Sub(s.last) > suspectResetAfter })
		s = new(suspectStreak)
		w.logs[o.Log] = s
	}
	s.add(now)
	return s.n <= o.Window || now.Sub(s.first) < suspectPeriod
}

// lastDeath returns the start time of this process if the previous process may have crashed after t. It returns the zero time if
// this process was already running at t, or if the previous one shut down cleanly.
func (w *crashWatch) lastDeath(t time.Time) time.Time {
	if !w.checkStarted.Load() && !w.checkStarted.Swap(true) {
		go w.checkLastShutdown()
	}
	if t.Before(w.began) {
		if <-w.checked; !w.orderly {
			return w.began
		}
	}
	return time.Time{}
}

// checkLastShutdown looks for the note that the previous process leaves when it stops cleanly. The note is then deleted, so that
// it cannot make a later crash look like a clean stop.
func (w *crashWatch) checkLastShutdown() {
	defer close(w.checked)
	ctx, cancel := context.WithTimeout(context.Background(), crashNoteTimeout)
	defer cancel()
	_, err := w.notes.GlobalNote(ctx, stoppedNote)
	w.orderly = err == nil && w.notes.DeleteGlobalNote(ctx, stoppedNote) == nil
}

// stop records a clean shutdown. Call it after all computations have ended.
func (w *crashWatch) stop() {
	if !w.checkStarted.Load() {
		return // write nothing: no workflow ran here, so the previous process's record still applies
	}
	if <-w.checked; !w.storeIsDown() {
		_ = w.write(stoppedNote, []byte("in order")) // if this fails, the next process merely assumes a crash
	}
}

// loadSuspect loads how often the named work has crashed a process, and fails with flow.ErrEndsProcess at MaxCrashes. It returns (nil, nil)
// while the payload store is down.
//
// The name becomes part of an object name in that store, and must be the same in all processes. ctx must outlast the work.
func (w *crashWatch) loadSuspect(ctx context.Context, owner cpuOwner, name string) (*crashSuspect, error) {
	if w.storeIsDown() {
		return nil, nil
	}
	s := &crashSuspect{watch: w, life: ctx, owner: owner, name: crashNotePrefix + name, busy: make(chan struct{}, 1)}
	reading, cancel := context.WithTimeout(ctx, crashNoteTimeout)
	defer cancel()
	switch text, err := w.notes.GlobalNote(reading, s.name); {
	case errors.Is(err, claimcheck.ErrNotFound):
	case err != nil:
		if ctx.Err() == nil {
			w.failed(err)
		}
		return nil, nil
	default:
		_, _ = fmt.Sscanf(string(text), crashNoteFormat, &s.deaths, &s.diedAt) // an unparsable note counts as no crashes
	}
	if s.deaths >= MaxCrashes {
		return nil, fmt.Errorf("%w %d times while it computed nothing but this run, perhaps for lack of memory: "+
			"correct the workflow or raise the memory limit, and redrive it", flow.ErrEndsProcess, s.deaths)
	}
	return s, nil
}

// write stores text under name, or deletes name if text is nil. It takes no context, because it must work even during shutdown.
func (w *crashWatch) write(name string, text []byte) error {
	ctx, cancel := context.WithTimeout(context.Background(), crashNoteTimeout)
	defer cancel()
	if text == nil {
		return w.notes.DeleteGlobalNote(ctx, name)
	}
	return w.notes.PutGlobalNote(ctx, name, text, claimcheck.NoteTTL)
}

func (w *crashWatch) mayBeAlone() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.alone.add(time.Now())
	return w.alone.n <= maxAlone
}

func (w *crashWatch) storeIsDown() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return time.Now().Before(w.downUntil)
}

func (w *crashWatch) failed(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if now := time.Now(); !now.Before(w.downUntil) {
		w.downUntil = now.Add(crashStorePause)
		w.logger.Warn("cannot note in the payload store which runs compute: until it is back, a run that ends the process is not found", "error", err)
	}
}

// crashSuspect tracks work that may have crashed an earlier process. It is safe for concurrent use.
type crashSuspect struct {
	watch *crashWatch
	life  context.Context
	owner cpuOwner
	name  string

	busy     chan struct{} // lock held during compute; guards the fields below
	computed int           // number of computations in this process
	replays  bool          // the run is replaying its call log, so its computations are not counted
	deaths   int           // number of crashes while this work ran exclusively
	diedAt   int           // sequence number of the furthest computation that crashed; reset to 0 once the work gets past it
}

// deathCount returns the number of crashes attributed to this work.
func (s *crashSuspect) deathCount() int {
	s.busy <- struct{}{}
	defer func() { <-s.busy }()
	return s.deaths
}

// setReplaying turns off the counting of computations while the run replays its call log. A run that crashed in its 5th computation is
// cleared once it survives that many. A replay can get longer with each crash, and could reach 5 without getting to the work that crashed.
func (s *crashSuspect) setReplaying(is bool) {
	s.busy <- struct{}{}
	defer func() { <-s.busy }()
	s.replays = is
}

// compute waits for the CPU and runs f. A crashing process cannot record its own crash, so compute raises the stored crash count before f,
// and lowers it again if f returns.
func (s *crashSuspect) compute(f func()) { s.computeLong(func(leaveCPU) { f() }) }

// computeLong is like compute, but f may pause to let other runs use the CPU. A crash during such a pause is not blamed on this run.
func (s *crashSuspect) computeLong(f func(leaveCPU)) {
	s.busy <- struct{}{}
	defer func() { <-s.busy }()
	w, left := s.watch, false
	defer func() { // keep trying to undo the crash record; otherwise a later, unrelated crash would be blamed on this run
		for backoff := (sleep.Backoff{First: 100 * time.Millisecond, Max: crashStorePause}); left && backoff.Wait(s.life); {
			left = s.revertNote() != nil
		}
	}()
	tried, written, number := false, false, s.computed+1
	if !s.replays {
		s.computed = number
	}
	note := func(deaths int) {
		if w.storeIsDown() {
			return
		}
		err := w.write(s.name, fmt.Appendf(nil, crashNoteFormat, deaths, max(s.diedAt, number)))
		if tried, written = true, written || err == nil; err != nil {
			w.failed(err)
		}
	}
	end := func() { left = tried && s.revertNote() != nil && written } // revert even a failed write, which may have been stored
	if w.storeIsDown() || s.diedAt == 0 && !w.mayBeAlone() {
		defer end()
		note(s.deaths)
		w.cpu.doLong(s.owner, f)
		return
	}
	w.cpu.doAlone(s.owner, func(leave leaveCPU) {
		defer end()
		note(s.deaths + 1)
		f(func(meanwhile func()) {
			note(s.deaths)
			leave(meanwhile)
			note(s.deaths + 1)
		})
	})
}

// revertNote lowers the stored crash count again after a computation that did not crash. If the work has now got past the computation that
// crashed earlier, it deletes the count altogether.
func (s *crashSuspect) revertNote() (err error) {
	var text []byte
	if s.computed < s.diedAt {
		text = fmt.Appendf(nil, crashNoteFormat, s.deaths, s.diedAt)
	} else {
		s.deaths, s.diedAt = 0, 0
	}
	if err = s.watch.write(s.name, text); err != nil {
		s.watch.failed(err)
	}
	return err
}
