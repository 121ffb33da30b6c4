package ring

import (
	"bytes"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// These are the entries of a ring's Secret. Current and Next hold key pairs, and Former holds only a public key.
const (
	Current = "current"
	Next    = "next"
	Former  = "former"
)

// Changed is the annotation that records when the Secret's keys last changed.
const Changed = "sidestep.dev/changed"

// Ring describes the keys in a Secret, and their lifetimes. All keys are PEM.
type Ring struct {
	// Make generates a new key.
	Make func(now time.Time) ([]byte, error)
	// Public returns the public part of a key.
	Public func(key []byte) ([]byte, error)
	// Usable returns an error if a key is invalid or has expired.
	Usable func(key []byte, now time.Time) error
	// Age is how long a key is used for signing before it is rotated. Overlap is the pause between the stages of a rotation. It must be
	// long enough for all processes to reload the Secret, and for the old key's signatures to go out of use.
	Age, Overlap time.Duration
}

// Turn performs the next rotation step if one is due, and reports whether it changed s. s may be empty. On error, s is unchanged.
func (r *Ring) Turn(s *corev1.Secret, now time.Time) (changed bool, err error) {
	current := s.Data[Current]
	if len(current) == 0 || r.Usable(current, now) != nil {
		return true, r.begin(s, now)
	}
	next, former := s.Data[Next], s.Data[Former]
	since, err := time.Parse(time.RFC3339, s.Annotations[Changed])
	switch {
	case err != nil && (len(next) > 0 || len(former) > 0):
		stamp(s, now) // the timestamp was lost mid-rotation, so restart the overlap
		return true, nil
	case err != nil: // the timestamp is missing and no rotation is in progress, so start one below
	case len(next) == 0 && len(former) == 0 && now.Sub(since) < r.Age:
		return false, nil
	case (len(next) > 0 || len(former) > 0) && now.Sub(since) < r.Overlap:
		return false, nil
	}
	switch {
	case len(next) > 0 && r.Usable(next, now) == nil:
		public, err := r.Public(current)
		if err != nil {
			return false, fmt.Errorf("public half of the former key: %w", err)
		}
		s.Data[Current], s.Data[Former] = next, public
		delete(s.Data, Next)
	case len(former) > 0:
		delete(s.Data, Former)
	default:
		made, err := r.Make(now)
		if err != nil {
			return false, fmt.Errorf("make the next key: %w", err)
		}
		s.Data[Next] = made
	}
	stamp(s, now)
	return true, nil
}

// begin installs a key when the Secret has no usable current one. Unlike a normal rotation, it does not wait for verifiers to learn the
// key first.
func (r *Ring) begin(s *corev1.Secret, now time.Time) error {
	key := s.Data[Next]
	if len(key) == 0 || r.Usable(key, now) != nil {
		var err error
		if key, err = r.Make(now); err != nil {
			return fmt.Errorf("make a key: %w", err)
		}
	}
	if s.Data == nil {
		s.Data = make(map[string][]byte)
	}
	delete(s.Data, Next)
	delete(s.Data, Former)
	s.Data[Current] = key // set only this entry, because the Secret may hold unrelated ones
	stamp(s, now)
	return nil
}

func stamp(s *corev1.Secret, now time.Time) {
	if s.Annotations == nil {
		s.Annotations = make(map[string]string)
	}
	s.Annotations[Changed] = now.UTC().Format(time.RFC3339)
}

// Trusted returns the public halves of all trusted keys, the current key first.
func (r *Ring) Trusted(s *corev1.Secret) ([]byte, error) {
	var all [][]byte
	for _, name := range []string{Current, Next} {
		key := s.Data[name]
		if len(key) == 0 {
			continue
		}
		public, err := r.Public(key)
		if err != nil {
			return nil, fmt.Errorf("public half of the %s key: %w", name, err)
		}
		all = append(all, public)
	}
	return bytes.Join(append(all, s.Data[Former]), nil), nil
}
