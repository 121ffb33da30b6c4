package natsbackend

import (
	"maps"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Each new side log needs a subject in its stream. Adding one is slow, because the server compares it with all other subjects. So we add
// spare subjects in advance, each made from a random log ID (incarnation). A new side log then takes one of these IDs.
//
// Only an embedded server gets spares. A side log with a spare subject accepts records at once, even while DeleteIf is blocking writes. We
// prevent that with a mutex (Server.creating), which works only if all clients are in one process.
//
// It is harmless if a spare is missing from the stream, because EnsureLog and Publish add a missing subject.
const (
	sparePrefix = "0" // no other incarnation contains this digit
	sparesFrom  = 8   // a stream with fewer subjects gets no spares, because it is cheap to change
)

// takeSpare returns the unique ID for a new side log. If possible, it picks an ID whose subject was added to the stream in advance, which
// saves a stream update. The caller must hold Server.creating.
func (s *shard) takeSpare() backend.Incarnation {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.wantsSpares = len(s.spares) == 0; s.wantsSpares {
		return newIncarnation()
	}
	i := s.spares[0]
	s.spares = s.spares[1:]
	return i
}

// addSpares adds spare subjects for future side logs, once takeSpare has run out. It adds half as many as the stream already has subjects.
func (s *shard) addSpares(subjects map[string]bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.wantsSpares || len(subjects) < sparesFrom {
		return
	}
	s.wantsSpares = false
	s.dropUnusedSpares(subjects)
	for range len(subjects) / 2 {
		i := sparePrefix + newIncarnation()[1:]
		s.spares, subjects[s.b.names.logSubject(i)] = append(s.spares, i), true
	}
}

// dropUnusedSpares removes the spare subjects that earlier processes added but never used. It needs the cached list of side logs to tell
// which are in use, and does nothing until that list has been loaded.
func (s *shard) dropUnusedSpares(subjects map[string]bool) {
	side := &s.b.side
	select {
	case side.turn <- struct{}{}:
		defer side.unlock()
	default:
		return // do not wait: a listing may itself be waiting for a change to this stream
	}
	if side.read.IsZero() {
		return
	}
	used := make(map[string]bool)
	for _, e := range slices.AppendSeq(s.b.catalog.liveIn(s.number), maps.Values(side.all)) {
		used[e.subject] = true
	}
	prefix := s.b.names.logSubject(sparePrefix)
	maps.DeleteFunc(subjects, func(subject string, _ bool) bool {
		return strings.HasPrefix(subject, prefix) && !used[subject]
	})
}
