package claimcheck

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"time"
)

// Creator is a Store that can decide between processes which want the same name.
type Creator interface {
	// Create is Put for a few bytes, unless there is an object of that name: then it returns ErrExists. Of several calls
	// at once one succeeds. After any other error the object may be there or not.
	Create(ctx context.Context, name string, data []byte) error
}

// ErrExists is returned by a Creator, and wrapped.
var ErrExists = errors.New("object exists")

// Create calls the Create of s. If s is no Creator, it overwrites.
func Create(ctx context.Context, s Store, name string, data []byte) error {
	if c, ok := s.(Creator); ok {
		return c.Create(ctx, name, data)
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

// maxSuccessions bounds how often FirstNote looks again. Each time another process has been faster.
const maxSuccessions = 16

// FirstNote stores text for ttl, unless the name has a note that holds says still counts. It returns the text that has
// the name then. All processes get the same text, provided that the store is a Creator.
//
// A store can create an object atomically, but cannot replace one on a condition. So the successor of a note that no
// longer counts is created under a name made of that note, and is then copied over it.
func (r *Checkroom) FirstNote(ctx context.Context, namespace, name string, text []byte, ttl time.Duration, holds func([]byte) bool) ([]byte, error) {
	object, err := noteObject(namespace, name)
	if err != nil {
		return nil, err
	}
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
		signed, err := readSigned(ctx, s, at) // first, as some servers ignore the condition of a Create
		if errors.Is(err, ErrNotFound) {
			signed = r.signNote(object, text, ttl)
			if err = Create(ctx, s, at, signed); err == nil {
				r.usage.add(namespace, int64(len(signed)))
			} else if errors.Is(err, ErrExists) {
				continue
			}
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
