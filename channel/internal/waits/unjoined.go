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

// This file handles an edit that removes a Parallel's join. New answers then go straight to the reply destination, so the answers that
// already wait in the join would wait in vain. We forward them one by one too, so that the destination gets no mix of joined and single
// answers.

// unjoinedSearches is how many times the leader searches a removed join for waiting answers. Once is not enough, because processes that
// have not seen the removal yet may add more. Answers that come after the last search are forwarded at their deadline.
const unjoinedSearches = 8

// isUnjoined reports whether s is a branch of a Parallel that runs without a join.
func isUnjoined(s *flow.Step) bool {
	return s.IsBranch() && s.Channel.Join == nil && s.Join == nil && !s.Channel.Closed && !s.Removed()
}

// endUnjoined watches for an edit that removes the Parallel's join, and then ends the waits. It runs while this process is the leader.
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

// sendOneByOne forwards each answer in w as a separate event to the reply destination of s. Nothing is sent to a caller or outer flow that
// waits for the Parallel's result. They get their answer from the branches that are still running.
func (t joinTask) sendOneByOne(s *flow.Step, w *join.Whole) engine.Outcome {
	for i, p := range w.Pieces {
		if p.Outcome != join.Arrived || s.Reply == nil {
			continue
		}
		t.lease().id = w.First.Key.String() + "-" + strconv.Itoa(i) // gives each record a distinct deduplication ID
		answer := flow.Detached(p.Event)
		// StoreReply needs the input event for a possible dead letter. The branch's input is gone, so use the answer instead.
		err := t.writer.StoreReply(s, answer, answer)
		if errors.Is(err, backend.ErrTooLarge) {
			err = t.writer.StoreReply(s, payload.With(answer, nil), answer)
		}
		if err != nil {
			t.releaseParts(t.lease().charged) // free the memory, since the retry may be a long way off
			return engine.Outcome{Verdict: engine.BackendAway}
		}
	}
	return engine.EndAs(flow.Completed)
}
