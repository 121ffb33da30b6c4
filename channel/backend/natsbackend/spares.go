package natsbackend

import (
	"maps"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Side logs are created one by one, and each new subject makes the server compare all subjects. To save that work on an embedded
// server, a stream change also adds spare subjects, from which later side logs take their incarnations. External servers get no
// spares. A side log with a spare accepts records at once, so it could bypass the fence of DeleteIf, and only an in-process lock
// prevents that.
//
// It is harmless if a spare is missing from the stream, because EnsureLog and Publish add a missing subject.
const (
	sparePrefix = "0" // no other incarnation contains this digit
	sparesFrom  = 8   // a stream with fewer subjects gets no spares, because it is cheap to change
)

// takeSpare returns the unique ID (incarnation) for a new side log. It prefers an ID whose subject the stream already has. The caller
// must hold Server.creating.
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

// addSpares grows the set of subjects by 50%, as a reserve for future side logs. It does so only after a new side log has found the
// reserve empty.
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

// dropUnusedSpares removes the spare subjects that earlier processes added but no log uses. It does nothing until this process has
// listed the side logs.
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
