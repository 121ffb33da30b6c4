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

// This file finds the event whose computing ends the process, so that it does not end each next one too. A panic
// can be contained; a lack of memory, an overflow of the stack, or a kill by the liveness probe cannot.
//
// Nothing is written for ordinary work. Work that a dead process may have had is a suspect. Each time that it computes:
//
//	write "one more death" --> compute --> take that back
//	'------------------ no other run computes ---------'
//
// So a note is left only by a death during its own computing, and never by one during a call. Work whose note says MaxCrashes
// is refused. Once it gets past the computing at which the process died, its count is forgotten: several kills that
// happen to hit a healthy run do not add up.
//
// # Decisions
//
//   - Notes are in the payload store. A log cannot be asked by name, Kafka counts no deliveries, and an older release would
//     take the records of a new side log for dead letters.
//   - The backend's word is not enough to find suspects: JetStream may not have written down a delivery when the process
//     dies. So work that was due before this process began is suspect as well, unless the last process left a note that
//     it stopped in order.
//   - A backlog may have millions of such records, so only the first of each log are suspects, and only the first
//     computings are alone. The others are noted, too, and are alone after a death that has left their note.
//   - Each of these guesses may miss the guilty event. That costs one more death, after which it is among the first.
//   - While the store is away, work goes on without notes. An outage must not stop the workflows that do not need the store.

// crashNotes are shared by all processes, and outlast them. A *claimcheck.Checkroom has these methods.
type crashNotes interface {
	PutGlobalNote(ctx context.Context, name string, text []byte, ttl time.Duration) error
	// GlobalNote returns claimcheck.ErrNotFound if there is none.
	GlobalNote(ctx context.Context, name string) ([]byte, error)
	DeleteGlobalNote(ctx context.Context, name string) error
}

// MaxCrashes deaths during its computing make work a dead letter.
const MaxCrashes = 3

const (
	// The names of notes, and their text, are a stored format.
	crashNotePrefix = "computing-"
	crashNoteFormat = "%d %d" // deaths, and the number of the furthest computing that had one
	stoppedNote     = crashNotePrefix + "stopped"

	// crashNoteTimeout limits one access to the store, and crashStorePause is how long it is left alone after a failure.
	crashNoteTimeout = 3 * time.Second
	crashStorePause  = 30 * time.Second

	// A log's suspects are as many records as its window has, and all that come within suspectPeriod: the
	// acknowledgements of a process's last moments may be lost, too.
	suspectPeriod = 5 * time.Second
	// maxAlone computings of suspects without a note are alone.
	maxAlone = 64
	// suspectResetAfter is the time without suspects after which both are counted anew.
	suspectResetAfter = time.Minute
)

// crashWatch is one process's part. Its methods may be called from any goroutine.
type crashWatch struct {
	notes  crashNotes
	cpu    *cpuQueue
	logger *slog.Logger
	began  time.Time

	asked   atomic.Bool   // whether the last process has stopped in order
	told    chan struct{} // closed when orderly is set
	orderly bool

	mu        sync.Mutex
	logs      map[string]*suspectStreak
	alone     suspectStreak
	awayUntil time.Time
}

// suspectStreak counts what comes without a quiet time in between.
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

// newCrashWatch makes the crashWatch of a process that begins now.
func newCrashWatch(notes crashNotes, q *cpuQueue, logger *slog.Logger) *crashWatch {
	return &crashWatch{notes: notes, cpu: q, logger: logger, began: time.Now(), told: make(chan struct{}), logs: make(map[string]*suspectStreak)}
}

// suspectOrigin says where work comes from.
type suspectOrigin struct {
	// Log has it, of which a process works on Window records at once.
	Log    string
	Window int
	// Due is since when it could be worked on.
	Due time.Time
	// Again: the backend says that some process has had it before.
	Again bool
}

// isSuspect reports whether a process may have died with the work. It is asked once, before the work first computes.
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

// lastDeath returns the latest time at which the process before this one may have died. It is zero if that is before t, or
// if the process has stopped in order.
func (w *crashWatch) lastDeath(t time.Time) time.Time {
	if !w.asked.Load() && !w.asked.Swap(true) {
		go w.askHowTheLastEnded()
	}
	if t.Before(w.began) {
		if <-w.told; !w.orderly {
			return w.began
		}
	}
	return time.Time{}
}

