package waits

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// This file handles HTTP requests to callback links. Any dispatcher may receive such a request, and appends the answer to a log, the step's
// inbox. If a link gets several answers, the first in the inbox wins.
//
// One process, the leader, consumes the inbox. Before it acks the winning answer, it stores a "verdict" that names the winner. So a
// dispatcher can always find the winner, in the verdict or in the inbox, even while there is no leader:
//
//  1. It stores its answer, and waits briefly for the verdict.
//  2. If none comes, it looks up the link's first answer in the inbox.
//  3. It checks for a verdict again, because the leader may have acked the winner meanwhile.
//  4. If there is still none, the answer from step 2 wins, and the dispatcher stores that verdict itself.

// verdictWait is how long a POST to a callback link waits for the leader to decide whether its answer is the link's first, and so counts.
const verdictWait = time.Second

// Link describes the URL to which a step's late answer is posted.
type Link struct {
	// Channel is the channel in which the event waits, and Step is the name of the step.
	Channel *flow.Channel
	Step    string
	State   LinkState
	// Text is the message that the step supplied for the link's web page.
	Text string

	choices string // the allowed answers, comma-separated
	token   string // the link's signed text
	key     join.Key
	host    *flow.Step
	within  time.Duration // the longest time that the step may take to answer (flow.Step.AnswersWithin)
	wait    *LinkWait     // where and until when the event waits; nil if that is not stored
}

// OpenLink returns the Link of a path that begins with LateAnswerPath.
func (co *Coordinator) OpenLink(ctx context.Context, path string) (*Link, error) {
	if co.Claims == nil {
		return nil, ErrNoLink
	}
	token, err := co.Claims.Room().ParseToken(strings.TrimPrefix(path, LateAnswerPath))
	if err != nil || len(token) < keyLength {
		return nil, ErrNoLink
	}
	l, err := co.linkOf(ctx, token)
	if err == nil && l.State == LinkOpen {
		err = co.checkRun(ctx, l)
	}
	if err != nil {
		return nil, err
	}
	return l, nil
}

// keyLength is the length of the hex key at the start of a link's token. The rest of the token is a subscription UID.
const keyLength = 2 * len(join.Key{})

func (co *Coordinator) linkOf(ctx context.Context, token string) (l *Link, err error) {
	l = &Link{token: token}
	l.key, _ = join.ParseKey(token[:keyLength]) // cannot fail: the token's signature was verified
	// The order of the reads matters. Closing a link first writes the verdict (how the wait ended), and then marks the wait as closed. By
	// reading the wait first, we never see a closed wait without its verdict.
	if l.wait, err = co.Links.Wait(ctx, l.key); err != nil {
		return nil, err
	}
	v, over := co.Tables.Current(), l.wait.isOver() || l.wait == nil && needsWaitNote(token[:keyLength])
	if l.host = l.wait.host(v); l.host == nil && (over || l.wait == nil) {
		l.host = v.Step(token[keyLength:])
	}
	switch {
	case l.host == nil && (l.wait == nil || over && l.wait.Log == ""): // an empty Log means that the event was dropped
		return nil, ErrLinkGone
	// The event has stopped waiting for its callback, and its step is missing from the table, perhaps only briefly. If the link was
	// answered, tell the client that, rather than that the link is gone.
	case l.host == nil && over:
		verdict, err := co.Links.verdictIn(ctx, l.wait.namespace(), l.key)
		if err == nil && verdict.State == LinkAnswered {
			return nil, ErrLinkAnswered
		}
		return nil, cmp.Or(err, ErrLinkGone)
	case l.host != nil && l.host.Channel.Moved:
		return nil, flow.ErrLogMoved
	case l.host == nil, !over && co.isUnowned(ctx, v, l.wait):
		return nil, ErrLinkAway
	}
	verdict, err := co.Links.verdict(ctx, l.host, l.key)
	if err != nil {
		return nil, err
	}
	if co.Runs.CancelledWaits()[l.key.String()] { // override the stored verdict, which expires sooner than the cancellation
		verdict.State = LinkCancelled
	}
	if l.State = verdict.State; l.State == linkUnused || l.State == LinkOpen && over {
		l.State = LinkOver
	}
	l.Channel, l.Step, l.within = l.host.Channel, l.host.StepName(), l.host.AnswersWithin
	if l.wait == nil {
		return l, nil
	}
	if l.State == LinkOpen {
		l.Text, l.choices = l.wait.Text, strings.Join(l.wait.Choices, ",")
	}
	if step, _ := l.host.For(l.wait.Steps); step != nil && !l.wait.Displaced && l.wait.Mailbox == "" {
		l.Step, l.within = step.StepName(), step.AnswersWithin
	} else { // a workflow task or a removed step is not in the table, so use the name and timeout stored with the wait
		l.Step, l.within = cmp.Or(l.wait.Task, RemovedBranch), l.wait.Within
	}
	return l, nil
}

