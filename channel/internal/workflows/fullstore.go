package workflows

import (
	"time"

	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// Runs can fill the payload store so that none has room for its next answer. An answer then waits for room, and its run fails if none
// comes. A dead letter that kept its files would help no other run, so the run is rewound to its input where that is safe.
const (
	// A run whose failure frees files gives up well before a run whose failure frees nothing.
	rewindPatience = 5 * time.Second
	keepPatience   = 3 * time.Minute

	storeFullTitle = "Payload store full"
)

// patience returns how long at least an answer of the run waits for room.
func (w *activation) patience() time.Duration {
	if w.run.CanRewind() {
		return rewindPatience
	}
	return keepPatience
}

func storeFullError() *workflow.Error {
	fault := workflow.LimitError("the answer found no room: redrive the run when the store has room, or enlarge the store")
	fault.Title = storeFullTitle
	return fault
}

// rewindIfFull rewinds a run that has failed for lack of room, and adds that to the fault.
func (w *activation) rewindIfFull(fault *workflow.Error) {
	if fault.Title != storeFullTitle || fault.Raised() || !w.run.CanRewind() {
		return
	}
	fault.Detail += ". Its earlier answers were deleted to let other runs finish, so it will start again from its input"
	w.rewound = w.run.Files()
	w.run.Rewind()
}

// releaseRewound is releaseFiles for a rewound run.
func (w *activation) releaseRewound() func() error {
	task, payloads, discards, store, files := w.Task, w.writer.Payloads(), w.rt.Discards, w.files(), w.rewound
	owned := store.Owned(files)
	for object := range store.Owned(w.run.Files()) {
		delete(owned, object)
	}
	return func() error {
		if err := store.KeepLinked(task.Context(), files); err != nil {
			return err
		}
		for _, p := range owned {
			if payloads.Owns(p) {
				discards.Add(p, payload.Settled{})
			}
		}
		return nil
	}
}
