package waits

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// This file shows operators the waits of the joins that this process leads, and ends waits for them.

// JoinStatus is this process's view of a join.
type JoinStatus struct {
	// Host is the step that has the join's side logs. Its Join is nil if parts are left of a join that was removed.
	Host *flow.Step
	// Leads: this process has the journal open. Unknown: it has not, and parts may wait.
	Leads, Unknown bool
	// Keys wait, and Next is when the first wait ends.
	Keys int
	Next time.Time

	co   *Coordinator
	term *term
	// unread: this process has not seen side logs of the join, and would read them.
	unread bool
}

// openWait is how long Refresh waits for a journal to be opened.
const openWait = 5 * time.Second

// Refresh has the status include the parts that others have put into the journal: a former process, a move to another
// backend, or the return of a deleted flow. While the backend is away it stays as it is.
func (s *JoinStatus) Refresh(ctx context.Context) {
	former, end := s.term, time.Now().Add(openWait)
	switch {
	case former != nil:
		if !errors.Is(former.CatchUp(ctx), join.ErrMoved) {
			s.Keys, s.Next = former.joining()
			return
		}
	case !s.unread: // after a move this process leads again within moments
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

// joining is Waiting without the keys that wait for a limit.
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

// StepOf returns the step whose late answer w waits for. After an edit of the flow that need not be the Host. It is nil
// if the step was removed.
func (s *JoinStatus) StepOf(w *join.Whole) *flow.Step {
	step, _ := s.Host.StepFor(flow.Steps(flow.ContextOf(w.First.Event).Late.Steps), flow.WayOf(w.First.Event))
	return step
}

// withLatestDeadline gives the wait for a late answer the time that its link was given. Without the payload store it
// keeps its first deadline.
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

// Joins returns the joins whose hosts are wanted, in no particular order. It asks the backend nothing.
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
		if s.Join != nil || s.AnswersWithin > 0 || one.Keys > 0 {
			all = append(all, one)
		}
	}
	return all
}

// WaitChoice chooses among the waits of a join. Every field that is set must match.
type WaitChoice struct {
	// Keys are found at once. For ID and OlderThan the journal is read.
	Keys []join.Key
	// ID is the key as people know it (join.Part.Subject), or the id of a part's event or run.
	ID        string
	OlderThan time.Duration
	// Limit is the most that are chosen, the oldest first. 0: all.
	Limit int
}

// each calls show with the keys that are chosen, until show returns false.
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

// Waits returns the parts that have come for each of the chosen keys that wait, without their data. There are
// none unless this process leads.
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

// End has the chosen waits end at once, for the reason join.Released or join.Dropped, and returns how many they
// are. It does not wait for that. There are none unless this process leads. A workflow's run cannot be released: its
// task would have no output.
func (s *JoinStatus) End(ctx context.Context, c WaitChoice, why join.Reason) (n int, err error) {
	if s.term == nil || why == join.Released && s.Host.Workflow != nil {
		return 0, nil
	}
	err = c.each(ctx, s.Host, s.term, func(k join.Key) bool {
		if s.term.EndByHand(k, why) {
			n++
		}
		return c.Limit == 0 || n < c.Limit
	})
	return n, err
}

// WaitingParts returns how many parts wait in the journal of a group. It reads the journal once through.
func WaitingParts(ctx context.Context, b backend.Backend, g sidelog.Group) (int64, error) {
	j, err := join.Open(ctx, join.Config{Backend: b, Log: backend.SideLog(g.Log, g.UID, sidelog.JoinJournal)})
	if err != nil {
		return 0, fmt.Errorf("count the parts that wait: %w", err)
	}
	defer j.Close()
	return int64(j.PartCount()), nil
}

// Count counts the keys that wait at a step. The first branch of a Parallel that also answers late has both kinds in
// one journal, and they all count as unjoined.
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
