package deaths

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
	"github.com/sidestep-dev/sidestep/channel/internal/turns"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// Notes are shared by all processes, and outlast them. A *claimcheck.Checkroom has these methods.
type Notes interface {
	PutGlobalNote(ctx context.Context, name string, text []byte, ttl time.Duration) error
	// GlobalNote returns claimcheck.ErrNotFound if there is none.
	GlobalNote(ctx context.Context, name string) ([]byte, error)
	DeleteGlobalNote(ctx context.Context, name string) error
}

// Most deaths during its computing make work a dead letter.
const Most = 3

const (
	// The names of notes, and their text, are a stored format.
	notePrefix  = "computing-"
	noteFormat  = "%d %d" // deaths, and the number of the furthest computing that had one
	stoppedNote = notePrefix + "stopped"

	// storeTimeout limits one access to the store, and storeAway is how long it is left alone after a failure.
	storeTimeout = 3 * time.Second
	storeAway    = 30 * time.Second

	// A log's suspects are as many records as its window has, and all that come within afterStart: the
	// acknowledgements of a process's last moments may be lost, too.
	afterStart = 5 * time.Second
	// mostAlone computings of suspects without a note are alone.
	mostAlone = 64
	// quiet is the time without suspects after which both are counted anew.
	quiet = time.Minute
)

// Watch is one process's part. Make it with New. Its methods may be called from any goroutine.
type Watch struct {
	notes  Notes
	turns  *turns.Queue
	logger *slog.Logger
	began  time.Time

	asked   atomic.Bool   // whether the last process has stopped in order
	told    chan struct{} // closed when orderly is set
	orderly bool

	mu        sync.Mutex
	logs      map[string]*streak
	alone     streak
	awayUntil time.Time
}

// streak counts what comes without a quiet time in between.
type streak struct {
	first, last time.Time
	n           int
}

func (s *streak) add(now time.Time) {
	if now.Sub(s.last) > quiet {
		*s = streak{first: now}
	}
	s.last, s.n = now, s.n+1
}

// New makes the Watch of a process that begins now.
func New(notes Notes, q *turns.Queue, logger *slog.Logger) *Watch {
	return &Watch{notes: notes, turns: q, logger: logger, began: time.Now(), told: make(chan struct{}), logs: make(map[string]*streak)}
}

// Origin says where work comes from.
type Origin struct {
	// Log has it, of which a process works on Window records at once.
	Log    string
	Window int
	// Due is since when it could be worked on.
	Due time.Time
	// Again: the backend says that some process has had it before.
	Again bool
}

// Suspects reports whether a process may have died with the work. It is asked once, before the work first computes.
func (w *Watch) Suspects(o Origin) bool {
	if w.LastDeathAfter(o.Due).IsZero() && (o.Due.Before(w.began) || !o.Again) {
		return false
	}
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	s := w.logs[o.Log]
	if s == nil {
		maps.DeleteFunc(w.logs, func(_ string, s *streak) bool { return now.Sub(s.last) > quiet })
		s = new(streak)
		w.logs[o.Log] = s
	}
	s.add(now)
	return s.n <= o.Window || now.Sub(s.first) < afterStart
}

// LastDeathAfter returns the latest time at which the process before this one may have died. It is zero if that is before t, or
// if the process has stopped in order.
func (w *Watch) LastDeathAfter(t time.Time) time.Time {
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
func (w *Watch) askHowTheLastEnded() {
	defer close(w.told)
	ctx, cancel := context.WithTimeout(context.Background(), storeTimeout)
	defer cancel()
	_, err := w.notes.GlobalNote(ctx, stoppedNote)
	w.orderly = err == nil && w.notes.DeleteGlobalNote(ctx, stoppedNote) == nil
}

// Stop notes that the process has stopped in order. Nothing computes any more.
func (w *Watch) Stop() {
	if !w.asked.Load() {
		return // the former note, or its absence, is still true
	}
	if <-w.told; !w.isAway() {
		_ = w.write(stoppedNote, []byte("in order")) // without it the next process only takes more care
	}
}

// Suspect reads the note of some work that Suspects has named. name is the same in each process, and fit for a note; ctx ends
// with the work. The Suspect is nil while the store is away. The error wraps flow.ErrEndsProcess.
func (w *Watch) Suspect(ctx context.Context, owner turns.Owner, name string) (*Suspect, error) {
	if w.isAway() {
		return nil, nil
	}
	s := &Suspect{watch: w, life: ctx, owner: owner, name: notePrefix + name, busy: make(chan struct{}, 1)}
	reading, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	switch text, err := w.notes.GlobalNote(reading, s.name); {
	case errors.Is(err, claimcheck.ErrNotFound):
	case err != nil:
		if ctx.Err() == nil {
			w.failed(err)
		}
		return nil, nil
	default:
		_, _ = fmt.Sscanf(string(text), noteFormat, &s.deaths, &s.diedAt) // a text that we cannot read counts no death
	}
	if s.deaths >= Most {
		return nil, fmt.Errorf("%w %d times while it computed nothing but this run, perhaps for lack of memory: "+
			"correct the workflow or raise the memory limit, and redrive it", flow.ErrEndsProcess, s.deaths)
	}
	return s, nil
}

// write replaces a note, or with nil deletes it. It has no context, as a note must also be taken back during a stop.
func (w *Watch) write(name string, text []byte) error {
	ctx, cancel := context.WithTimeout(context.Background(), storeTimeout)
	defer cancel()
	if text == nil {
		return w.notes.DeleteGlobalNote(ctx, name)
	}
	return w.notes.PutGlobalNote(ctx, name, text, claimcheck.NoteTTL)
}

func (w *Watch) mayBeAlone() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.alone.add(time.Now())
	return w.alone.n <= mostAlone
}

func (w *Watch) isAway() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return time.Now().Before(w.awayUntil)
}

func (w *Watch) failed(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if now := time.Now(); !now.Before(w.awayUntil) {
		w.awayUntil = now.Add(storeAway)
		w.logger.Warn("cannot note in the payload store which runs compute: until it is back, a run that ends the process is not found", "error", err)
	}
}
