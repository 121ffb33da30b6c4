package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/address"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// letterChoice converts an admin API filter to the engine's dead letter filter.
func letterChoice(c *adminapi.Choice) channel.LetterChoice {
	out := channel.LetterChoice{Limit: c.Limit, After: c.After, Newest: c.NewestDefinition, Of: func(log string, s *channel.Subscription) bool {
		namespace, name, _ := strings.Cut(log, "/")
		flow, _ := flowOf(&channel.Channel{Namespace: namespace, Name: name}, s)
		subscription := s.FullName()
		if c.Subscription == s.UID {
			subscription = s.UID
		}
		return c.Has(flow, log, subscription)
	}}
	out.SkipRemoved = c.SkipRemoved
	out.Renames, _ = c.Renames.Parse() // already validated by the HTTP handler

	if c.Flow != "" { // include nested flows, but only in the namespace that the caller is authorized for
		out.Inner = func(log string) bool { return c.Namespace == "" || strings.HasPrefix(log, c.Namespace+"/") }
	}
	if c.Reason+c.ID+c.Source+c.Type+c.Events.Names != "" || c.OlderThan > 0 {
		before := time.Now().Add(-c.OlderThan)
		names := c.Events.EventNames()
		out.Fits = func(l *channel.Letter) bool {
			return fits(c, l, before) && (names == nil || slices.Contains(names, adminapi.EventName{l.Source, l.ID}))
		}
	}
	return out
}

func fits(c *adminapi.Choice, l *channel.Letter, before time.Time) bool {
	is := func(want, got string) bool { return want == "" || want == got }
	has := func(id, source string) bool { return (is(c.ID, id) || c.ID == l.WorkflowID) && is(c.Source, source) }
	named := has(l.ID, l.Source) || l.RunID != "" && has(l.RunID, l.RunSource)
	return named && is(c.Type, l.Type) &&
		(is(c.Reason, string(l.Cause)) || strings.Contains(strings.ToLower(l.Reason), strings.ToLower(c.Reason))) &&
		(c.OlderThan == 0 || !l.Time.After(before))
}

// DeadLetters implements adminapi.Operator.
func (o *operator) DeadLetters(ctx context.Context, c adminapi.Choice, data bool) ([]adminapi.DeadLetter, error) {
	names, err := o.stepNames(ctx)
	if err != nil {
		return nil, err
	}
	var all []adminapi.DeadLetter
	choice := letterChoice(&c)
	fits := choice.Fits
	// Convert each dead letter inside the filter callback, so that its event can be freed at once. A page of events can take hundreds of
	// MB.
	choice.Fits = func(l *channel.Letter) bool {
		if fits != nil && !fits(l) {
			return false
		}
		out := adminapi.DeadLetter{
			DeadLetter: l.DeadLetter, Cause: string(l.Cause), Why: adminapi.Why(l.Status, l.Reason, l.Answer),
			Step: names.of(l), Task: names.taskOf(l), Answered: l.Answered, InJoin: l.InJoin, Cursor: l.Cursor,
		}
		if data && l.Event != nil {
			show(ctx, &out, l.Event, cmp.Or(c.DataBytes, adminapi.MaxDataBytes))
			out.State = o.stateOf(ctx, l, out.Task)
		}
		all, l.Event = append(all, out), nil
		return true
	}
	if _, err = o.Dispatcher.Letters(ctx, choice); errors.Is(err, channel.ErrCursor) {
		return nil, &adminapi.Error{Status: http.StatusBadRequest, Text: fmt.Sprintf("after is %.32q: want the cursor of a dead letter that was listed", c.After)}
	}
	return all, cmp.Or(err, ctx.Err())
}

// lettersRecounted is the maximum number of dead letters that one call of countMovedLetters reads.
const lettersRecounted = 2000

// countMovedLetters corrects the dead letter counts in statuses, on a best-effort basis. Editing a flow can move a step to another
// subscription, but its dead letters stay stored under the old one. This function counts them at the new subscription. If the step was
// removed instead, it counts them in the returned map, which is keyed by subscription.
func (o *operator) countMovedLetters(ctx context.Context, statuses []channel.Status) map[string]int64 {
	v := o.Dispatcher.Hold()
	byName, edited, remaining := make(map[string]*channel.Status), make(map[string]bool), int64(lettersRecounted)
	for i := range statuses {
		status := &statuses[i]
		if status.Subscription == nil {
			continue
		}
		byName[status.Subscription.FullName()] = status
		if s, n := v.Step(status.Subscription.UID), status.Kept.Records; s != nil && n > 0 && n <= remaining && len(v.Versions(s)) > 1 {
			edited[s.UID], remaining = true, remaining-n
		}
	}
	if v.Release(); len(edited) == 0 {
		return nil
	}
	ofRemoved := make(map[string]int64)
	_, _ = o.Dispatcher.Letters(ctx, channel.LetterChoice{
		Of:     func(_ string, s *channel.Subscription) bool { return edited[s.UID] },
		Stored: true,
		Fits: func(l *channel.Letter) bool {
			if l.For == nil {
				ofRemoved[l.Subscription]++
				return false
			}
			if from, to := byName[l.Subscription], byName[l.For.FullName()]; from != nil && to != nil && from.Kept.Records > 0 {
				from.Kept.Records--
				to.Kept.Records++
			}
			return false // count the dead letter without collecting it
		},
	})
	return ofRemoved
}

