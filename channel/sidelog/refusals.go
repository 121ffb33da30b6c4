package sidelog

import (
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

const (
	// refusalPause is the least time between two attempts to make a side log. Without it, each waiting event
	// would ask a broker whose quota is used up.
	refusalPause = time.Second
	// refusalAge is when a refusal is forgotten: its step may be gone.
	refusalAge = 10 * time.Minute
)

// refusals has the side logs that could not be made, by name.
type refusals struct {
	mu   sync.Mutex
	last map[string]refusal
}

type refusal struct {
	err error
	at  time.Time
}

// mayTry reports whether a side log was refused. It lets one caller try again after each refusalPause, and returns
// the refusal to the others.
func (r *refusals) mayTry(name string) (refused bool, _ error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	last, refused := r.last[name]
	switch {
	case !refused:
		return false, nil
	case time.Since(last.at) < refusalPause:
		return true, last.err
	}
	r.last[name] = refusal{last.err, time.Now()}
	return true, nil
}

// note records how an attempt to make a side log ended. A missing channel log is no refusal.
func (r *refusals) note(name string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil || errors.Is(err, backend.ErrNotFound) {
		delete(r.last, name)
		return
	}
	if r.last == nil {
		r.last = make(map[string]refusal)
	}
	maps.DeleteFunc(r.last, func(_ string, old refusal) bool { return time.Since(old.at) > refusalAge })
	r.last[name] = refusal{err, time.Now()}
}

// IsRefused reports whether the last attempt to make a side log has failed.
func (s *Logs) IsRefused(name string) bool {
	s.refusals.mu.Lock()
	defer s.refusals.mu.Unlock()
	_, refused := s.refusals.last[name]
	return refused
}
