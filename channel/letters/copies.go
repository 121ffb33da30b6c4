package letters

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// Dropping a workflow's dead letter deletes the run's files. But a crash can leave a dead letter beside another copy of its run,
// and the letter itself does not show that. So a note is stored before a second copy can arise, and the files of a run with such
// a note are left to the sweeper. The note is global, because older releases delete other notes after a day.

// copyNote returns the name of the note that marks e's run as possibly duplicated. It returns "" if dropping e would delete no files.
func (st *Store) copyNote(s *flow.Step, e *event.Event) string {
	if s.Workflow == nil || st.Codec.Claims == nil || e.Payload == nil && e.Get(payload.RenewAttribute) == "" {
		return ""
	}
	run := flow.RunOf(e)
	return fmt.Sprintf("copied-%.16x", sha256.Sum256(fmt.Appendf(nil, "%q%q%q", s.Channel.LogName(), run.Source, run.ID)))
}

// NoteCopy records that e's run may exist both as a dead letter at s and as another record. Dropping the dead letter then keeps the
// run's files.
func (st *Store) NoteCopy(ctx context.Context, s *flow.Step, e *event.Event) error {
	if name := st.copyNote(s, e); name != "" {
		return st.Codec.Claims.Room().PutGlobalNote(ctx, name, nil, st.KeptFor(s.Channel)+claimcheck.NoteTTL)
	}
	return nil
}

// ownsFiles reports whether the dead letter e has files, and is known to be the only record of its run.
func (st *Store) ownsFiles(ctx context.Context, s *flow.Step, e *event.Event) bool {
	name := st.copyNote(s, e)
	// Assume that a redriven run has another copy, because the note that the redrive stored may have expired.
	if name == "" || flow.RunOf(e).Redrives > 0 {
		return false
	}
	_, err := st.Codec.Claims.Room().GlobalNote(ctx, name)
	return errors.Is(err, claimcheck.ErrNotFound)
}
