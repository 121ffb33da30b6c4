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
// Such a side log accepts records at once, so it could be missed by a DeleteIf that is just blocking writes. DeleteIf therefore uses a
// mutex (Server.creating) to wait for side logs that are being created. A mutex works only within one process, so only an embedded server
// gets spares.
//
// It is harmless if a spare is missing from the stream, because EnsureLog and Publish add a missing subject.
const (
	sparePrefix = "0" // no other incarnation contains this digit
	sparesFrom  = 8   // a stream with fewer subjects gets no spares, because it is cheap to change
)

// takeSpare returns the unique ID for a new side log. A log's subject is derived from its ID. To save a stream update, takeSpare prefers an
// ID whose subject was added to the stream in advance. The caller must hold Server.creating.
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

// addSpares adds subjects in advance, so that future side logs need no stream update. It waits until the previous supply has run out, and
// then grows the stream's subject list by half.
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

// dropUnusedSpares removes the subjects that earlier processes added in advance for side logs, but never used. It does nothing until the
// list of side logs has been loaded, because only that list shows which subjects are in use.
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
