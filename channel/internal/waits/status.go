package waits

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// This file lets operators list and end the waits in the joins that this process leads.

// JoinStatus is this process's view of a join.
type JoinStatus struct {
	// Host is the step that owns the join's side logs. Host.Join is nil if the join was removed but parts remain.
	Host *flow.Step
	// Leads means that this process is the join's leader. Unknown means that this process, not being the leader, cannot tell whether
	// events are waiting.
	Leads, Unknown bool
	// Keys is the number of waiting keys, and Next is their earliest deadline.
	Keys int
	Next time.Time

	co   *Coordinator
	term *term
	// unread is set if this process runs the join's step, but has not found the join's logs yet. Refresh then asks the backend.
	unread bool
}

// openWait is how long Refresh waits for a journal to be opened.
const openWait = 5 * time.Second

// Refresh brings the status up to date by asking the backend. The journal may hold parts that this process has not seen, for example after
// a deleted flow was restored. While the backend is unavailable, the counts are not updated.
func (s *JoinStatus) Refresh(ctx context.Context) {
	former, end := s.term, time.Now().Add(openWait)
	switch {
	case former != nil:
		if !errors.Is(former.CatchUp(ctx), join.ErrMoved) {
			s.Keys, s.Next = former.joining()
			return
		}
	// This process is not the join's leader. If it was until a moment ago, wait briefly for it to take over again. Leadership is
	// interrupted like this when the logs move to another backend.
	case !s.unread:
		if end = s.co.terms.lastLed(s.Host.UID).Add(openWait); time.Now().After(end) {
			return
		}
	default:
		journal := sidelog.Name(s.Host, sidelog.JoinJournal)
		if lag, err := s.co.Backend.Lag(ctx, journal, s.Host.UID); lag.Records == 0 {
			s.Unknown = backend.IgnoreNotFound(err) != nil
			return
		}
		s.co.Engine.ReadSides(journal)
	}
	for (s.term == nil || s.term == former) && time.Now().Before(end) && sleep.For(ctx, joinTick/5) {
		s.term = s.co.terms.led(s.Host.UID)
	}
	if s.term == nil || s.term == former {
		*s = JoinStatus{Host: s.Host, Unknown: true}
		return
	}
	s.Leads, s.Unknown = true, false
	s.Keys, s.Next = s.term.joining()
}

// joining returns the number of waits and their earliest deadline. Waits for a rate or concurrency limit are not counted.
func (j *term) joining() (keys int, next time.Time) {
	keys, next = j.Waiting()
	if limited, _ := j.Limited(); keys > limited {
		return keys - limited, next
	}
	return 0, time.Time{}
}

func isLimited(r *backend.Record) bool {
	p, _ := join.PartOf(r)
	return p.IsLimited()
}

// StepOf returns the step whose callback answer w is waiting for, or nil if that step was removed. Normally this is s.Host, but it can be
// another step after the flow is edited.
func (s *JoinStatus) StepOf(w *join.Whole) *flow.Step {
	step, _ := s.Host.StepFor(flow.Steps(flow.ContextOf(w.First.Event).Late.Steps), flow.WayOf(w.First.Event))
	return step
}

// withLatestDeadline updates w's deadline if its link was extended. If the payload store is unavailable, w keeps its original deadline.
func (co *Coordinator) withLatestDeadline(ctx context.Context, w *join.Whole) error {
	if !w.IsLateAnswer() || co.Claims == nil {
		return nil
	}
	n, err := co.Links.Wait(ctx, w.First.Key)
	if err == nil && n != nil && n.Until.Sub(w.First.Deadline) > time.Second {
		w.First.Deadline = n.Until
	}
	return err
}

// Joins returns the joins at the steps that match want, in no particular order. It does not query the backend.
func (co *Coordinator) Joins(want func(*flow.Channel, *flow.Subscription) bool) (all []JoinStatus) {
	for s := range co.Tables.Current().Steps() {
		used, unlisted := co.Engine.HasInbox(s.UID)
		if !used && s.AnswersWithin == 0 && (s.Join == nil || s.Join.Host != s) || !want(s.Channel, s.Subscription) {
			continue
		}
		one := JoinStatus{Host: s, co: co, term: co.terms.led(s.UID)}
		if one.Leads = one.term != nil; one.Leads {
			one.Keys, one.Next = one.term.joining()
		}
		one.unread = !used && !s.StoppedHere()
		one.Unknown = !one.Leads && (used || s.StoppedHere() || unlisted)
		// List a workflow even if no run waits. The lists of all processes get merged, and only the leader knows that nothing waits. If it
		// left the workflow out, the merged status would be Unknown.
		if s.Join != nil || s.AnswersWithin > 0 || s.Workflow != nil || one.Keys > 0 {
			all = append(all, one)
		}
	}
	return all
}

// WaitChoice selects waits of a join. Every field that is set must match.
type WaitChoice struct {
	// Keys are looked up directly, whereas ID and OlderThan require a scan of the journal.
	Keys []join.Key
	// ID matches the human-readable key (join.Part.Subject), or the id of a part's event or run.
	ID        string
	OlderThan time.Duration
	// Limit is the maximum number of waits to select, oldest first. Zero means no limit.
	Limit int
}

