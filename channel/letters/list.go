package letters

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/letters/listed"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// DeadLetter is an event that failed permanently, and is stored because its subscription has no dead letter sink.
type DeadLetter = listed.DeadLetter

// DeadLetterQuery selects stored dead letters. The zero value selects the first 100.
type DeadLetterQuery struct {
	// Namespace, if set, selects the channels of one namespace.
	Namespace string
	// Channel and Subscription are optional filters, as "namespace/name". Subscription may also be a UID.
	Channel, Subscription string
	// Limit is the maximum number of results. The default is 100.
	Limit int
}

const defaultDeadLetterLimit = 100

// DeadLetters lists stored dead letters without removing them, oldest first within each subscription. If the backend is not a
// backend.Browser, listing receives the records and then returns them, which briefly hides them from other processes.
func (st *Store) DeadLetters(ctx context.Context, q DeadLetterQuery) ([]DeadLetter, error) {
	letters, err := st.Letters(ctx, LetterChoice{
		Of: func(log string, s *flow.Subscription) bool {
			return (q.Channel == "" || q.Channel == log) && (q.Namespace == "" || strings.HasPrefix(log, q.Namespace+"/")) &&
				(q.Subscription == "" || q.Subscription == s.FullName() || q.Subscription == s.UID)
		},
		Fits: func(l *Letter) bool {
			l.Event = nil // The result does not include the event, which may be large.
			return true
		},
		Stored: true,
		Limit:  cmp.Or(q.Limit, defaultDeadLetterLimit),
	})
	all := make([]DeadLetter, 0, len(letters))
	for i := range letters {
		all = append(all, letters[i].DeadLetter)
	}
	return all, err
}

// Letter is a stored dead letter with its event and position.
type Letter struct {
	DeadLetter
	// Cursor is the letter's position. Pass it as LetterChoice.After to continue listing after this letter.
	Cursor string
	Cause  flow.Cause
	// Answered means that the step has run, and its answer could not be delivered.
	Answered bool
	// InJoin means that the event failed in a Parallel's branch, and the Parallel's join was told so. The join no longer waits for this
	// branch, so it may have ended by the time a redrive produces an answer.
	InJoin bool
	// For is the step that a redrive would call, or nil. After a flow edit, it may differ from the step whose log holds the letter.
	For *flow.Step
	// Replaced means that the failed step was removed from the flow, and a redrive would call its replacement.
	Replaced bool
	// Event is the step's input event, with the dead letter attributes added. It is nil if the record cannot be decoded.
	Event *event.Event
}

// LetterChoice selects stored dead letters. The zero value selects all.
type LetterChoice struct {
	// Of selects subscriptions; nil selects all. channel is "namespace/name". For a deleted subscription, only s.UID is set.
	Of func(channel string, s *flow.Subscription) bool
	// Stored chooses which subscription is passed to the Of filter. After a flow edit, a letter may be stored at subscription A although a
	// redrive would send it to B. The filter gets A if Stored is true, and B otherwise.
	Stored bool
	// Inner, if set, extends the selection to nested flows. When a selected step calls another flow, its events may fail inside that flow.
	// Those dead letters are included if Inner returns true for their channel.
	Inner func(channel string) bool
	// Fits, if set, filters individual letters.
	Fits func(*Letter) bool
	// Limit is the maximum number of letters to select. 0 means no limit.
	Limit int
	// After, if set, is the Cursor after which Letters starts listing. Redrive and DropLetters ignore it.
	After string
	// Newest makes Redrive switch workflow runs to the workflow's current definition.
	Newest bool
	// Renames maps the old names or paths of tasks to their new names, for use with Newest.
	Renames map[string]string
	// SkipRemoved is for events that failed at a step that has since been removed. If it is set, Redrive sends them on without that step.
	// Otherwise they stay dead letters.
	SkipRemoved bool
}

// Letters is like DeadLetters, with more options and details. It returns ErrCursor if c.After is invalid.
func (st *Store) Letters(ctx context.Context, c LetterChoice) ([]Letter, error) {
	after, err := parseCursor(c.After)
	if err != nil {
		return nil, err
	}
	logs, err := st.letterLogs(ctx, &c)
	if err != nil {
		return nil, err
	}
	var all []Letter
	for i := range logs {
		l := &logs[i]
		if l.name < after.log {
			continue
		}
		for rec, err := range records.All(ctx, st.Backend, l.name, after.at) { // after.at is ignored if it belongs to another log
			if err != nil {
				return all, fmt.Errorf("list dead letters of %s: %w", l, err)
			}
			letter := st.letterOf(rec, l)
			if !l.has(&c, &letter) {
				continue
			}
			if all = append(all, letter); len(all) == c.Limit {
				return all, nil
			}
		}
	}
	return all, nil
}

// letterLog is a side log of dead letters.
type letterLog struct {
	name, channel string
	sub           *flow.Subscription // only the UID is set if the subscription is no longer in the table
	step          *flow.Step         // nil if the subscription is no longer in the table
	// called is set if this log belongs to a nested flow. It reports whether the event came from an outer step that the user selected.
	called func(*event.Event) bool
	// chooses reports whether the user selected a step. It is set if only part of the flow is selected. A letter is then included only if
	// its redrive would go to a selected step.
	chooses func(*flow.Step) bool
}

// has reports whether c selects the given letter of this log.
func (l *letterLog) has(c *LetterChoice, letter *Letter) bool {
	if l.chooses != nil && !l.chooses(cmp.Or(letter.For, l.step)) {
		return false
	}
	return (l.called == nil || letter.Event != nil && l.called(letter.Event)) && (c.Fits == nil || c.Fits(letter))
}

