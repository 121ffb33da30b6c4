package channel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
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

// LinkState is the state of the wait for a late answer.
type LinkState string

// The states. A day after its answer, a link is LinkOver.
const (
	LinkOpen      LinkState = ""
	LinkAnswered  LinkState = "answered"
	LinkCancelled LinkState = "cancelled"
	LinkOver      LinkState = "over" // time was up, the step has answered at once or failed, or the wait was ended by hand
)

// Link is where somebody gives the late answer of a step.
type Link struct {
	// Channel has the wait, and Step is the step's name.
	Channel *Channel
	Step    string
	State   LinkState
	// Text is the step's text for the link's page.
	Text string

	choices string // as in join.Part.Reason
	token   string // the link's signed text
	key     join.Key
	host    *flow.Step
	within  time.Duration // the step's AnswersWithin
	wait    *waitNote     // may be nil
}

// Errors of links.
var (
	ErrNoLink        = errors.New("this is no link to answer with, or not all of one")
	ErrLinkGone      = errors.New("the step that waited for this answer was removed")
	ErrLinkAway      = errors.New("the flow that waits for this answer is being changed, or was deleted; the link works if the flow is applied again")
	ErrLinkUnknown   = errors.New("the payload store is away or full, and it is not known whether the flow waits for this answer")
	ErrLinkAnswered  = errors.New("this was answered already; the first answer counts")
	ErrLinkOver      = errors.New("the flow no longer waits for this answer")
	ErrLinkCancelled = fmt.Errorf("this was cancelled: %w", ErrLinkOver)
	ErrNoDeadline    = errors.New("this link cannot be given more time: its step has not said 202 yet, or an older release has made it")
)

// OpenLink returns the Link of a path that begins with LateAnswerPath.
func (d *Dispatcher) OpenLink(ctx context.Context, path string) (*Link, error) {
	if d.Claims == nil {
		return nil, ErrNoLink
	}
	token, err := d.Claims.Room().ParseToken(strings.TrimPrefix(path, LateAnswerPath))
	if err != nil || len(token) < keyLength {
		return nil, ErrNoLink
	}
	return d.linkOf(ctx, token)
}

// keyLength is the length of the key with which a link's token begins. The UID of a subscription follows.
const keyLength = 2 * len(join.Key{})

func (d *Dispatcher) linkOf(ctx context.Context, token string) (l *Link, err error) {
	l = &Link{token: token}
	l.key, _ = join.ParseKey(token[:keyLength]) // it is signed
	// The wait note is read first, as it is closed after the verdict was stored.
	if l.wait, err = d.linkNotes().wait(ctx, l.key); err != nil {
		return nil, err
	}
	v, over := d.tables.Current(), l.wait.isOver() || l.wait == nil && needsWaitNote(token[:keyLength])
	if l.host = l.wait.host(v); l.host == nil && (over || l.wait == nil) {
		l.host = v.Step(token[keyLength:])
	}
	switch {
	case l.host == nil && (l.wait == nil || over && l.wait.Log == ""): // the second: its event was dropped
		return nil, ErrLinkGone
	case l.host == nil && over: // this process may lack the host for a moment, and a second answer must hear of the first
		verdict, err := d.linkNotes().verdictIn(ctx, l.wait.namespace(), l.key)
		if err == nil && verdict.state == LinkAnswered {
			return nil, ErrLinkAnswered
		}
		return nil, cmp.Or(err, ErrLinkGone)
	case l.host == nil:
		return nil, ErrLinkAway
	}
	verdict, err := d.linkNotes().verdict(ctx, l.host, l.key)
	if err != nil {
		return nil, err
	}
	if d.marks.hasWait(l.key) { // for longer than a verdict lasts
		verdict.state = LinkCancelled
	}
	if l.State = verdict.state; l.State == linkUnused || l.State == LinkOpen && over {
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
		l.Step, l.within = cmp.Or(l.wait.Task, removedBranch), l.wait.Within
	}
	return l, nil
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
	return &event.Event{SpecVersion: "1.0", ID: l.key.String(), Source: LateAnswerPath, Type: choiceType, Data: []byte(choice)}
}

// Plain returns the answer for data that was posted without a CloudEvent.
func (l *Link) Plain(contentType string, data []byte) *event.Event {
	return &event.Event{
		SpecVersion: "1.0", ID: l.key.String(), Source: LateAnswerPath, Type: PlainAnswerType, DataContentType: contentType, Data: data,
	}
}

// Answer is TryAnswer, but it returns nil for an answer that comes too late, too.
func (d *Dispatcher) Answer(ctx context.Context, l *Link, e *event.Event) error {
	if err := d.TryAnswer(ctx, l, e); !errors.Is(err, ErrLinkAnswered) && !errors.Is(err, ErrLinkOver) {
		return err
	}
	return nil
}

