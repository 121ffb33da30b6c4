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

// Creator is a Store that can atomically create an object only if it does not exist, even across processes.
type Creator interface {
	// Create stores a small object, or returns ErrExists if the name is taken. Of several concurrent calls one succeeds; the
	// others may return before the winner's object is readable. Create returns errors.ErrUnsupported if the server or file system
	// has no conditional writes. After any other error the object may or may not exist.
	Create(ctx context.Context, name string, data []byte) error
}

// ErrExists is wrapped in the error that a Creator returns when the name is taken.
var ErrExists = errors.New("object exists")

// Create calls s.Create. If s is not a Creator or does not support conditional writes, it falls back to Put, which overwrites.
func Create(ctx context.Context, s Store, name string, data []byte) error {
	if c, ok := s.(Creator); ok {
		if err := c.Create(ctx, name, data); !errors.Is(err, errors.ErrUnsupported) {
			return err
		}
	}
	return s.Put(ctx, name, bytes.NewReader(data))
}

// OncePrefix starts the names of the notes (small objects) that detect duplicates. There may be millions, of a few hundred bytes each.
const OncePrefix = "once-"

// IsOnceNote reports whether an object is a note with OncePrefix. A Store may keep such notes apart from other objects.
func IsOnceNote(object string) bool {
	rest, isNote := strings.CutPrefix(object, notes)
	_, name, _ := strings.Cut(rest, "/")
	return isNote && strings.HasPrefix(name, OncePrefix)
}

// ListsOnceNotes reports whether a listing with the given prefix can include notes that match IsOnceNote.
func ListsOnceNotes(prefix string) bool {
	return strings.HasPrefix(notes, prefix) || strings.HasPrefix(prefix, notes)
}

const (
	// maxSuccessions limits FirstNote's attempts when it competes with other processes to replace an outdated value.
	maxSuccessions = 16
	// createTimeout is how long FirstNote waits for a note that another process is creating to become readable.
	createTimeout = 10 * time.Second
)

// FirstNote lets concurrent callers agree on one text for a name: the first writer wins. It returns the text that is already stored, if the
// callback says that it is still valid. Otherwise it stores the given text for ttl, and returns it. This works across processes only if the
// store supports Create.
//
// Stores have no compare-and-swap with which to replace an outdated text. So each caller tries to create a second object, named after the
// hash of the outdated one. Only one caller succeeds, and its text is then copied to the original name.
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
	storage, end := r.begin()
	defer end()
	for id, former := range storage.stores {
		if id == storage.current {
			continue
		}
		if held, err := r.readNote(ctx, former, object); err == nil && holds(held) {
			return held, nil
		} else if err != nil && !errors.Is(err, ErrNotFound) {
			return nil, err
		}
	}
	s, at := storage.stores[storage.current], object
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

// readOrCreate returns the content of an object. If the object does not exist, it is created with data.
func readOrCreate(ctx context.Context, s Store, object string, data []byte) (_ []byte, created bool, _ error) {
	backoff := sleep.Backoff{First: time.Millisecond, Max: 100 * time.Millisecond}
	for end := time.Now().Add(createTimeout); ; {
		there, err := readSigned(ctx, s, object) // read first, because some servers let Create overwrite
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

// nameLocks lets one goroutine at a time work on a name.
type nameLocks struct{ busy sync.Map } // maps each locked name to a channel that is closed on unlock

func (t *nameLocks) enter(ctx context.Context, name string) (done func(), _ error) {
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
