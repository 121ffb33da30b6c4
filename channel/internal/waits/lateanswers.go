package waits

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// A step with AnswersWithin gets a link with each event. If it says 202, the event and the answer that somebody
// posts to the link are the two parts of a join at that step:
//
//	event --> step says 202 ------> part --+--> the task goes on as if the step had answered
//	POST to the link --> the inbox -> part --'
//
// This file has the event's side. The link's side is in answerlinks.go, and firstanswer.go has the leader's choice
// among answers. They meet in the notes of linknotes.go.

// stepLink is the link of one attempt at a step. It implements engine.StepLink.
type stepLink struct {
	LinkURL
	LinkOffer
	links *Links
	task  Task
	step  *flow.Step
}

func (l *stepLink) Attach(req *egress.Request) {
	if l.LinkURL.Attach(req); req.Target.IDPerLink {
		req.Event.ID = fmt.Sprintf("%s.%.8s", req.Event.ID, l.Key) // the event is a copy by now
	}
}

// OfferLink opens the link that s is about to get, and gives the event at hand its key. Without a payload store, whose
// keys sign them, there are no links.
func (links *Links) OfferLink(t Task, s *flow.Step) (engine.StepLink, error) {
	if links.Claims == nil {
		return nil, nil
	}
	run, l := flow.ContextOf(t.At().Event), &stepLink{links: links, task: t, step: s}
	var known bool
	if l.Key, known = join.ParseKey(run.Late.Key); !known {
		l.Key = linkKey(t, s, t.At().Event)
	}
	l.Wait.Task, l.Wait.Within = s.StepName(), s.AnswersWithin
	l.Wait.HostAt(s)
	if err := links.Offer(t.Context(), t.View(), s, &l.LinkOffer, s.AnswersWithin); err != nil {
		return nil, err
	}
	if !known {
		run.Late.Key = strings.ToUpper(l.Key.String()) // see needsWaitNote
		t.SetEvent(run.On(t.At().Event))
	}
	l.LinkURL = links.URL(s, run.Late.Key)
	return l, nil
}

// CloseLink returns e without its link. If it has one, s has answered at once or has failed, and may
// have given the link away.
func (links *Links) CloseLink(ctx context.Context, s *flow.Step, e *event.Event) *event.Event {
	late := &flow.ContextIn(e).Late
	if *late == (flow.LateAnswer{}) {
		return e
	}
	// Before a flow's first approval, only the sender can have made a choice. Channel.Carry must not take it past that step.
	if v := links.Tables.Current(); !v.BehindApproval(v.ByLog(s.Channel.LogName())) {
		e = e.Drop(ChoiceAttribute)
	}
	written := late.Key
	if key, ok := join.ParseKey(written); ok && links.Claims != nil {
		// If a copy of the event waits, the link is that copy's.
		if n, err := links.Wait(ctx, key); err != nil || n == nil || n.Until.IsZero() {
			if err != nil || links.deleteWait(ctx, key) != nil || !needsWaitNote(written) {
				_ = links.putVerdict(ctx, s, key, linkVerdict{State: linkUnused}) // it is tried again in the background
			}
		}
	}
	return withoutLink(e)
}

// CloseFailedLink is CloseLink for an event that becomes a dead letter. If its link was answered before the step failed, the
// link is spent, and the redrive needs a new one.
func (links *Links) CloseFailedLink(ctx context.Context, s *flow.Step, e *event.Event) *event.Event {
	key, offered := join.ParseKey(flow.ContextOf(e).Late.Key)
	if !offered || links.Claims == nil {
		return links.CloseLink(ctx, s, e)
	}
	n, _ := links.Wait(ctx, key) // without the store the link stays as it is
	v, _ := links.verdict(ctx, s, key)
	e = links.CloseLink(ctx, s, e)
	if v.State == LinkAnswered && (n == nil || n.Until.IsZero()) { // else a copy of the event has the answer
		e = flow.RunOf(e).NextRound().On(e)
	}
	return e
}

// withoutLink returns an event that is through with its step. Another step gets another link.
func withoutLink(e *event.Event) *event.Event {
	run := flow.ContextOf(e)
	run.Late = flow.LateAnswer{}
	return run.On(e)
}

// Promised returns the event at hand as the part that waits for the answer that its step has promised by a 202.
func (l *stepLink) Promised(res *egress.Result) engine.Outcome {
	t, s := l.task, l.step
	within, err := l.links.ReadTerms(s, s.AnswersWithin, res, &l.Wait)
	if err != nil {
		return engine.RefusedAt("", res.Status, err)
	}
	l.links.followMove(t.Context(), l.Key, &l.Wait, t.View())
	host := l.Wait.host(t.View())
	if host == nil {
		host = s
		l.Wait.HostAt(s)
	}
	part := join.AcceptedPart(l.Key, t.At().Event.ID, time.Now(), within)
	// The part has the choices too: an answer may come before the note, or to an older release.
	part.Reason, l.Wait.Until = strings.Join(l.Wait.Choices, ","), part.Deadline
	if !l.Settled {
		l.Wait.Entry, l.Wait.Promised = flow.RunOf(t.At().Event).Entry, part.Since
		_ = l.links.PutWait(t.Context(), l.Key, &l.Wait, within) // without the note the join still checks the answer, only later
	}
	run := Branches{}.TakenBy(s, t.At().Event)
	run.Late.Steps, run.Late.Replies = string(l.Wait.Steps), strconv.Itoa(t.Chain().RepliesLeft)
	t.Chain().Ran = append(t.Chain().Ran, s.UID)
	return engine.Outcome{Verdict: engine.MustDetour, Detour: &pendingPart{Part: part, event: run.On(t.At().Event), host: host.UID}}
}