// askHowTheLastEnded uses up the note of an orderly stop, so that it says nothing about the end of this process.
func (w *crashWatch) askHowTheLastEnded() {
	defer close(w.told)
	ctx, cancel := context.WithTimeout(context.Background(), crashNoteTimeout)
	defer cancel()
	_, err := w.notes.GlobalNote(ctx, stoppedNote)
	w.orderly = err == nil && w.notes.DeleteGlobalNote(ctx, stoppedNote) == nil
}

// stop notes that the process has stopped in order. Nothing computes any more.
func (w *crashWatch) stop() {
	if !w.asked.Load() {
		return // the former note, or its absence, is still true
	}
	if <-w.told; !w.isAway() {
		_ = w.write(stoppedNote, []byte("in order")) // without it the next process only takes more care
	}
}

// loadSuspect reads the note of some work that isSuspect has named. name is the same in each process, and fit for a note; ctx ends
// with the work. The suspect is nil while the store is away. The error wraps flow.ErrEndsProcess.
func (w *crashWatch) loadSuspect(ctx context.Context, owner cpuOwner, name string) (*crashSuspect, error) {
	if w.isAway() {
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
		_, _ = fmt.Sscanf(string(text), crashNoteFormat, &s.deaths, &s.diedAt) // a text that we cannot read counts no death
	}
	if s.deaths >= MaxCrashes {
		return nil, fmt.Errorf("%w %d times while it computed nothing but this run, perhaps for lack of memory: "+
			"correct the workflow or raise the memory limit, and redrive it", flow.ErrEndsProcess, s.deaths)
	}
	return s, nil
}

// write replaces a note, or with nil deletes it. It has no context, as a note must also be taken back during a stop.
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

func (w *crashWatch) isAway() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return time.Now().Before(w.awayUntil)
}

func (w *crashWatch) failed(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if now := time.Now(); !now.Before(w.awayUntil) {
		w.awayUntil = now.Add(crashStorePause)
		w.logger.Warn("cannot note in the payload store which runs compute: until it is back, a run that ends the process is not found", "error", err)
	}
}

// crashSuspect is work that a process may have died with. Its methods may be called from any goroutine.
type crashSuspect struct {
	watch *crashWatch
	life  context.Context
	owner cpuOwner
	name  string

	busy     chan struct{} // has an element during compute; guards the fields below
	computed int           // times, in this process
	replays  bool          // see setReplaying
	deaths   int           // while it was alone
	diedAt   int           // the furthest computing that has left a note; 0: none has, or it is passed
}

// deathCount returns how many count so far.
func (s *crashSuspect) deathCount() int {
	s.busy <- struct{}{}
	defer func() { <-s.busy }()
	return s.deaths
}

// setReplaying says whether the next computings only bring the work back to where it was. They get it past nothing: after each death there
// are more of them.
func (s *crashSuspect) setReplaying(is bool) {
	s.busy <- struct{}{}
	defer func() { <-s.busy }()
	s.replays = is
}

// compute runs f in a turn, with a note that only a death leaves behind.
func (s *crashSuspect) compute(f func()) { s.computeLong(func(leaveCPU) { f() }) }

// computeLong is compute for work that leaves its turn now and then. A death does not count meanwhile, as others compute.
func (s *crashSuspect) computeLong(f func(leaveCPU)) {
	s.busy <- struct{}{}
	defer func() { <-s.busy }()
	w, left := s.watch, false
	defer func() { // a call must not begin while a death would count
		for backoff := (sleep.Backoff{First: 100 * time.Millisecond, Max: crashStorePause}); left && backoff.Wait(s.life); {
			left = s.takeBack() != nil
		}
	}()
	tried, written, number := false, false, s.computed+1
	if !s.replays {
		s.computed = number
	}
	note := func(deaths int) {
		if w.isAway() {
			return
		}
		err := w.write(s.name, fmt.Appendf(nil, crashNoteFormat, deaths, max(s.diedAt, number)))
		if tried, written = true, written || err == nil; err != nil {
			w.failed(err)
		}
	}
	end := func() { left = tried && s.takeBack() != nil && written } // also after an error, as the note may be there
	if w.isAway() || s.diedAt == 0 && !w.mayBeAlone() {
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

// takeBack keeps the earlier deaths until the work has got past them.
func (s *crashSuspect) takeBack() (err error) {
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
