package claimcheck

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

const (
	// A note that the store has refused is tried every lateNotePause, for lateNoteHorizon.
	lateNotePause   = time.Second
	lateNoteHorizon = time.Minute
	lateNoteTimeout = 5 * time.Second
	maxLateNotes    = 16384
)

// lateNotes are the notes of PutNoteSoon that are not stored yet. A timer runs while there are any.
type lateNotes struct {
	mu      sync.Mutex
	notes   map[noteName]*lateNote
	usage   budget.Usage // of notes
	running bool
}

type noteName struct{ namespace, name string }

type lateNote struct {
	text  []byte
	ttl   time.Duration
	until time.Time
}

// PutNoteSoon is PutNote for a text of a few bytes whose writer cannot wait. If the store is full or away, it returns
// the error and tries on for a minute in the background. Meanwhile Note finds the text in this process.
func (r *Checkroom) PutNoteSoon(ctx context.Context, namespace, name string, text []byte) error {
	return r.PutLastingNote(ctx, namespace, name, text, NoteTTL)
}

// PutLastingNote is PutNoteSoon for a note that lasts for ttl. The sweepers of older releases delete it after NoteTTL.
func (r *Checkroom) PutLastingNote(ctx context.Context, namespace, name string, text []byte, ttl time.Duration) error {
	err := r.putNote(ctx, namespace, name, text, ttl)
	l, key := &r.late, noteName{namespace, name}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.remove(key) // an older text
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

// putLateNotes stores late notes until none is left, or one fails.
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

// next returns any note whose time is not up. With nil the timer has ended.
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

// remove is called with l.mu held.
func (l *lateNotes) remove(key noteName) {
	if l.notes[key] != nil {
		delete(l.notes, key)
		l.usage.Add(key.namespace, -1)
	}
}
