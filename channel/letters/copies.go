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

// Dropping a workflow's dead letter also deletes the run's files from the payload store. But after a crash, a second copy of the run may
// exist and still need those files. The dead letter does not show that. So before a copy can arise, we write a note (a small object) to the
// payload store. The files of a run with such a note are left to expire. We use PutGlobalNote, because older releases delete other notes
// after a day.

// copyNote returns the name of the note that marks e's run as possibly duplicated. It returns "" if dropping e would delete no files.
func (st *Store) copyNote(s *flow.Step, e *event.Event) string {
	if s.Workflow == nil || st.Codec.Claims == nil || e.Payload == nil && e.Get(payload.RenewAttribute) == "" {
		return ""
	}
	run := flow.RunOf(e)
	return fmt.Sprintf("copied-%.16x", sha256.Sum256(fmt.Appendf(nil, "%q%q%q", s.Channel.LogName(), run.Source, run.ID)))
}

// NoteCopy marks the workflow run of e, a dead letter at step s, as possibly stored twice. Dropping the dead letter then leaves the run's
// files alone, because the other copy may need them.
func (st *Store) NoteCopy(ctx context.Context, s *flow.Step, e *event.Event) error {
	if name := st.copyNote(s, e); name != "" {
		return st.Codec.Claims.Room().PutGlobalNote(ctx, name, nil, st.KeptFor(s.Channel)+claimcheck.NoteTTL)
	}
	return nil
}

// ownsFiles reports whether dropping the dead letter e should delete its run's files. That requires that the run has no other copy.
func (st *Store) ownsFiles(ctx context.Context, s *flow.Step, e *event.Event) bool {
	name := st.copyNote(s, e)
	// A redrive may have left a second copy of the run. The mark that NoteCopy stored then may have expired, so assume a copy.
	if name == "" || flow.RunOf(e).Redrives > 0 {
		return false
	}
	_, err := st.Codec.Claims.Room().GlobalNote(ctx, name)
	return errors.Is(err, claimcheck.ErrNotFound)
}