// isUnowned reports whether the waiting event is stranded: its subscription was deleted, but the consumer group still exists. No answer can
// reach the event, even if a subscription of the same name is created. It returns false for a nil wait.
func (co *Coordinator) isUnowned(ctx context.Context, v *flow.View, wait *LinkWait) bool {
	if wait == nil || v.Step(wait.UID) != nil {
		return false
	}
	_, err := co.Backend.Lag(ctx, wait.Log, wait.UID)
	return err == nil
}

// Err returns ErrLinkAnswered or ErrLinkOver unless the link is open.
func (l *Link) Err() error {
	switch l.State {
	case LinkOpen:
		return nil
	case LinkAnswered:
		return ErrLinkAnswered
	case LinkCancelled:
		return ErrLinkCancelled
	}
	return ErrLinkOver
}

// Early reports whether our HTTP call to the step has yet to return. An answer posted to the link now counts only if that call returns 202.
func (l *Link) Early() bool { return l.wait != nil && l.wait.Until.IsZero() }

// Choices returns the answers that the link accepts, or nil if it accepts any answer.
func (l *Link) Choices() []string {
	if l.choices == "" {
		return nil
	}
	return strings.Split(l.choices, ",")
}

// Choice builds the answer for a decision, such as an approval. The flow then continues with the event that the step received. A non-empty
// choice is added to that event as ChoiceAttribute.
func (l *Link) Choice(choice string) *event.Event {
	return &event.Event{SpecVersion: "1.0", ID: l.key.String(), Source: LateAnswerPath, Type: ChoiceType, Data: []byte(choice)}
}

// Plain returns the answer for data that was posted without a CloudEvent.
func (l *Link) Plain(contentType string, data []byte) *event.Event {
	return &event.Event{
		SpecVersion: "1.0", ID: l.key.String(), Source: LateAnswerPath, Type: PlainAnswerType, DataContentType: contentType, Data: data,
	}
}

// TryAnswer stores e as the link's answer. A nil error means that e is durable and is the winning answer. After ErrLinkUnknown or
// a publish error, it is unknown whether e won.
func (co *Coordinator) TryAnswer(ctx context.Context, l *Link, e *event.Event) error {
	return co.postToLink(ctx, l, e, func(*join.Part) {})
}

// ReportFailure is like TryAnswer, but reports that the step's work failed. The event is dead-lettered with the given reason.
func (co *Coordinator) ReportFailure(ctx context.Context, l *Link, reason string) error {
	return co.postToLink(ctx, l, l.Choice(""), func(p *join.Part) { p.AsFailure(reason) })
}

