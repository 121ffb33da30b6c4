package workflows

import (
	"slices"

	"github.com/sidestep-dev/sidestep/channel/internal/workflows/calllog"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// Taking a run over from a live task usually costs one repeated call. An unrepeatable call would lose its answer instead. So a task names
// itself in the call log before such a call, and other tasks leave the run alone while that task has a heartbeat.

func isOnce(e *workflow.Effect) bool { return e.Once }

// announceCaller must precede the commit after which the ready effects begin.
func (w *activation) announceCaller(ready []*workflow.Effect) {
	if w.log != nil && w.endAnnouncement == nil && slices.ContainsFunc(ready, isOnce) {
		var name string
		name, w.endAnnouncement = w.writer.Announce()
		w.run.Note(noteCaller, []byte(name))
	}
}

// awaitCaller waits while another task may be in an unrepeatable call of the replayed run. After a wait the replay may be out of date, so
// awaitCaller returns calllog.ErrOvertaken.
func (r *replay) awaitCaller() error {
	if r.caller == r.memory.awaitedCaller || r.left != 0 || !slices.ContainsFunc(r.Step.Effects, isOnce) {
		return nil
	}
	waited, err := r.writer.AwaitGone(r.step, r.caller)
	if !waited || err != nil {
		return err
	}
	// Count a loss, so that awaitRival gives the caller time to store the run's outcome.
	r.memory.awaitedCaller, r.memory.losses = r.caller, max(1, r.memory.losses)
	return calllog.ErrOvertaken
}

func (w *activation) withdrawCaller() {
	if w.endAnnouncement != nil {
		w.endAnnouncement()
	}
}
