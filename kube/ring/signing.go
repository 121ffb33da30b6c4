package ring

import (
	"crypto/rand"
	"encoding/base64"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/signing"
)

// The entries of the Secret with the keys that sign records. SigningKey is the key that signs, for
// dispatchers that know only one key. SigningKeys has all keys; see package signing.
const (
	SigningKey  = "key"
	SigningKeys = signing.File
)

// Leaked is an annotation by hand: the key that signs is known to others.
const Leaked = "sidestep.dev/leaked"

// Signing renews keys whose signatures are in logs, for as long as records are:
//
//	signs          signs, next          signs, former          signs
//	      Age              Overlap             until no record is left that former has signed
//
// A key that has leaked is replaced in the same way, without waiting for its age. It is still
// accepted in records then, which only the broker's clients can write, and no more in links.
type Signing struct {
	// Age is how long a key signs; Overlap how long it takes until all have heard of a
	// change.
	Age, Overlap time.Duration
	// Known: each process knows of more than one key. Without it none is replaced.
	Known bool
	// Oldest is when the oldest record of all logs was stored; zero if there is none. It is
	// asked only if there is a former key, which an error keeps, as does nil.
	Oldest func() (time.Time, error)
	// Links is how long a link is good.
	Links time.Duration
}

// SigningKeyRing returns an installation's ring, without the fields that only a running
// installation can fill.
func SigningKeyRing() Signing {
	return Signing{Age: 90 * 24 * time.Hour, Overlap: 10 * time.Minute, Links: 24 * time.Hour}
}

// Turn brings a Secret up to date, and reports whether it did. An error changes nothing.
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
	case next > 0 && noTime != nil: // in the middle of a turn: its time begins again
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

// begin goes on with the one key of a former release, or makes one.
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

// forget leaves out former keys that nothing refers to any more.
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