func (co *Coordinator) postToLink(ctx context.Context, l *Link, e *event.Event, edit func(*join.Part)) error {
	ctx, cancel := context.WithTimeout(ctx, engine.PublishHorizon)
	defer cancel()
	l, err := co.linkOf(ctx, l.token) // reload the state: uploading a large answer may have taken a long time
	if err == nil {
		err = l.Err()
	}
	if err != nil {
		co.Discards.Add(e.Payload, payload.Settled{})
		return err
	}
	// The stored answer expires after the step's callback timeout, l.within. That is zero if the step no longer accepts callbacks, so allow
	// at least an hour.
	part := join.AnswerPart(l.key, co.Nonces.Next(), time.Now(), max(l.within, time.Hour))
	if edit(&part); l.wait != nil {
		part.Keys = join.Keys(l.wait.Mailbox)
	}
	if part.Keys != "" && !l.Early() {
		part.Deadline = part.Since.Add(signalTTL)
	}
	rec, err := co.Codec.Encode(ctx, l.Channel, e, part.Header())
	if err != nil {
		co.Discards.Add(e.Payload, payload.Settled{})
		return err
	}
	rec.Key, rec.Dedup = "", part.Subject
	err = co.Sides.Publish(ctx, l.host, sidelog.JoinInbox, &rec)
	if engine.Refused(err) {
		co.Discards.Add(e.Payload, payload.Settled{})
	}
	for backend.Transient(err) && sleep.For(ctx, engine.PublishMaxPause) {
		err = co.Sides.Publish(ctx, l.host, sidelog.JoinInbox, &rec)
	}
	if err != nil {
		return err
	}
	switch v, err := co.awaitVerdict(ctx, l, part.Subject); {
	case err != nil:
		return err
	case v.State != LinkAnswered:
		return ErrLinkOver
	case v.Answer != part.Subject:
		return ErrLinkAnswered
	}
	return nil
}

// awaitVerdict finds out which of the answers posted to l came first. Call it after storing an answer, with that answer's ID
// (join.Part.Subject).
func (co *Coordinator) awaitVerdict(ctx context.Context, l *Link, answer string) (linkVerdict, error) {
	notes, backoff := co.Links, sleep.Backoff{First: 2 * time.Millisecond, Max: verdictWait / 8}
	j := co.terms.led(l.host.UID)
	inVain := l.host.Paused || j != nil && j.inbox.IsFull()
	for end := time.Now().Add(verdictWait); !inVain && time.Now().Before(end) && backoff.Wait(ctx); {
		if v, err := notes.verdict(ctx, l.host, l.key); err != nil || v.State != LinkOpen {
			return v, err
		}
	}
	subject, err := co.inboxes.firstAnswer(ctx, co.Backend, sidelog.Name(l.host, sidelog.JoinInbox), l.key, answer)
	if err != nil {
		return linkVerdict{}, fmt.Errorf("look for an earlier answer: %w", err)
	}
	if v, err := notes.verdict(ctx, l.host, l.key); err != nil || v.State != LinkOpen {
		return v, err
	}
	first := linkVerdict{State: LinkAnswered, Answer: subject}
	return first, notes.putVerdict(ctx, l.host, l.key, first)
}

// GiveTime extends a link's deadline to the given duration from now, and returns the deadline. The duration is capped at the
// step's AnswersWithin. A wait is never shortened.
func (co *Coordinator) GiveTime(ctx context.Context, l *Link, within time.Duration) (until time.Time, err error) {
	if err := l.Err(); err != nil {
		return until, err
	}
	if l.wait == nil || l.wait.Until.IsZero() {
		return until, ErrNoDeadline
	}
	notes, longer := co.Links, *l.wait
	if longer.Until = time.Now().Add(min(within, l.within)); !longer.Until.After(l.wait.Until) {
		return l.wait.Until, nil
	}
	if err := notes.PutWait(ctx, l.key, &longer, time.Until(longer.Until)); err != nil {
		return until, err
	}
	v, err := notes.verdict(ctx, l.host, l.key)
	switch ended := (&Link{State: v.State}).Err(); {
	case ended != nil: // the link was closed meanwhile, so undo the PutWait above
		return until, cmp.Or(notes.deleteWait(ctx, l.key), ended)
	case l.wait.isOver(): // too late to extend: the old deadline has passed, so the wait may already have timed out
		return until, ErrLinkOver
	}
	return longer.Until, err
}
