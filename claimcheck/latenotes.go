package claimcheck

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

const (
	// A note that the store refused is retried every lateNotePause until lateNoteHorizon has passed.
	lateNotePause   = time.Second
	lateNoteHorizon = time.Minute
	lateNoteTimeout = 5 * time.Second
	maxLateNotes    = 16384
)

// lateNotes holds the notes that PutNoteSoon has not been able to store yet. A retry timer runs while any are pending.
type lateNotes struct {
	mu      sync.Mutex
	notes   map[noteName]*lateNote
	usage   budget.Usage // number of pending notes per namespace
	running bool
}

type noteName struct{ namespace, name string }

type lateNote struct {
	text  []byte
	ttl   time.Duration
	until time.Time
}

// PutNoteSoon is like PutNote, for a caller that has a short text and no time to retry. If the store is full or unavailable, it returns the
// error, but keeps retrying in the background for a minute. Meanwhile r.Note returns the text from memory.
func (r *Checkroom) PutNoteSoon(ctx context.Context, namespace, name string, text []byte) error {
	return r.PutLastingNote(ctx, namespace, name, text, NoteTTL)
}

// PutLastingNote is like PutNoteSoon, but the note expires after ttl. Older releases ignore that, and delete the note after NoteTTL.
func (r *Checkroom) PutLastingNote(ctx context.Context, namespace, name string, text []byte, ttl time.Duration) error {
	err := r.putNote(ctx, namespace, name, text, ttl)
	l, key := &r.late, noteName{namespace, name}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.remove(key) // drop any pending older text for this name
	if err == nil || errors.Is(err, ErrName) || !l.usage.Take(namespace, 1, maxLateNotes) {
		return err
	}
	if !l.running {
		l.notes, l.running = make(map[noteName]*lateNote), true
		time.AfterFunc(lateNotePause, r.putLateNotes)
	}
	l.notes[key] = &lateNote{text: text, ttl: ttl, until: time.Now().Add(lateNoteHorizon)}
	return err
}

// putLateNotes retries the pending notes. It stops at the first failure, and schedules another attempt.
func (r *Checkroom) putLateNotes() {
	for key, note := r.late.next(); note != nil; key, note = r.late.next() {
		ctx, cancel := context.WithTimeout(context.Background(), lateNoteTimeout)
		err := r.putNote(ctx, key.namespace, key.name, note.text, note.ttl)
		if cancel(); err != nil {
			time.AfterFunc(lateNotePause, r.putLateNotes)
			return
		}
		r.late.stored(key, note)
	}
}

// next returns a note that still has to be stored, and drops those whose retry period is over. If it returns nil, the retry timer must
// stop.
func (l *lateNotes) next() (noteName, *lateNote) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for key, note := range l.notes {
		if time.Now().Before(note.until) {
			return key, note
		}
		l.remove(key)
	}
	l.notes, l.running = nil, false
	return noteName{}, nil
}

func (l *lateNotes) stored(key noteName, note *lateNote) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.notes[key] == note {
		l.remove(key)
	}
}

func (l *lateNotes) cancel(key noteName) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.remove(key)
}

func (l *lateNotes) find(key noteName) (text []byte, found bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if note := l.notes[key]; note != nil {
		return note.text, true
	}
	return nil, false
}

// remove drops a pending note. The caller must hold l.mu.
func (l *lateNotes) remove(key noteName) {
	if l.notes[key] != nil {
		delete(l.notes, key)
		l.usage.Add(key.namespace, -1)
	}
}