// TryAnswer stores e as the late answer that a link stands for. nil: e is durable, and is the answer that counts. After
// ErrLinkUnknown, or one of the errors of Publish, it may or may not count.
func (d *Dispatcher) TryAnswer(ctx context.Context, l *Link, e *event.Event) error {
	return d.postToLink(ctx, l, e, func(*join.Part) {})
}

// ReportFailure is TryAnswer for a step whose work has failed: its event becomes a dead letter with that reason.
func (d *Dispatcher) ReportFailure(ctx context.Context, l *Link, reason string) error {
	return d.postToLink(ctx, l, l.Choice(""), func(p *join.Part) { p.AsFailure(reason) })
}

func (d *Dispatcher) postToLink(ctx context.Context, l *Link, e *event.Event, edit func(*join.Part)) error {
	ctx, cancel := context.WithTimeout(ctx, publishHorizon)
	defer cancel()
	l, err := d.linkOf(ctx, l.token) // a large answer may have taken long to come
	if err == nil {
		err = l.Err()
	}
	if err != nil {
		d.Discard(e)
		return err
	}
	// The step may have lost its annotation since it gave the link away.
	part := join.AnswerPart(l.key, d.nonces.next(), time.Now(), max(l.within, time.Hour))
	if edit(&part); l.wait != nil {
		part.Keys = join.Keys(l.wait.Mailbox)
	}
	if part.Keys != "" && !l.Early() {
		part.Deadline = part.Since.Add(letterWait)
	}
	rec, err := d.codec.Encode(ctx, l.Channel, e, part.Header())
	if err != nil {
		d.Discard(e)
		return err
	}
	rec.Key, rec.Dedup = "", part.Subject
	err = d.sides.Publish(ctx, l.host, sidelog.JoinInbox, &rec)
	if refused(err) {
		d.Discard(e)
	}
	for backend.Transient(err) && sleep.For(ctx, publishMaxPause) {
		err = d.sides.Publish(ctx, l.host, sidelog.JoinInbox, &rec)
	}
	if err != nil {
		return err
	}
	switch v, err := d.awaitVerdict(ctx, l, part.Subject); {
	case err != nil:
		return err
	case v.state != LinkAnswered:
		return ErrLinkOver
	case v.answer != part.Subject:
		return ErrLinkAnswered
	}
	return nil
}

// awaitVerdict returns the verdict on a link for which an answer was just stored.
func (d *Dispatcher) awaitVerdict(ctx context.Context, l *Link, answer string) (linkVerdict, error) {
	notes, backoff := d.linkNotes(), sleep.Backoff{First: 2 * time.Millisecond, Max: verdictWait / 8}
	j := d.joins.led(l.host.UID)
	inVain := l.host.Paused || j != nil && j.r.isFull()
	for end := time.Now().Add(verdictWait); !inVain && time.Now().Before(end) && backoff.Wait(ctx); {
		if v, err := notes.verdict(ctx, l.host, l.key); err != nil || v.state != LinkOpen {
			return v, err
		}
	}
	subject, err := d.inboxes.firstAnswer(ctx, d.Backend, sidelog.Name(l.host, sidelog.JoinInbox), l.key, answer)
	if err != nil {
		return linkVerdict{}, fmt.Errorf("look for an earlier answer: %w", err)
	}
	if v, err := notes.verdict(ctx, l.host, l.key); err != nil || v.state != LinkOpen {
		return v, err
	}
	first := linkVerdict{LinkAnswered, subject}
	return first, notes.putVerdict(ctx, l.host, l.key, first)
}

// GiveTime has the wait of a link last for a time from now, at most the step's AnswersWithin, and returns its end. It
// never shortens a wait.
func (d *Dispatcher) GiveTime(ctx context.Context, l *Link, within time.Duration) (until time.Time, err error) {
	if err := l.Err(); err != nil {
		return until, err
	}
	if l.wait == nil || l.wait.Until.IsZero() {
		return until, ErrNoDeadline
	}
	notes, longer := d.linkNotes(), *l.wait
	if longer.Until = time.Now().Add(min(within, l.within)); !longer.Until.After(l.wait.Until) {
		return l.wait.Until, nil
	}
	if err := notes.putWait(ctx, l.key, &longer, time.Until(longer.Until)); err != nil {
		return until, err
	}
	v, err := notes.verdict(ctx, l.host, l.key)
	switch ended := (&Link{State: v.state}).Err(); {
	case ended != nil: // the leader may have closed the note just before
		return until, cmp.Or(notes.deleteWait(ctx, l.key), ended)
	case l.wait.isOver(): // the leader may have read the note just before
		return until, ErrLinkOver
	}
	return longer.Until, err
}
