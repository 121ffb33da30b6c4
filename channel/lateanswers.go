package channel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/choice"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/internal/base/duration"
)

// A step with AnswersWithin gets a link with each event. If it says 202, the event and the answer that somebody
// posts to the link are the two parts of a join at that step:
//
//	event --> step says 202 ------> part --+--> the task goes on as if the step had answered
//	POST to the link --> the inbox -> part --'
//
// This file has the event's side. The link's side is in answerlinks.go, and firstanswer.go has the leader's choice
// among answers. They meet in the notes of linknotes.go.
const (
	// LateAnswerPath begins the paths of the links. No namespace can have this name, so that it can be published alone.
	LateAnswerPath = "/_answer/"
	// LinkAttribute has the link.
	LinkAttribute = "answerlink"
	// ChoiceAttribute has the choice that a person has made, on the event that then goes on.
	ChoiceAttribute = "answer"
	// PlainAnswerType is the type of an answer that was posted without a CloudEvent.
	PlainAnswerType = "dev.sidestep.answer"
	// choiceType is the type of an answer that is only a choice, on its way to its event.
	choiceType = "dev.sidestep.choice"

	// maxLinkText limits a step's text for the page of its link, in bytes.
	maxLinkText = 2000
)

// termFields are the headers of a 202 in which a step sets the terms of its link: see termsOf.
var termFields = []string{"sidestep-answer-within", "sidestep-answer-choices", "sidestep-answer-text"}

// offeredLink is the link of one attempt.
type offeredLink struct {
	key  join.Key
	wait waitNote
	// settled: the event has come twice, and its first copy has begun the wait or ended it.
	settled bool
}

// offerLink opens the link that s is about to get, and gives the event at hand its key. A failure of the payload store
// does not hold up the step: see linknotes.go.
func (t *task) offerLink(s *flow.Step) *offeredLink {
	run, l := flow.ContextOf(t.at.event), new(offeredLink)
	var known bool
	if l.key, known = join.ParseKey(run.Late.Key); !known {
		l.key = t.in.linkKey(s, t.at.event)
	}
	l.wait.Task, l.wait.Within = s.StepName(), s.AnswersWithin
	l.wait.placeAt(s)
	err := t.r.d.noteOffer(t.r.work, t.view, s, l, s.AnswersWithin)
	if !known {
		if run.Late.Key = l.key.String(); err == nil {
			run.Late.Key = strings.ToUpper(run.Late.Key)
		}
		t.mark(run.On(t.at.event))
	}
	return l
}

func (d *Dispatcher) noteOffer(ctx context.Context, view *View, s *flow.Step, l *offeredLink, within time.Duration) error {
	notes := d.linkNotes()
	earlier, err := notes.wait(ctx, l.key)
	if err != nil {
		return err
	}
	v, err := notes.verdict(ctx, s, l.key)
	if err == nil && v.state == linkUnused { // the step is called again, as after a crash, and may say 202 this time
		v = linkVerdict{}
		err = notes.putVerdict(ctx, s, l.key, v)
	}
	// After an edit, an earlier answer or copy of the event is still in the journal of the step's former subscription.
	if host := earlier.host(view); host != nil && (!host.Removed() || v.state != LinkOpen) {
		l.wait = *earlier
	}
	if l.settled = v.state != LinkOpen || !l.wait.Until.IsZero(); err != nil || l.settled {
		return err
	}
	return notes.putWait(ctx, l.key, &l.wait, within)
}

// withLink returns e as the step s gets it.
func (d *Dispatcher) withLink(s *flow.Step, e *event.Event) *event.Event {
	e = e.With(event.Attribute{Name: LinkAttribute, Value: d.linkOfToken(d.linkToken(s, e))})
	if s.Subscriber.IDPerLink {
		e.ID = fmt.Sprintf("%s.%.8s", e.ID, strings.ToLower(flow.ContextOf(e).Late.Key)) // With has made a copy
	}
	return e
}

func (d *Dispatcher) linkOfToken(token string) string {
	return cmp.Or(*d.answerBase.Load(), d.Claims.LinkBase()) + LateAnswerPath + token
}

func (d *Dispatcher) linkToken(s *flow.Step, e *event.Event) string {
	return d.Claims.Room().Token(flow.ContextOf(e).Late.Key + s.UID)
}

// answersLate reports whether s gets links. They are signed with the keys of the payload store.
func (d *Dispatcher) answersLate(s *flow.Step) bool { return s.AnswersWithin > 0 && d.Claims != nil }

