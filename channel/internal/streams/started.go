package streams

import (
	"context"
	"encoding/json"
	"maps"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/scope"
	"github.com/sidestep-dev/sidestep/internal/stream"
)

// A server deletes a group's offsets together with its topic or stream. A recreated topic thus looks like a first start, at which
// "latest" would skip its first records. So a note in the payload store says that a source has started before, and has the IDs of
// the Kafka topics that it read.
const (
	startNoteTTL     = 90 * 24 * time.Hour
	startNoteRenewal = 24 * time.Hour
	// A flow of small events works without the payload store, so a source does not wait long for it.
	startNoteTimeout = 2 * time.Second
	startNoteRetry   = time.Minute
)

// startState is a client's copy of the note.
type startState struct {
	started  bool
	topicIDs map[string]string
	renewAt  time.Time
}

func (r *reading) startNote() string {
	return "source-" + scope.Key(scope.Of(r.UID, r.Source.Group(), r.Source.String(), strings.Join(r.Source.Servers(), ",")))
}

// specToOpen returns the source's spec. After the first start, a group without offsets begins at the earliest record.
func (r *reading) specToOpen(ctx context.Context) *stream.Source {
	spec := *r.Source
	if r.Claims != nil { // another process may have written the note since the last opening
		ctx, cancel := context.WithTimeout(ctx, startNoteTimeout)
		defer cancel()
		if text, err := r.Claims.Room().GlobalNote(ctx, r.startNote()); err == nil {
			r.start.started = true
			_ = json.Unmarshal(text, &r.start.topicIDs) // an older release's note is empty
		}
	}
	if r.start.started {
		spec.InitialOffset = stream.Earliest
	}
	return &spec
}

// noteStart writes the note if that is due. topicIDs is nil if they are unknown.
func (r *reading) noteStart(ctx context.Context, topicIDs map[string]string) {
	if topicIDs != nil && !maps.Equal(topicIDs, r.start.topicIDs) {
		r.start = startState{topicIDs: topicIDs}
	}
	if r.start.started = true; r.Claims == nil || time.Now().Before(r.start.renewAt) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, startNoteTimeout)
	defer cancel()
	r.start.renewAt = time.Now().Add(startNoteRenewal)
	text, _ := json.Marshal(r.start.topicIDs)
	if r.Claims.Room().PutGlobalNote(ctx, r.startNote(), text, startNoteTTL) != nil {
		r.start.renewAt = time.Now().Add(startNoteRetry)
	}
}
