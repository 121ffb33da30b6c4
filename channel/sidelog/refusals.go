package sidelog

import (
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

const (
	// refusalPause is the minimum time between attempts to create a side log. Without it, every waiting event would send a
	// request to a broker whose quota is exhausted.
	refusalPause = time.Second
	// refusalAge is how long a failure to create a side log is remembered. Without a limit, entries of removed steps would pile up.
	refusalAge = 10 * time.Minute
)

// refusals tracks the side logs that could not be created, by name.
type refusals struct {
	mu   sync.Mutex
	last map[string]refusal
}

type refusal struct {
	err error
	at  time.Time
}

// mayTry returns a nil error if the caller may try to create the side log now. After a failure, it allows one attempt per refusalPause, and
// returns the last error in between. refused reports whether the last attempt failed.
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

// note records whether the broker refused to create a side log. ErrNotFound is not a refusal: the channel's main log does not exist.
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

// IsRefused reports whether the last attempt to create a side log failed.
func (s *Logs) IsRefused(name string) bool {
	s.refusals.mu.Lock()
	defer s.refusals.mu.Unlock()
	_, refused := s.refusals.last[name]
	return refused
}
