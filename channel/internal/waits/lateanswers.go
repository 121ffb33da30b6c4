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

// A step with AnswersWithin receives a link with each event. If the step responds with 202, the event and the answer later posted
// to the link become the two parts of a join at that step:
//
//	the step responds with 202 --> its input event --------+--> join --> the flow goes on as if the step had just answered
//	POST to the link --> inbox log --> the posted answer --'
//
// This file handles the event, answerlinks.go handles requests to the link, and firstanswer.go picks the winning answer. They
// share state through the payload store: see linknotes.go.

// stepLink is the answer link (the URL for a late answer) that is sent with one call to a step. It implements engine.StepLink.
type stepLink struct {
	LinkURL
	LinkOffer
	links *Links
	task  Task
	step  *flow.Step
}

func (l *stepLink) Attach(req *egress.Request) {
	if l.LinkURL.Attach(req); req.Target.IDPerLink {
		req.Event.ID = fmt.Sprintf("%s.%.8s", req.Event.ID, l.Key) // safe to modify: LinkURL.Attach copied the event
	}
}

// OfferLink opens the link for the next call to s, and saves its key in the task's event. It returns nil if there is no payload
// store, because links are signed with that store's keys.
func (links *Links) OfferLink(t Task, s *flow.Step) (engine.StepLink, engine.Outcome) {
	if links.Claims == nil {
		return nil, engine.Outcome{}
	}
	run, l := flow.ContextOf(t.At().Event), &stepLink{links: links, task: t, step: s}
	var known bool
	if l.Key, known = join.ParseKey(run.Late.Key); !known {
		l.Key = linkKey(t, s, t.At().Event)
	}
	l.Wait.Task, l.Wait.Within = s.StepName(), s.AnswersWithin
	l.Wait.HostAt(s)
	earlier, err := links.Wait(t.Context(), l.Key)
	// A copy of the event may wait at a position from an edit that this process lacks. A second wait elsewhere would never be answered.
	if err == nil && earlier != nil && earlier.host(t.View()) == nil {
		if o := t.AwaitVersion(s, earlier.Steps); o.Verdict != engine.Undecided {
			return nil, o
		}
	}
	if err == nil {
		err = links.offerAfter(t.Context(), t.View(), s, &l.LinkOffer, s.AnswersWithin, earlier)
	}
	if err != nil {
		links.Logger.SayStoreAway(s.UID, "to open their links", err)
		return nil, engine.Outcome{Verdict: engine.StoreAway}
	}
	if !known {
		run.Late.Key = strings.ToUpper(l.Key.String()) // upper case marks the current link format: see needsWaitNote
		t.SetEvent(run.On(t.At().Event))
	}
	l.LinkURL = links.URL(s, run.Late.Key)
	return l, engine.Outcome{}
}

// CloseLink closes e's answer link, if any, and returns e without the link. Call CloseLink when step s answers immediately or
// fails: the step may already have given the link to someone, whose answer must now be refused.
func (links *Links) CloseLink(ctx context.Context, s *flow.Step, e *event.Event) *event.Event {
	late := &flow.ContextIn(e).Late
	if *late == (flow.LateAnswer{}) {
		return e
	}
	// ChoiceAttribute carries an approval step's decision. If no such step comes before s, the sender forged the attribute, so drop it.
	if v := links.Tables.Current(); !v.BehindApproval(v.ByLog(s.Channel.LogName())) {
		e = e.Drop(ChoiceAttribute)
	}
	written := late.Key
	if key, ok := join.ParseKey(written); ok && links.Claims != nil {
		// Duplicates of an event share its link. If n.Until is set, a duplicate got a 202 and is waiting, so leave the link open.
		if n, err := links.Wait(ctx, key); err != nil || n == nil || n.Until.IsZero() {
			if err != nil || links.deleteWait(ctx, key) != nil || !needsWaitNote(written) {
				_ = links.putVerdict(ctx, s, key, linkVerdict{State: linkUnused}) // retried in the background on failure
			}
		}
	}
	return withoutLink(e)
}

