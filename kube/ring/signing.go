package ring

import (
	"crypto/rand"
	"encoding/base64"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/signing"
)

// These name the entries of the Secret for signing records. SigningKeys has all signing keys; see package signing. SigningKey repeats the
// current one, for older dispatchers.
const (
	SigningKey  = "key"
	SigningKeys = signing.File
)

// Leaked is an annotation that an operator sets on the Secret when the current signing key is compromised.
const Leaked = "sidestep.dev/leaked"

// Signing rotates the keys that sign log records. It keeps an old key for as long as records signed with it may exist:
//
//  1. The current key signs for the duration Age.
//  2. A new key is published. It starts signing after the duration Overlap, when all processes know it.
//  3. The old key stays trusted until no record that it signed is left.
//
// A leaked key is rotated in the same way, without waiting for Age. Links signed with it are then rejected. Records signed with
// it are still accepted, because only the broker's clients can write records.
type Signing struct {
	// Age is how long a key is used for signing before it is rotated. Overlap is how long we allow for all processes to see a change of
	// keys.
	Age, Overlap time.Duration
	// Known is true if every process supports multiple keys. Keys are rotated only then.
	Known bool
	// Oldest returns when the oldest record in any log was stored, or zero if there is none. It is called only to decide whether a retired
	// key can be deleted. If it is nil or fails, the key is kept.
	Oldest func() (time.Time, error)
	// Links is how long a signed link stays valid.
	Links time.Duration
}

// SigningKeyRing returns the default rotation settings. The caller sets Known and Oldest.
func SigningKeyRing() Signing {
	return Signing{Age: 90 * 24 * time.Hour, Overlap: 10 * time.Minute, Links: 24 * time.Hour}
}

// Turn performs the next rotation step if one is due, and reports whether it changed s. On error, s is unchanged.
func (r *Signing) Turn(s *corev1.Secret, now time.Time) (changed bool, err error) {
	if len(s.Data[SigningKey]) == 0 || len(s.Data[SigningKeys]) == 0 {
		return true, r.begin(s, now)
	}
	keys, err := signing.Parse(s.Data[SigningKeys])
	if err != nil {
		return false, err
	}
	since, noTime := time.Parse(time.RFC3339, s.Annotations[Changed])
	_, leaked := s.Annotations[Leaked]
	next := slices.IndexFunc(keys, func(k signing.Key) bool { return k.Role == signing.Next })
	due := next < 0 && (leaked || now.Sub(since) >= r.Age) || next > 0 && now.Sub(since) >= r.Overlap
	switch {
	case next > 0 && noTime != nil: // the timestamp was lost mid-rotation, so restart the overlap
		stamp(s, now)
		return true, nil
	case due && r.Known && next < 0:
		keys = append(keys, signing.Key{Bytes: newSecret(), Role: signing.Next})
	case due && r.Known:
		keys = signing.Replace(keys, leaked, now)
		delete(s.Annotations, Leaked)
	default:
		left := r.forget(keys, now)
		write(s, left)
		return len(left) < len(keys), nil
	}
	write(s, keys)
	stamp(s, now)
	return true, nil
}

// begin creates the Secret's list of keys. Older releases stored just one key: begin keeps that key if it exists, or else generates one.
func (r *Signing) begin(s *corev1.Secret, now time.Time) error {
	keys := []signing.Key{{Bytes: newSecret()}}
	if one := s.Data[SigningKey]; len(one) > 0 {
		var err error
		if keys, err = signing.Parse(one); err != nil {
			return err
		}
	}
	write(s, keys)
	stamp(s, now)
	return nil
}

// forget returns keys without the retired keys whose signatures can no longer appear in any stored record or valid link.
func (r *Signing) forget(keys []signing.Key, now time.Time) []signing.Key {
	former := func(k signing.Key) bool {
		return !k.Until.IsZero() && now.Sub(k.Until) > r.Links+r.Overlap
	}
	if r.Oldest == nil || !slices.ContainsFunc(keys, former) {
		return keys
	}
	oldest, err := r.Oldest()
	if err != nil {
		return keys
	}
	return slices.DeleteFunc(slices.Clone(keys), func(k signing.Key) bool {
		return former(k) && (oldest.IsZero() || oldest.After(k.Until.Add(r.Overlap)))
	})
}

func newSecret() []byte {
	b := make([]byte, signing.MinBytes)
	rand.Read(b)
	return b
}

func write(s *corev1.Secret, keys []signing.Key) {
	if s.Data == nil {
		s.Data = make(map[string][]byte)
	}
	s.Data[SigningKeys] = signing.Format(keys)
	s.Data[SigningKey] = []byte(base64.RawURLEncoding.EncodeToString(keys[0].Bytes))
}