// stepNames looks up the display names of steps.
type stepNames struct {
	bySubscription map[string]*channel.Subscription // keyed by the subscription's full name
	byAddress      map[[2]string]string             // keyed by namespace and address
}

func (o *operator) stepNames(ctx context.Context) (stepNames, error) {
	names := stepNames{make(map[string]*channel.Subscription), make(map[[2]string]string)}
	_, err := o.Dispatcher.Statuses(ctx, func(_ *channel.Channel, s *channel.Subscription) bool {
		if s != nil {
			names.bySubscription[s.FullName()] = s
		}
		if s != nil && s.Subscriber != nil {
			names.byAddress[[2]string{s.Namespace, s.Subscriber.Display()}] = s.StepName()
		}
		return false // skip the backend query; only the names are needed
	})
	return names, err
}

// of returns the name of the step at which a dead letter failed. If the flow has been edited since, the dead letter's
// subscription may now call a different step.
func (n stepNames) of(l *channel.Letter) string {
	s := n.bySubscription[l.Subscription]
	if l.For != nil {
		s = l.For.Subscription
	}
	hasAddress := !l.Answered && strings.Contains(l.Destination, "://")
	switch {
	case l.Cause == channel.StepRemoved, s != nil && l.For == nil && !hasAddress:
		return adminapi.RemovedStep
	case s == nil:
		return ""
	case !hasAddress, s.Part.Flow == "", s.Subscriber != nil && s.Subscriber.Display() == l.Destination:
		return s.StepName()
	case s.Subscriber == nil && l.For != nil && !l.Replaced:
		if s.Workflow != nil { // name the workflow's step, although the address was called by one of its tasks
			return s.StepName()
		}
		// An edit may have replaced the step although l.Replaced is false. Records at a flow's first step carry no list of the flow's
		// steps, so edits go undetected there. Look the step up by the address that was called.
		return cmp.Or(n.byAddress[[2]string{s.Namespace, l.Destination}], s.StepName())
	}
	return cmp.Or(n.byAddress[[2]string{s.Namespace, l.Destination}], address.Short(l.Destination))
}

// show copies e's attributes and up to maxBytes of its data into l.
func show(ctx context.Context, l *adminapi.DeadLetter, e *event.Event, maxBytes int) {
	l.ContentType, l.Bytes = e.DataContentType, e.Size()
	l.Attributes = make(map[string]string, len(e.Attributes))
	for _, a := range e.Attributes {
		if l.Attributes[a.Name] = a.Value; a.Name == "knativeerrordest" { // mask this URL, which only the dead letter sink may see in full
			l.Attributes[a.Name] = address.Display(a.Value)
		}
	}
	if e.Payload == nil {
		l.Data = slices.Clone(e.Data[:min(len(e.Data), maxBytes)])
		return
	}
	from, err := e.Payload.Open(ctx)
	if err == nil {
		l.Data, err = io.ReadAll(io.LimitReader(from, int64(maxBytes)))
		err = errors.Join(err, from.Close())
	}
	if err != nil {
		l.DataError = err.Error()
	}
}

// Redrive implements adminapi.Operator.
func (o *operator) Redrive(ctx context.Context, c adminapi.Choice, rate float64, tell func(adminapi.Progress)) error {
	return ended(o.Dispatcher.Redrive(ctx, letterChoice(&c), max(0, rate), progressOf(tell)))
}

// Drop implements adminapi.Operator.
func (o *operator) Drop(ctx context.Context, c adminapi.Choice, tell func(adminapi.Progress)) error {
	return ended(o.Dispatcher.DropLetters(ctx, letterChoice(&c), progressOf(tell)))
}

func progressOf(tell func(adminapi.Progress)) func(channel.LetterProgress) {
	return func(p channel.LetterProgress) {
		out := adminapi.Progress{Of: p.Of, Looked: p.Looked, Done: p.Done, Failed: p.Failed, OrderLost: p.OrderLost, Resume: p.Resume}
		if p.Why != nil {
			out.Why = p.Why.Error()
		}
		tell(out)
	}
}

// ended converts the error of an interrupted redrive or drop into an error that tells the user how to continue.
func ended(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, channel.ErrStopped):
		return adminapi.ErrBroken
	}
	return fmt.Errorf("%w; the others stay among the dead letters: ask for the same again to go on", err)
}
