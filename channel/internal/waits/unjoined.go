package waits

import (
	"errors"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Once a Parallel has lost its join, the answers of its branches go on one by one, and no wait becomes complete. So the
// answers that wait go on one by one, too. As a joined event they would reach the reply beside their own later branches.

// unjoinedSearches is how often the leader looks for such waits, with pauses that double from a second on: a process with an
// older table may still hand in parts. Parts that come later go on at their deadline.
const unjoinedSearches = 8

// isUnjoined reports whether s is a branch of a Parallel that runs without a join.
func isUnjoined(s *flow.Step) bool {
	return s.IsBranch() && s.Channel.Join == nil && s.Join == nil && !s.Channel.Closed && !s.Removed()
}

// endUnjoined ends the waits of a join that was removed, until the term is over.
func (j *term) endUnjoined() error {
	for searches := 0; sleep.For(j.ctx, time.Second<<(searches%unjoinedSearches)); {
		host, err := j.host()
		switch keys, _ := j.Waiting(); {
		case err != nil || !isUnjoined(host):
			searches = 0
		case keys > 0 && searches < unjoinedSearches:
			err = j.Each(j.ctx, func(p *join.Part, _ *backend.Record) bool { return !p.IsLate() && !p.Late && p.Role == "" }, func(k join.Key) bool {
				j.EndByHand(k, join.Edited)
				return j.holds()
			})
			if err == nil {
				searches++
			}
		}
	}
	return engine.ErrNotOurs
}

// sendOneByOne stores each answer among the parts of the task's wait as one that is on its way to the reply of the host s.
// The caller and an outer flow hear from the branches that are still to come.
func (t joinTask) sendOneByOne(s *flow.Step, w *join.Whole) engine.Outcome {
	for i, p := range w.Pieces {
		if p.Outcome != join.Arrived || s.Reply == nil {
			continue
		}
		t.lease().id = w.First.Key.String() + "-" + strconv.Itoa(i) // for the record's Dedup
		answer := flow.Detached(p.Event)
		// The record also has the event for a dead letter. The branch's input is gone, so the answer stands in.
		err := t.writer.StoreReply(s, answer, answer)
		if errors.Is(err, backend.ErrTooLarge) {
			err = t.writer.StoreReply(s, payload.With(answer, nil), answer)
		}
		if err != nil {
			t.releaseParts(t.lease().charged) // the task may wait for long
			return engine.Outcome{Verdict: engine.BackendAway}
		}
	}
	return engine.EndAs(flow.Completed)
}