// each calls the given function for every selected key, until that function returns false.
func (c *WaitChoice) each(ctx context.Context, host *flow.Step, j *term, show func(join.Key) bool) error {
	keys := c.Keys
	if keys == nil && c.ID == "" && c.OlderThan == 0 && c.Limit > 0 {
		keys = j.Soonest(c.Limit)
	}
	if waiting, _ := j.Waiting(); keys != nil || waiting == 0 {
		for _, k := range keys {
			if !show(k) {
				break
			}
		}
		return nil
	}
	err := j.Each(ctx, func(p *join.Part, r *backend.Record) bool {
		if p.IsLimited() || c.OlderThan > 0 && time.Since(p.Since) < c.OlderThan {
			return false
		}
		if c.ID == "" || p.Subject == join.Short(c.ID) {
			return true
		}
		return j.co.Runs.HasID(host, r, c.ID)
	}, show)
	if err != nil {
		return fmt.Errorf("read the parts that wait: %w", err)
	}
	return nil
}

// Waits returns the parts received so far for each selected wait, without their data. It returns nil unless this process leads.
func (s *JoinStatus) Waits(ctx context.Context, c WaitChoice) (all []*join.Whole, err error) {
	if s.term == nil {
		return nil, nil
	}
	failed := c.each(ctx, s.Host, s.term, func(k join.Key) bool {
		var recs []*backend.Record
		if recs, err = s.term.PartHeaders(ctx, k); len(recs) > 0 && !isLimited(recs[0]) {
			all = append(all, s.co.assemble(s.Host, recs))
		}
		return err == nil && (c.Limit == 0 || len(all) < c.Limit)
	})
	if err == nil {
		err = failed
	}
	for _, w := range all {
		if s.co.withLatestDeadline(ctx, w) != nil {
			break
		}
	}
	return all, err
}

// End ends the selected waits asynchronously, and returns their number. The reason is join.Released or join.Dropped. End does
// nothing unless this process is the leader.
func (s *JoinStatus) End(ctx context.Context, c WaitChoice, why join.Reason) (n int, err error) {
	if s.term == nil {
		return 0, nil
	}
	failed := c.each(ctx, s.Host, s.term, func(k join.Key) bool {
		var ended bool
		if why == join.Released && s.Host.Workflow != nil {
			ended, err = s.releaseRun(ctx, k, c.ID != "")
		} else {
			ended = s.term.EndByHand(k, why)
		}
		if ended {
			n++
		}
		return err == nil && (c.Limit == 0 || n < c.Limit)
	})
	return n, errors.Join(err, failed)
}

// releaseRun unblocks a waiting workflow run for an operator, by giving each pending call an empty answer.
//
// A run that waits only for events needs a fake event instead. That is risky, because the event may mean "cancel". So it is sent only if
// the operator named this specific run (byID).
func (s *JoinStatus) releaseRun(ctx context.Context, mailbox join.Key, byID bool) (released bool, _ error) {
	recs, err := s.term.PartHeaders(ctx, mailbox)
	for _, r := range slices.Backward(recs) {
		run := s.co.pieceFor(s.Host, r)
		if run.Role != join.RunRole || run.Event == nil {
			continue
		}
		names := slices.Collect(LinksOfRun(run.Event).All())
		if len(names) == 0 && byID && run.Keys != "" {
			names = slices.Collect(run.Keys.All())[:1]
		}
		for _, name := range names {
			if err := s.co.sendEmpty(ctx, s.Host, mailbox, name, fmt.Sprint("released-", WakesOf(run.Event)), signalTTL); err != nil {
				return false, err
			}
		}
		return len(names) > 0, nil
	}
	return false, err
}

// WaitingParts returns how many parts wait in a group's journal. It scans the entire journal.
func WaitingParts(ctx context.Context, b backend.Backend, g sidelog.Group) (int64, error) {
	j, err := join.Open(ctx, join.Config{Backend: b, Log: backend.SideLog(g.Log, g.UID, sidelog.JoinJournal)})
	if err != nil {
		return 0, fmt.Errorf("count the parts that wait: %w", err)
	}
	defer j.Close()
	return int64(j.PartCount()), nil
}

// Count returns how many waits a step has of each kind: for a callback (unanswered), for a join (unjoined), and for a rate or concurrency
// limit (limited). At a Parallel's first branch, callbacks share a journal with the join, and count as unjoined.
func (co *Coordinator) Count(uid string) (unanswered, unjoined, limited int64) {
	j, s := co.terms.led(uid), co.Tables.Current().Step(uid)
	if j == nil {
		return 0, 0, 0
	}
	limitedKeys, limitedParts := j.Limited()
	switch keys, _ := j.joining(); {
	case s == nil:
	case s.Workflow != nil:
		unanswered = int64(max(0, j.Runs()-limitedParts))
	case s.Join != nil && s.Join.Host == s:
		unjoined = int64(keys)
	default:
		unanswered = int64(keys)
	}
	return unanswered, unjoined, int64(limitedKeys)
}
