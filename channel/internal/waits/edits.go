package waits

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// A flow edit can strand the events in a join: the events that they wait for now arrive at another step, or under another key. So the
// join's leader copies the waiting events there, and then marks the originals as consumed. A crash in between is harmless, because the join
// ignores a second copy. Two kinds of edit need this:
//
//   - A flow is shortened, and loses a step at which events wait for callbacks. They move to the step that flow.Step.Home returns.
//   - A Trigger's join gets other event types or another key attribute. Each waiting event moves to the key that it would get now.
//
// Waiting events move only in these two cases. Otherwise they stay put, and look up their next step in the edited flow when the wait ends.
const (
	movesAtOnce = 32
	// To limit the load of searching for events to move, the leader pauses searchShare times as long as its last search took.
	searchShare = 4
)

// followEdits moves waiting events that a change to the flow has left at the wrong step or key. It runs while this process leads.
func (j *term) followEdits() error {
	var searched *join.Spec // the Trigger's join spec at the time of the last scan
	failed := false
	for pause := time.Duration(0); sleep.For(j.ctx, pause); {
		pause = joinTick
		host, err := j.host()
		if keys, _ := j.Waiting(); err != nil || keys == 0 {
			continue
		}
		began := time.Now()
		switch {
		case isJoiningTrigger(host):
			if spec := host.Join.Spec; !j.misplaced.Swap(false) && searched != nil && spec.By == searched.By && slices.Equal(spec.Types, searched.Types) {
				continue
			}
			if searched, err = host.Join.Spec, j.moveEach(host, j.hasFormerKey, j.rekey); err != nil {
				searched = nil
			}
		case host.Removed() && j.co.Claims != nil:
			err = j.moveEach(host, func(_ *flow.Step, p *join.Part, _ *backend.Record) bool { return p.IsLate() }, j.moveLateWait)
			pause = time.Second
		default:
			continue
		}
		if err != nil && !failed && j.ctx.Err() == nil {
			j.co.Logger.Warn("cannot move waiting parts after an edit; trying again", "log", j.Log, "error", err)
		}
		if failed = err != nil; failed {
			pause = joinTrim
		}
		pause = max(pause, searchShare*time.Since(began))
	}
	return engine.ErrNotOurs
}

func isJoiningTrigger(s *flow.Step) bool { return s.Join != nil && s.Channel.Trigger != nil }

// moveEach calls move for each wait in which at least one part satisfies want. The function move receives all parts of the wait, and
// returns the IDs of those that it moved.
func (j *term) moveEach(
	host *flow.Step, want func(*flow.Step, *join.Part, *backend.Record) bool, move func(*flow.Step, []join.Piece) ([]join.ID, error),
) error {
	var all errgroup.Group
	all.SetLimit(movesAtOnce)
	err := j.Each(j.ctx, func(p *join.Part, r *backend.Record) bool { return want(host, p, r) }, func(k join.Key) bool {
		all.Go(func() (err error) {
			defer panics.AsError(&err)
			return j.moveKey(host, k, move)
		})
		return j.holds()
	})
	return errors.Join(err, all.Wait())
}

func (j *term) moveKey(host *flow.Step, k join.Key, move func(*flow.Step, []join.Piece) ([]join.ID, error)) error {
	c := j.Take(k)
	if c == nil {
		return nil // this key's wait is already ending
	}
	defer j.Release(c)
	_, size, _ := c.Size()
	if err := j.co.Budget.Grow(j.ctx, 0, size); err != nil {
		return err
	}
	defer j.co.Budget.Release(size)
	recs, err := j.Read(j.ctx, c)
	if err != nil {
		return err
	}
	pieces := make([]join.Piece, len(recs))
	for i, r := range recs {
		pieces[i] = j.co.pieceFor(host, r)
	}
	moved, err := move(host, pieces)
	if err == nil && len(moved) > 0 {
		err = j.Moved(j.ctx, c, moved)
	}
	if j.Release(c); err == nil && !pieces[0].IsLate() && len(moved) < len(pieces) {
		j.EndByHand(k, join.Edited)
	}
	return err
}