// CloseFailedLink is like CloseLink, for an event that becomes a dead letter. If the link was already answered, it cannot be used
// again, so the returned event is changed to get a new link when it is redriven.
func (links *Links) CloseFailedLink(ctx context.Context, s *flow.Step, e *event.Event) *event.Event {
	key, offered := join.ParseKey(flow.ContextOf(e).Late.Key)
	if !offered || links.Claims == nil {
		return links.CloseLink(ctx, s, e)
	}
	n, _ := links.Wait(ctx, key) // errors are ignored; a redrive then reuses the same link
	v, _ := links.verdict(ctx, s, key)
	e = links.CloseLink(ctx, s, e)
	if v.State == LinkAnswered && (n == nil || n.Until.IsZero()) { // the link is used up and no duplicate event waits on it, so give a redrive a new link
		e = flow.RunOf(e).NextRound().On(e)
	}
	return e
}

// withoutLink removes the callback link from e's Context, so that the next step gets a new link.
func withoutLink(e *event.Event) *event.Event {
	run := flow.ContextOf(e)
	run.Late = flow.LateAnswer{}
	return run.On(e)
}

// Promised handles a 202 response, with which a step promises to post its answer later. The Outcome stores the task's event in the journal,
// to wait for that answer.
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
	// Give the join the allowed choices, so that it can validate the answer too. The callback endpoint does not always do so: the answer
	// may come before PutWait below has stored the choices, or reach an older release.
	part.Reason, l.Wait.Until = strings.Join(l.Wait.Choices, ","), part.Deadline
	if !l.Settled {
		l.Wait.Entry, l.Wait.Promised = flow.RunOf(t.At().Event).Entry, part.Since
		_ = l.links.PutWait(t.Context(), l.Key, &l.Wait, within) // if this fails, the answer is still validated later, by the join
	}
	run := Branches{}.TakenBy(s, t.At().Event)
	run.Late.Steps, run.Late.Replies = string(l.Wait.Steps), strconv.Itoa(t.Chain().RepliesLeft)
	t.Chain().Ran = append(t.Chain().Ran, s.UID)
	return engine.Outcome{Verdict: engine.MustDetour, Detour: &pendingPart{Part: part, event: run.On(t.At().Event), host: host.UID}}
}

// endLink closes the answer link of the wait that this task is ending, and returns true. If the link's deadline was extended in
// the meantime, it lets the wait continue instead, and returns false.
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
		return engine.EndAs(flow.Completed) // drop the answer: no event waits for it, as the step answered directly or the wait ended
	}
	late, e := flow.ContextOf(accepted.Event).Late, withoutLink(accepted.Event)
	t.Chain().RepliesLeft, _ = strconv.Atoi(late.Replies) // needs no validation, because it comes from the signed Context
	t.lease().id, t.Chain().Started, t.Chain().Replay = e.ID, time.Now(), e.Get(letters.ReplayAttribute)
	o := lateOutcome(s, w, t.lease().Reason, e)
	if o.Earlier = true; posted.Outcome != join.Lost || posted.IsFailure() {
		t.reportJoined(s, w, cmp.Or(o.Answer, e))
	}
	if o.Answer != nil {
		// The sender may have forged an approval decision on the input event. Drop that attribute, so that the answer does not inherit it.
		e = e.Drop(ChoiceAttribute)
	}
	// The callback URL is used up. If e is later redriven, it needs a new URL and idempotency key, which NextRound ensures.
	e = flow.RunOf(e).AfterWait(accepted.Key).NextRound().On(e)
	if s.Channel.Trigger != nil && o.Answer != nil && (posted.Outcome == join.Missing || posted.Event.Type == ChoiceType) {
		run := flow.ContextOf(e)
		run.ChosenAt += " " + s.UID
		e = run.On(e)
	}
	return o.At(s, engine.Position{Event: e, Steps: flow.Steps(late.Steps), Travel: flow.Stored})
}

// lateOutcome returns the result of a step that promised to answer e by callback: its answer, or a failure such as a timeout.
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
	case isChoice && (posted.Event.Payload != nil || !notation.IsChoice(chosen)): // reject a malformed choice, which older releases let anyone post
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

// noAnswerError reports that no answer was posted within the given duration.
type noAnswerError time.Duration

func (e noAnswerError) Error() string { return "no answer within " + time.Duration(e).String() }
func (noAnswerError) Timeout() bool   { return true }