func (l *letterLog) String() string {
	return "subscription " + l.sub.FullName() + " of channel " + l.channel
}

// letterLogs returns the dead letter logs of the selected subscriptions, in order.
func (st *Store) letterLogs(ctx context.Context, c *LetterChoice) (logs []letterLog, _ error) {
	names, err := st.Sides.List(ctx)
	v := st.Tables.Hold()
	defer v.Release()
	own := func(log string, s *flow.Subscription) bool { return c.Of == nil || c.Of(log, s) }
	chooses := func(s *flow.Step) bool { return own(s.Channel.LogName(), s.Subscription) }
	var inner map[string]bool
	if c.Inner != nil {
		inner = v.InnerSteps(chooses)
	}
	var partly map[string]bool
	if !c.Stored {
		partly = v.PartlyChosen(chooses)
	}
	of := func(log string, s *flow.Subscription) bool {
		return own(log, s) || partly[s.UID] || inner[s.UID] && c.Inner(log)
	}
	for s := range v.Steps() {
		if log := s.Channel.LogName(); s.Channel.Moved && of(log, s.Subscription) {
			return nil, fmt.Errorf("channel %s: %w", log, flow.ErrLogMoved)
		}
	}
	if err != nil && names != nil { // a broker is down; fail only if it has one of the selected logs
		_, err = st.Sides.ListOf(ctx, groupsIn(v, of))
	}
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return nil, fmt.Errorf("look for dead letters: %w", err)
	}
	for _, name := range slices.Sorted(slices.Values(names)) {
		log, uid, purpose, _ := backend.ParseSideLog(name)
		if purpose != sidelog.DeadLetters {
			continue
		}
		l := letterLog{name: name, channel: log, sub: &flow.Subscription{UID: uid}, step: v.Step(uid)}
		if l.step != nil {
			l.sub = l.step.Subscription
		}
		if inner[uid] {
			l.called = func(e *event.Event) bool { return v.ReturnsTo(flow.ContextIn(e).Returns, chooses) }
		} else if partly[uid] {
			l.chooses = chooses
		}
		if of(log, l.sub) {
			logs = append(logs, l)
		}
	}
	return logs, nil
}

// groupsIn returns the consumer groups of the subscriptions that match the filter.
func groupsIn(v *flow.View, of func(string, *flow.Subscription) bool) (all []sidelog.Group) {
	for s := range v.Steps() {
		if of == nil || of(s.Channel.LogName(), s.Subscription) {
			all = append(all, sidelog.Group{Log: s.Channel.LogName(), UID: s.UID})
		}
	}
	return all
}

// LetterOf decodes a record from s's dead letter log. The result has no Event.
func (st *Store) LetterOf(s *flow.Step, rec *backend.Delivery) *Letter {
	l := st.letterOf(rec, &letterLog{name: sidelog.Name(s, sidelog.DeadLetters), channel: s.Channel.LogName(), sub: s.Subscription, step: s})
	l.Event = nil
	return &l
}

// keptAt returns when an event became a dead letter. rec.Stored alone is not enough, because it is reset when the record moves to
// another backend or step.
func keptAt(rec *backend.Delivery) time.Time {
	if at := flow.Due(&rec.Record); !at.IsZero() && rec.Stored.Sub(at) > time.Second {
		return at
	}
	return rec.Stored
}

func (st *Store) letterOf(rec *backend.Delivery, log *letterLog) Letter {
	l := Letter{DeadLetter: DeadLetter{Channel: log.channel, Subscription: log.sub.FullName(), Time: keptAt(rec)}, Cursor: cursorOf(log.name, rec)}
	entered, _, answered := flow.Disclose(&rec.Record)
	if log.step != nil {
		were := flow.RecordedSteps(&entered)
		run, _ := flow.StoredRun(&entered)
		l.For, _ = log.step.StepFor(were, run.Way)
		l.Replaced = l.For != nil && l.For.NewSince(were)
	}
	e, err := st.Codec.Decode(&entered, log.channel)
	if err != nil {
		l.Reason, l.Cause = err.Error(), flow.OtherCause
		return l
	}
	l.Event, l.Answered, l.InJoin = e, answered, flow.ContextOf(e).Joins.AnySpent()
	l.ID, l.Source, l.Type = e.ID, e.Source, e.Type
	if run := flow.RunOf(e); run.ID != e.ID || run.Source != e.Source {
		l.RunID, l.RunSource = run.ID, run.Source
	}
	l.WorkflowID = log.sub.WorkflowID(flow.RunOf(e))
	dest, _ := egress.FailureOf(e)
	l.Destination = egress.Display(dest)
	p, err := st.Codec.Signer.Progress(&entered, e, log.sub.UID)
	if err != nil {
		l.Reason = err.Error()
	}
	remark := ""
	if errors.Is(err, flow.ErrForged) {
		p, remark = flow.StatedProgress(&entered), " (signed with another key)"
	}
	if p != nil {
		last := &p.Tried.Last
		l.Attempts, l.Status = p.Tried.Attempts, last.Status
		l.Answer = strings.TrimSuffix(strings.ToValidUTF8(string(last.Body), "\uFFFD"), "\uFFFD") // a long body was cut, maybe inside a letter
		if last.Err != nil {
			l.Reason = last.Err.Error() + remark
		}
	}
	l.Cause = keptCause(&entered, l.Status, l.Reason)
	l.StepRemoved = log.step != nil && l.wouldSkipStep()
	return l
}