// handInAgain resubmits p to the join at the given step, by storing p in that step's inbox log.
func (j *term) handInAgain(host *flow.Step, p *join.Piece) error {
	rec, err := j.co.Codec.Encode(j.ctx, host.Channel, p.Event, p.Header())
	if err != nil {
		return err
	}
	rec.Key = ""
	return j.co.Sides.Publish(j.ctx, host, sidelog.JoinInbox, &rec)
}

// hasFormerKey reports whether an event waits in a Trigger's join under an outdated key, because the join was edited after it arrived.
func (j *term) hasFormerKey(host *flow.Step, p *join.Part, r *backend.Record) bool {
	if p.IsLate() || p.IsLimited() || p.Key == triggerKey(host.Join.Spec, p.Subject, "") { // fast path without decoding
		return false
	}
	e := j.co.pieceFor(host, r).Event
	return p.Key != triggerKey(host.Join.Spec, host.Join.KeyOf(e), e.Get(letters.ReplayAttribute))
}

// rekey moves waiting events to their new join key after a Trigger was edited. It skips events that no longer match the Trigger's join.
func (j *term) rekey(host *flow.Step, pieces []join.Piece) (moved []join.ID, _ error) {
	for _, p := range pieces {
		former, slot, value := p.ID, slices.Index(host.Join.Types, p.Name), host.Join.KeyOf(p.Event)
		if slot < 0 || value == "" {
			continue
		}
		p.ID = join.MovedID(slot, len(host.Join.Types), &p.Part)
		p.Key, p.Subject = triggerKey(host.Join.Spec, value, p.Event.Get(letters.ReplayAttribute)), value
		if err := j.handInAgain(host, &p); err != nil {
			return nil, err
		}
		moved = append(moved, former)
	}
	return moved, nil
}

// moveLateWait moves an event that waits for a callback, or the callback's answer, from a removed step to another step.
//
// The event and its answer may move at different times, but must end up at the same step. So whichever moves first saves its destination in
// the link's stored state (LinkWait), and the other follows.
//
// The old step would refuse them if they moved back. They never do, because a shortened flow always loses its last subscriptions.
func (j *term) moveLateWait(host *flow.Step, pieces []join.Piece) ([]join.ID, error) {
	p, notes := &pieces[0], j.co.Links
	if len(pieces) > 1 {
		return nil, nil // nothing to move: the event and its answer are both here, so the wait is complete
	}
	run := flow.ContextOf(p.Event)
	to, steps, way := host.Home(flow.Steps(run.Late.Steps), run.Run.Way)
	if !p.IsAnswer() && to == host {
		return nil, nil // the wait belongs to a removed branch, and stays here
	}
	n, err := notes.Wait(j.ctx, p.Key)
	if err != nil {
		return nil, err
	}
	switch noted := n.host(j.co.Tables.Current()); {
	case noted != nil && noted.UID != host.UID && (p.IsAnswer() || !noted.Removed()):
		to = noted
	case p.IsAnswer() && noted == nil:
		return nil, nil // do not move the answer: no event will ever wait for it
	case p.IsAnswer(): // move the answer now, because its event might not be retried until this step is gone
		if to, steps, _ = host.Home(n.Steps, flow.Way{}); to == host {
			return nil, nil
		}
		n.moveTo(to, steps)
		err = notes.PutWait(j.ctx, p.Key, n, max(time.Until(n.Until), to.AnswersWithin))
	default:
		n = cmp.Or(n, new(LinkWait))
		n.moveTo(to, steps)
	}
	if !p.IsAnswer() {
		if n.Until.IsZero() {
			n.Until = p.Deadline
		}
		err = notes.PutWait(j.ctx, p.Key, n, time.Until(n.Until))
		run.Late.Steps, run.Run.Way = string(n.Steps), way
		p.Event = run.On(p.Event)
	}
	if err != nil {
		return nil, err
	}
	return []join.ID{p.ID}, j.handInAgain(to, p)
}