// closeLink returns the event at hand without its link. If it has one, s has answered at once or has failed, and may
// have given the link away.
func (t *task) closeLink(s *flow.Step) *event.Event {
	late := &flow.ContextIn(t.at.event).Late
	if *late == (flow.LateAnswer{}) {
		return t.at.event
	}
	written := late.Key
	if key, ok := join.ParseKey(written); ok && t.r.d.Claims != nil {
		notes := t.r.d.linkNotes()
		// If a copy of the event waits, the link is that copy's.
		if n, err := notes.wait(t.r.work, key); err != nil || n == nil || n.Until.IsZero() {
			if err != nil || notes.deleteWait(t.r.work, key) != nil || !needsWaitNote(written) {
				_ = notes.putVerdict(t.r.work, s, key, linkVerdict{state: linkUnused}) // it is tried again in the background
			}
		}
	}
	return withoutLink(t.at.event)
}

// closeFailedLink is closeLink for an event that becomes a dead letter. If its link was answered before the step failed, the
// link is spent, and the redrive needs a new one.
func (t *task) closeFailedLink(s *flow.Step) *event.Event {
	key, offered := join.ParseKey(flow.ContextOf(t.at.event).Late.Key)
	if !offered || t.r.d.Claims == nil {
		return t.closeLink(s)
	}
	notes := t.r.d.linkNotes()
	n, _ := notes.wait(t.r.work, key) // without the store the link stays as it is
	v, _ := notes.verdict(t.r.work, s, key)
	e := t.closeLink(s)
	if v.state == LinkAnswered && (n == nil || n.Until.IsZero()) { // else a copy of the event has the answer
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

// termsOf reads the terms that the step s has set in its 202, and returns how long the wait lasts. Choices that cannot be read
// are an error, as the link would take any answer.
func (d *Dispatcher) termsOf(s *flow.Step, most time.Duration, res *egress.Result, n *waitNote) (within time.Duration, err error) {
	var fields [3]string
	copy(fields[:], res.Fields)
	if within = most; fields[0] != "" {
		if promised, err := duration.Parse(fields[0]); err == nil && promised > 0 {
			within = min(within, promised)
		} else if d.joins.mayWarn(s.UID) {
			d.Logger.Warn("a step's Sidestep-Answer-Within cannot be read, so its events wait for as long as its annotation says: want a time such as 90s, 2h or 3d",
				"subscription", s.FullName(), "step", s.StepName(), "value", fmt.Sprintf("%.64s", fields[0]))
		}
	}
	if n.Choices, err = choice.ParseList(fields[1]); err != nil {
		return 0, fmt.Errorf("%w: Sidestep-Answer-Choices: %w", egress.ErrReply, err)
	}
	if n.Text, err = url.PathUnescape(fields[2]); err != nil {
		n.Text = fields[2] // as in "10% off"
	}
	n.Text = strings.ToValidUTF8(n.Text[:min(len(n.Text), maxLinkText)], "")
	return within, nil
}

// promised returns the event at hand as the part that waits for the answer that s has promised by a 202.
func (t *task) promised(s *flow.Step, l *offeredLink, res *egress.Result) outcome {
	within, err := t.r.d.termsOf(s, s.AnswersWithin, res, &l.wait)
	if err != nil {
		return refusedAt("", res.Status, err)
	}
	t.r.d.linkNotes().followMove(t.r.work, l.key, &l.wait, t.view)
	host := l.wait.host(t.view)
	if host == nil {
		host = s
		l.wait.placeAt(s)
	}
	part := join.AcceptedPart(l.key, t.at.event.ID, time.Now(), within)
	// The part has the choices too: an answer may come before the note, or to an older release.
	part.Reason, l.wait.Until = strings.Join(l.wait.Choices, ","), part.Deadline
	if !l.settled {
		_ = t.r.d.linkNotes().putWait(t.r.work, l.key, &l.wait, within) // else the join alone holds answers to the terms
	}
	run := takenBy(s, t.at.event)
	run.Late.Steps, run.Late.Replies = string(l.wait.Steps), strconv.Itoa(t.chain.repliesLeft)
	t.chain.ran = append(t.chain.ran, s.UID)
	return outcome{verdict: becamePart, part: &pendingPart{Part: part, event: run.On(t.at.event), host: host.UID}}
}

// endLink closes the link of the task's wait, before the event goes on. It reports false if the link was given more time: then
// the wait goes on, and is no longer the task's.
func (t *task) endLink(s *flow.Step, w *join.Whole) (ended bool, _ error) {
	c, accepted, posted := t.in.wait, &w.Pieces[0], &w.Pieces[1]
	if accepted.Outcome == join.Missing || t.r.d.Claims == nil {
		return true, nil
	}
	notes, v := t.r.d.linkNotes(), linkVerdict{LinkAnswered, posted.Subject}
	if posted.Outcome == join.Missing {
		v = linkVerdict{state: LinkOver}
	}
	if c.Reason == join.TimedOut {
		n, err := notes.wait(t.r.work, c.Key)
		if err != nil {
			return false, err
		}
		if n != nil && n.Until.After(time.Now()) {
			c.term.Postpone(c.Claim, n.Until)
			t.in.wait = nil
			return false, nil
		}
		if n != nil && n.Until.Sub(accepted.Deadline) > time.Second {
			accepted.Deadline = accepted.Since.Add(n.Until.Sub(accepted.Since).Round(time.Second))
		}
	}
	return true, notes.end(t.r.work, s, c.Key, flow.ContextOf(accepted.Event).Late, v)
}

// endLateWait returns the outcome of the event that has waited for a late answer at s.
func (t *task) endLateWait(s *flow.Step, w *join.Whole) outcome {
	accepted, posted := &w.Pieces[0], &w.Pieces[1]
	if accepted.Outcome == join.Missing {
		t.in.wait.Reason = join.Late
		return endAs(Completed) // the step has answered in another way, or the event has gone on long ago
	}
	late, e := flow.ContextOf(accepted.Event).Late, withoutLink(accepted.Event)
	t.chain.repliesLeft, _ = strconv.Atoi(late.Replies) // it is signed
	t.in.wait.id, t.chain.started, t.in.replay = e.ID, time.Now(), e.Get(ReplayAttribute)
	o := lateOutcome(s, w, t.in.wait.Reason, e)
	if o.earlier = true; posted.Outcome != join.Lost || posted.IsFailure() {
		t.hops.tellJoined(s, w, cmp.Or(o.answer, e))
	}
	if o.answer != nil {
		e = e.Drop(ChoiceAttribute) // the event's sender must not make the choice, not by Channel.Carry either
	}
	// The link is spent. If e becomes a dead letter, even after an answer, its redrive needs a new link and a new key.
	e = flow.RunOf(e).AfterWait(accepted.Key).NextRound().On(e)
	if s.Channel.Trigger != nil && o.answer != nil && (posted.Outcome == join.Missing || posted.Event.Type == choiceType) {
		run := flow.ContextOf(e)
		run.ChosenAt += " " + s.UID
		e = run.On(e)
	}
	return o.at(s, place{event: e, steps: flow.Steps(late.Steps), travel: Stored})
}

// lateOutcome returns the answer of s to e, or its failure, as the two parts of a wait give it.
func lateOutcome(s *flow.Step, w *join.Whole, why join.Reason, e *event.Event) outcome {
	accepted, posted := &w.Pieces[0], &w.Pieces[1]
	switch {
	case why == join.Full:
		return refusedAt("", 0, &join.IncompleteError{Reason: why, Whole: w})
	case posted.Outcome == join.Missing && why == join.Released:
		return answeredWith(e.Drop(ChoiceAttribute))
	case posted.Outcome == join.Missing:
		return refusedAt("", 0, noAnswerError(accepted.Deadline.Sub(accepted.Since)))
	case posted.IsFailure():
		return refusedAt("", 0, errors.New(strings.TrimSuffix("it has reported failure: "+posted.Reason, ": ")))
	case posted.Outcome == join.Lost:
		return refusedAt("", 0, fmt.Errorf("%w: %s", egress.ErrReply, posted.Reason))
	}
	chosen, isChoice := string(posted.Event.Data), posted.Event.Type == choiceType
	switch {
	case isChoice && (posted.Event.Payload != nil || !choice.Valid(chosen)): // an older release has let an event of our type in
		return refusedAt("", 0, fmt.Errorf("%w: the type %s is Sidestep's own", egress.ErrReply, choiceType))
	case accepted.Reason != "" && (!isChoice || !slices.Contains(strings.Split(accepted.Reason, ","), chosen)):
		return refusedAt("", 0, fmt.Errorf("%w: it is none of the choices %s", egress.ErrReply, accepted.Reason))
	case isChoice && chosen == "":
		return answeredWith(e.Drop(ChoiceAttribute))
	case isChoice:
		return answeredWith(e.With(event.Attribute{Name: ChoiceAttribute, Value: chosen}))
	}
	answer := payload.WithoutOriginLink(s.Channel, posted.Event.Drop(LinkAttribute))
	answer.Continue(e)
	return answeredWith(answer)
}

// noAnswerError says that nobody has posted an answer within a time.
type noAnswerError time.Duration

func (e noAnswerError) Error() string { return "no answer within " + time.Duration(e).String() }
func (noAnswerError) Timeout() bool   { return true }

// isPromise reports whether a step that answers late has said that its answer will come.
func isPromise(res *egress.Result) bool { return res.Err == nil && res.Status == http.StatusAccepted }
