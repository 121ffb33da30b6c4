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

// A workflow run can have files in the payload store, and dropping its dead letter deletes them. But a crash can leave a second copy of the
// run, which still needs the files.
//
// So before any operation that could duplicate a run, we write a small marker object (a note) to the payload store. The files of a marked
// run are left to expire. The marker is a global note, because older releases delete other notes after a day.

// copyNote returns the name of the marker object which says that e's workflow run may be stored twice. The marker protects the run's files
// in the payload store, so copyNote returns "" if there are none.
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

// ownsFiles reports whether dead letter e is the only copy of a workflow run that has files in the payload store. If so, the files can be
// deleted with it.
func (st *Store) ownsFiles(ctx context.Context, s *flow.Step, e *event.Event) bool {
	name := st.copyNote(s, e)
	// A redrive can duplicate a run, and the marker that warns of this may have expired. So assume that every redriven run has a copy.
	if name == "" || flow.RunOf(e).Redrives > 0 {
		return false
	}
	_, err := st.Codec.Claims.Room().GlobalNote(ctx, name)
	return errors.Is(err, claimcheck.ErrNotFound)
}