// endLink closes the link of the task's wait, before the event goes on. It reports false if the link was given more time: then
// the wait goes on, and is no longer the task's.
func (t joinTask) endLink(s *flow.Step, w *join.Whole) (ended bool, _ error) {
	c, accepted, posted := t.lease(), &w.Pieces[0], &w.Pieces[1]
	if accepted.Outcome == join.Missing || t.co.Claims == nil {
		return true, nil
	}
	notes, v := t.co.Links, linkVerdict{State: LinkAnswered, Answer: posted.Subject}
	if posted.Outcome == join.Missing {
		v = linkVerdict{State: LinkOver}
	}
	if c.Reason == join.TimedOut {
		n, err := notes.Wait(t.Context(), c.Key)
		if err != nil {
			return false, err
		}
		if n != nil && n.Until.After(time.Now()) {
			c.term.Postpone(c.Claim, n.Until)
			c.over = true
			return false, nil
		}
		if n != nil && n.Until.Sub(accepted.Deadline) > time.Second {
			accepted.Deadline = accepted.Since.Add(n.Until.Sub(accepted.Since).Round(time.Second))
		}
	}
	return true, notes.end(t.Context(), s, c.Key, flow.ContextOf(accepted.Event).Late, v)
}

// endLateWait returns the outcome of the event that has waited for a late answer at s.
func (t joinTask) endLateWait(s *flow.Step, w *join.Whole) engine.Outcome {
	accepted, posted := &w.Pieces[0], &w.Pieces[1]
	if accepted.Outcome == join.Missing {
		t.lease().Reason = join.Late
		return engine.EndAs(flow.Completed) // the step has answered in another way, or the event has gone on long ago
	}
	late, e := flow.ContextOf(accepted.Event).Late, withoutLink(accepted.Event)
	t.Chain().RepliesLeft, _ = strconv.Atoi(late.Replies) // it is signed
	t.lease().id, t.Chain().Started, t.Chain().Replay = e.ID, time.Now(), e.Get(letters.ReplayAttribute)
	o := lateOutcome(s, w, t.lease().Reason, e)
	if o.Earlier = true; posted.Outcome != join.Lost || posted.IsFailure() {
		t.tellJoined(s, w, cmp.Or(o.Answer, e))
	}
	if o.Answer != nil {
		e = e.Drop(ChoiceAttribute) // the event's sender must not make the choice, not by Channel.Carry either
	}
	// The link is spent. If e becomes a dead letter, even after an answer, its redrive needs a new link and a new key.
	e = flow.RunOf(e).AfterWait(accepted.Key).NextRound().On(e)
	if s.Channel.Trigger != nil && o.Answer != nil && (posted.Outcome == join.Missing || posted.Event.Type == ChoiceType) {
		run := flow.ContextOf(e)
		run.ChosenAt += " " + s.UID
		e = run.On(e)
	}
	return o.At(s, engine.Position{Event: e, Steps: flow.Steps(late.Steps), Travel: flow.Stored})
}

// lateOutcome returns the answer of s to e, or its failure, as the two parts of a wait give it.
func lateOutcome(s *flow.Step, w *join.Whole, why join.Reason, e *event.Event) engine.Outcome {
	accepted, posted := &w.Pieces[0], &w.Pieces[1]
	switch {
	case why == join.Full:
		return engine.RefusedAt("", 0, &join.IncompleteError{Reason: why, Whole: w})
	case posted.Outcome == join.Missing && why == join.Released:
		return engine.AnsweredWith(e.Drop(ChoiceAttribute))
	case posted.Outcome == join.Missing:
		return engine.RefusedAt("", 0, noAnswerError(accepted.Deadline.Sub(accepted.Since)))
	case posted.IsFailure():
		return engine.RefusedAt("", 0, errors.New(strings.TrimSuffix("it has reported failure: "+posted.Reason, ": ")))
	case posted.Outcome == join.Lost:
		return engine.RefusedAt("", 0, fmt.Errorf("%w: %s", egress.ErrReply, posted.Reason))
	}
	chosen, isChoice := string(posted.Event.Data), posted.Event.Type == ChoiceType
	switch {
	case isChoice && (posted.Event.Payload != nil || !notation.IsChoice(chosen)): // an older release has let an event of our type in
		return engine.RefusedAt("", 0, fmt.Errorf("%w: the type %s is Sidestep's own", egress.ErrReply, ChoiceType))
	case accepted.Reason != "" && (!isChoice || !slices.Contains(strings.Split(accepted.Reason, ","), chosen)):
		return engine.RefusedAt("", 0, fmt.Errorf("%w: it is none of the choices %s", egress.ErrReply, accepted.Reason))
	case isChoice && chosen == "":
		return engine.AnsweredWith(e.Drop(ChoiceAttribute))
	case isChoice:
		return engine.AnsweredWith(e.With(event.Attribute{Name: ChoiceAttribute, Value: chosen}))
	}
	answer := payload.WithoutOriginLink(s.Channel, posted.Event.Drop(LinkAttribute))
	answer.Continue(e)
	return engine.AnsweredWith(answer)
}

// noAnswerError says that nobody has posted an answer within a time.
type noAnswerError time.Duration

func (e noAnswerError) Error() string { return "no answer within " + time.Duration(e).String() }
func (noAnswerError) Timeout() bool   { return true }
