package streams

import (
	"context"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/scope"
	"github.com/sidestep-dev/sidestep/internal/stream"
)

// A server deletes a group's offsets together with its topic or stream. A recreated topic thus looks like a first start, at which
// "latest" would skip its first records. So a note in the payload store says that a source has started before.
const (
	startNoteTTL     = 90 * 24 * time.Hour
	startNoteRenewal = 24 * time.Hour
	// A flow of small events works without the payload store, so a source does not wait long for it.
	startNoteTimeout = 2 * time.Second
	startNoteRetry   = time.Minute
)

// startState is a client's copy of the note.
type startState struct {
	started bool
	renewAt time.Time
}

func (r *reading) startNote() string {
	return "source-" + scope.Key(scope.Of(r.UID, r.Source.Group(), r.Source.String(), strings.Join(r.Source.Servers(), ",")))
}

// specToOpen returns the source's spec. After the first start, a group without offsets begins at the earliest record.
func (r *reading) specToOpen(ctx context.Context) *stream.Source {
	spec := *r.Source
	if !r.start.started && spec.InitialOffset != stream.Earliest && r.Claims != nil {
		ctx, cancel := context.WithTimeout(ctx, startNoteTimeout)
		defer cancel()
		_, err := r.Claims.Room().GlobalNote(ctx, r.startNote())
		r.start.started = err == nil
	}
	if r.start.started {
		spec.InitialOffset = stream.Earliest
	}
	return &spec
}

func (r *reading) noteStart(ctx context.Context) {
	if r.start.started = true; r.Source.InitialOffset == stream.Earliest || r.Claims == nil || time.Now().Before(r.start.renewAt) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, startNoteTimeout)
	defer cancel()
	r.start.renewAt = time.Now().Add(startNoteRenewal)
	if r.Claims.Room().PutGlobalNote(ctx, r.startNote(), nil, startNoteTTL) != nil {
		r.start.renewAt = time.Now().Add(startNoteRetry)
	}
}
