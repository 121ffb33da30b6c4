package claimcheck

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Creator is a Store that can decide between processes which want the same name.
type Creator interface {
	// Create is Put for a few bytes, unless there is an object of that name: then it returns ErrExists. Of several calls
	// at once one succeeds; the others may return before its object can be read. errors.ErrUnsupported: the store's server
	// or file system has no such condition. After any other error the object may be there or not.
	Create(ctx context.Context, name string, data []byte) error
}

// ErrExists is returned by a Creator, and wrapped.
var ErrExists = errors.New("object exists")

// Create calls the Create of s. If s is no Creator, or does not support that, it overwrites.
func Create(ctx context.Context, s Store, name string, data []byte) error {
	if c, ok := s.(Creator); ok {
		if err := c.Create(ctx, name, data); !errors.Is(err, errors.ErrUnsupported) {
			return err
		}
	}
	return s.Put(ctx, name, bytes.NewReader(data))
}

// OncePrefix begins the names of notes that are a few hundred bytes each, and of which there may be millions.
const OncePrefix = "once-"

// IsOnceNote reports whether an object is a note with OncePrefix. A Store may keep such notes apart from other objects.
func IsOnceNote(object string) bool {
	rest, isNote := strings.CutPrefix(object, notes)
	_, name, _ := strings.Cut(rest, "/")
	return isNote && strings.HasPrefix(name, OncePrefix)
}

// ListsOnceNotes reports whether a list with a prefix may have such notes.
func ListsOnceNotes(prefix string) bool {
	return strings.HasPrefix(notes, prefix) || strings.HasPrefix(prefix, notes)
}

const (
	// maxSuccessions bounds how many notes FirstNote follows. Each time another process has been faster.
	maxSuccessions = 16
	// takingTime is how long FirstNote waits for the note of a name that another process is taking.
	takingTime = 10 * time.Second
)

// FirstNote stores text for ttl, unless the name has a note that holds says still counts. It returns the text that has
// the name then. All calls in one process get the same text, and so do all processes if the store honours a Create.
//
// A store can create an object atomically, but cannot replace one on a condition. So the successor of a note that no
// longer counts is created under a name made of that note, and is then copied over it.
func (r *Checkroom) FirstNote(ctx context.Context, namespace, name string, text []byte, ttl time.Duration, holds func([]byte) bool) ([]byte, error) {
	object, err := noteObject(namespace, name)
	if err != nil {
		return nil, err
	}
	done, err := r.naming.enter(ctx, object)
	if err != nil {
		return nil, err
	}
	defer done()
	rooms, end := r.begin()
	defer end()
	for id, former := range rooms.stores {
		if id == rooms.current {
			continue
		}
		if held, err := r.readNote(ctx, former, object); err == nil && holds(held) {
			return held, nil
		} else if err != nil && !errors.Is(err, ErrNotFound) {
			return nil, err
		}
	}
	s, at := rooms.stores[rooms.current], object
	for range maxSuccessions {
		signed, created, err := readOrCreate(ctx, s, at, r.signNote(object, text, ttl))
		if created {
			r.usage.add(namespace, int64(len(signed)))
		}
		if err != nil {
			r.notify.Failed(OpStore, err)
			return nil, fmt.Errorf("store note: %w", err)
		}
		held, err := r.verifyNote(object, signed)
		if err != nil || !bytes.Equal(held, text) && !holds(held) {
			at = fmt.Sprintf("%s-%.8x", object, sha256.Sum256(signed))
			continue
		}
		if at != object {
			err = s.Put(ctx, object, bytes.NewReader(signed))
		}
		return held, err
	}
	return nil, fmt.Errorf("store note %s: %w: it changes all the time", object, ErrUnavailable)
}

// readOrCreate returns the bytes of an object, which are data if there was none.
func readOrCreate(ctx context.Context, s Store, object string, data []byte) (_ []byte, created bool, _ error) {
	backoff := sleep.Backoff{First: time.Millisecond, Max: 100 * time.Millisecond}
	for end := time.Now().Add(takingTime); ; {
		there, err := readSigned(ctx, s, object) // first, as some servers ignore the condition of a Create
		if !errors.Is(err, ErrNotFound) {
			return there, false, err
		}
		if err = Create(ctx, s, object, data); !errors.Is(err, ErrExists) {
			return data, err == nil, err
		}
		if time.Now().After(end) || !backoff.Wait(ctx) {
			return nil, false, fmt.Errorf("%w: another request is still taking the name %s", ErrUnavailable, object)
		}
	}
}

// turns lets one goroutine at a time work on a name.
type turns struct{ busy sync.Map } // has a channel for a name, which is closed when the turn is over

func (t *turns) enter(ctx context.Context, name string) (done func(), _ error) {
	over := make(chan struct{})
	for {
		other, busy := t.busy.LoadOrStore(name, over)
		if !busy {
			return func() {
				t.busy.Delete(name)
				close(over)
			}, nil
		}
		wait, _ := other.(chan struct{})
		select {
		case <-wait:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}
