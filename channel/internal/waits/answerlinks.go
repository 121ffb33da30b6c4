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

// This file serves the holder of a link, at any dispatcher. The first answer in the inbox counts, and the leader notes its
// verdict before it settles that record. So a dispatcher that has stored an answer can tell whether it counts, even
// while nobody leads:
//
//	store the answer --> wait for the verdict --none--> is an earlier answer in the inbox? --no--> a verdict by now? --no--> it counts

// verdictWait is how long a request waits for the leader's verdict.
const verdictWait = time.Second

// Link is where somebody gives the late answer of a step.
type Link struct {
	// Channel has the wait, and Step is the step's name.
	Channel *flow.Channel
	Step    string
	State   LinkState
	// Text is the step's text for the link's page.
	Text string

	choices string // as in join.Part.Reason
	token   string // the link's signed text
	key     join.Key
	host    *flow.Step
	within  time.Duration // the step's AnswersWithin
	wait    *LinkWait     // may be nil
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

// keyLength is the length of the key with which a link's token begins. The UID of a subscription follows.
const keyLength = 2 * len(join.Key{})

func (co *Coordinator) linkOf(ctx context.Context, token string) (l *Link, err error) {
	l = &Link{token: token}
	l.key, _ = join.ParseKey(token[:keyLength]) // it is signed
	// The wait note is read first, as it is closed after the verdict was stored.
	if l.wait, err = co.Links.Wait(ctx, l.key); err != nil {
		return nil, err
	}
	v, over := co.Tables.Current(), l.wait.isOver() || l.wait == nil && needsWaitNote(token[:keyLength])
	if l.host = l.wait.host(v); l.host == nil && (over || l.wait == nil) {
		l.host = v.Step(token[keyLength:])
	}
	switch {
	case l.host == nil && (l.wait == nil || over && l.wait.Log == ""): // a note without a log is that of a dropped event
		return nil, ErrLinkGone
	case l.host == nil && over: // this process may lack the host for a moment, and a second answer must hear of the first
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
	if co.Runs.CancelledWaits()[l.key.String()] { // a cancellation is remembered for longer than a verdict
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
	} else { // a workflow's task, or a step that was removed: its wait goes on
		l.Step, l.within = cmp.Or(l.wait.Task, RemovedBranch), l.wait.Within
	}
	return l, nil
}

// isUnowned reports whether a wait is in a group that no subscription reads. A new subscription of the same name would take its
// answer in vain. wait may be nil.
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

// Early reports whether the step has yet to say 202. An answer is then stored, and dropped if the step does not.
func (l *Link) Early() bool { return l.wait != nil && l.wait.Until.IsZero() }

// Choices returns the only answers that the link takes, or nil if it takes any.
func (l *Link) Choices() []string {
	if l.choices == "" {
		return nil
	}
	return strings.Split(l.choices, ",")
}

// Choice returns the answer that lets the event go on as the step got it, with the attribute ChoiceAttribute unless
// choice is "".
func (l *Link) Choice(choice string) *event.Event {
	return &event.Event{SpecVersion: "1.0", ID: l.key.String(), Source: LateAnswerPath, Type: ChoiceType, Data: []byte(choice)}
}

// Plain returns the answer for data that was posted without a CloudEvent.
func (l *Link) Plain(contentType string, data []byte) *event.Event {
	return &event.Event{
		SpecVersion: "1.0", ID: l.key.String(), Source: LateAnswerPath, Type: PlainAnswerType, DataContentType: contentType, Data: data,
	}
}

// TryAnswer stores e as the late answer that a link stands for. nil: e is durable, and is the answer that counts. After
// ErrLinkUnknown, or one of the errors of Publish, it may or may not count.
func (co *Coordinator) TryAnswer(ctx context.Context, l *Link, e *event.Event) error {
	return co.postToLink(ctx, l, e, func(*join.Part) {})
}

// ReportFailure is TryAnswer for a step whose work has failed: its event becomes a dead letter with that reason.
func (co *Coordinator) ReportFailure(ctx context.Context, l *Link, reason string) error {
	return co.postToLink(ctx, l, l.Choice(""), func(p *join.Part) { p.AsFailure(reason) })
}

func (co *Coordinator) postToLink(ctx context.Context, l *Link, e *event.Event, edit func(*join.Part)) error {
	ctx, cancel := context.WithTimeout(ctx, engine.PublishHorizon)
	defer cancel()
	l, err := co.linkOf(ctx, l.token) // a large answer may have taken long to come
	if err == nil {
		err = l.Err()
	}
	if err != nil {
		co.Discards.Add(e.Payload, payload.Settled{})
		return err
	}
	// The step may have lost its annotation since it gave the link away.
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

// awaitVerdict returns the verdict on a link for which an answer was just stored.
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

// GiveTime has the wait of a link last for a time from now, at most the step's AnswersWithin, and returns its end. It
// never shortens a wait.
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
	case ended != nil: // the leader may have closed the note just before
		return until, cmp.Or(notes.deleteWait(ctx, l.key), ended)
	case l.wait.isOver(): // the leader may have read the note just before
		return until, ErrLinkOver
	}
	return longer.Until, err
}
