package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"path"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/history/timeline"
)

func runChoice(c *adminapi.Choice) channel.RunChoice {
	return channel.RunChoice{Namespace: c.Namespace, ID: c.ID, Source: c.Source, Entry: c.Entry}
}

// Runs implements adminapi.RunKeeper.
func (o *operator) Runs(ctx context.Context, c adminapi.Choice, data bool) (all []adminapi.Run, _ error) {
	if c.Reason == adminapi.Cancelled {
		return o.cancelled(&c), nil
	}
	attempts := o.attempts(adminapi.Choice{Namespace: c.Namespace})
	inFlight := make(map[string][]adminapi.Attempt)
	for _, a := range attempts {
		inFlight[a.Entry] = append(inFlight[a.Entry], a)
	}
	waitsAsChosen := func(r *channel.StoredRun) bool {
		one := []adminapi.Run{{Entry: r.Run.Entry, Scope: innerScope(r), Subscription: r.Step.FullName(), Reason: string(r.Waits), Tasks: r.Tasks}}
		adminapi.WithAttempts(one, inFlight[r.Run.Entry])
		return (c.Reason == "" || c.Reason == one[0].Reason) && (c.Task == "" || slices.Contains(one[0].Tasks, c.Task))
	}
	choice := runChoice(&c)
	choice.Limit, choice.After, choice.Events = c.Limit, c.After, data
	choice.Distinct = true
	choice.Of = func(ch *channel.Channel, s *channel.Subscription) bool { return chosen(&c, ch, s) }
	choice.Fits = func(r *channel.StoredRun) bool {
		return (c.Reason+c.Task == "" || waitsAsChosen(r)) && (c.Type == "" || c.Type == r.Event.Type) &&
			(c.OlderThan == 0 || time.Since(r.Since) >= c.OlderThan)
	}
	stored, err := o.Dispatcher.Runs(ctx, choice)
	if errors.Is(err, channel.ErrRunCursor) {
		return nil, badRunCursor(&c)
	}
	if err != nil {
		return nil, err
	}
	names, err := o.stepNames(ctx)
	if err != nil {
		return nil, err
	}
	for i := range stored {
		all = append(all, runOf(&stored[i]))
		if l := stored[i].Letter; l != nil {
			letter := adminapi.DeadLetter{DeadLetter: l.DeadLetter, Cause: string(l.Cause)}
			all[i].Step, all[i].Because = timeline.StepName(names.of(l)), timeline.OfLetter(&letter).Because
			all[i].StepRemoved, all[i].Answer = l.StepRemoved, l.Answer
		}
		if data {
			var l adminapi.DeadLetter
			show(ctx, &l, stored[i].Event, cmp.Or(c.DataBytes, adminapi.MaxDataBytes))
			e := all[i].Event
			e.Attributes, e.ContentType, e.Bytes, e.Data, e.DataError = l.Attributes, l.ContentType, l.Bytes, l.Data, l.DataError
		}
	}
	adminapi.WithAttempts(all, attempts)
	streams := o.Dispatcher.StreamStatus()
	for i := range all {
		r := &all[i]
		if r.Reason == adminapi.ForTurn && stored[i].Step.Sink != nil {
			r.Because = cmp.Or(r.Because, streams[r.Channel].Problem.Message)
		}
		if (r.Reason == adminapi.ForTurn && r.Because == "" || r.Reason == adminapi.ForLimit) && adminapi.LacksPod(o.Servers(stored[i].Step.Subscription)) {
			r.Because = adminapi.NoReadyPod
		}
	}
	if c.ID+c.Entry != "" && c.Reason+c.After+c.Type+c.Task == "" {
		all = append(all, o.cancelled(&c)...)
	}
	if c.Limit > 0 {
		all = all[:min(len(all), c.Limit)]
	}
	return all, ctx.Err()
}

func badRunCursor(c *adminapi.Choice) error {
	return &adminapi.Error{Status: http.StatusBadRequest, Text: fmt.Sprintf("after is %.32q: want the cursor of a run that was listed", c.After)}
}

const waitedForStore = "events there have had to wait for the payload store, "

// innerScope returns the adminapi.Run.Scope of r.
func innerScope(r *channel.StoredRun) string {
	if !r.IsInner() {
		return ""
	}
	return history.ShortScope(r.Run.Scope)
}

func runOf(r *channel.StoredRun) adminapi.Run {
	s, e := r.Step, r.Event
	out := adminapi.Run{
		ID: r.Run.ID, Source: r.Run.Source, Entry: r.Run.Entry, Channel: s.Channel.LogName(), Subscription: s.FullName(), Step: adminapi.RemovedStep,
		Reason: string(r.Waits), Since: r.Since.UTC(), Wait: r.Subject, Cursor: r.Cursor, Tasks: r.Tasks,
		Event: &adminapi.StoredEvent{ID: e.ID, Source: e.Source, Type: e.Type}, Inner: r.IsInner(), Scope: innerScope(r),
	}
	if out.Flow, _ = flowOf(s.Channel, s.Subscription); r.For != nil {
		out.Step = timeline.StepName(r.For.StepName())
	}
	if !r.Until.IsZero() {
		until := r.Until.UTC()
		out.Until = &until
	}
	if p := r.Progress; p != nil && p.Tried.Last.Err != nil {
		last := &p.Tried.Last
		if out.Because = adminapi.Why(last.Status, last.Err.Error(), string(last.Body)); p.Tried.Attempts > 1 {
			out.Because = fmt.Sprintf("%s, after %d attempts", out.Because, p.Tried.Attempts)
		}
	}
	if r.StoreNeed != "" {
		out.Because = waitedForStore + r.StoreNeed
	}
	if out.NewerVersion = r.NewerVersion; r.NewerVersion {
		if out.Because = whyBehind(cmp.Or(out.Flow, out.Channel)); r.For == nil {
			out.Step = "a new step"
		}
	}
	if r.Waits == channel.ForLimit {
		if out.Limit, out.Key, out.Because = r.Limit, r.LimitKey, "limit "+r.Limit; r.LimitKey != "" {
			out.Because += fmt.Sprintf(", key %q", r.LimitKey)
		}
	}
	if r.Waits == channel.ForResume && r.Key != "" && r.Limit == "" {
		out.Because = "its link was answered"
	}
	if r.Waits == channel.ForParts {
		if out.Join = s.Name; s.IsBranch() {
			out.Join, out.Step = path.Base(out.Flow), path.Base(out.Flow)
		}
		for _, name := range r.Missing {
			out.Missing = append(out.Missing, timeline.StepName(name))
		}
	}
	return out
}

// cancelled returns the cancelled runs that c selects, newest first.
func (o *operator) cancelled(c *adminapi.Choice) (all []adminapi.Run) {
	choice, behind := runChoice(c), c.After == ""
	for _, mark := range slices.Backward(o.Dispatcher.Cancellations()) {
		r := cancelledRun(&mark)
		if behind && mark.Fits(&choice) && c.Has(r.Flow, r.Channel, r.Subscription) && (c.OlderThan == 0 || time.Since(mark.Time) >= c.OlderThan) {
			if all = append(all, r); len(all) == c.Limit {
				break
			}
		}
		behind = behind || r.Cursor == c.After
	}
	return all
}

// runsRecounted is the maximum number of waiting events that one call of uncountCancelled reads.
const runsRecounted = 1000

// uncountCancelled subtracts cancelled runs from the backlogs in statuses, on a best-effort basis. Cancelling a run does not delete its
// record, so the broker keeps counting the record until it is due for delivery.
func (o *operator) uncountCancelled(ctx context.Context, statuses []channel.Status) {
	affected, recounted, remaining := make(map[string]bool), make(map[string]*channel.Status), int64(runsRecounted)
	for _, c := range o.Dispatcher.Cancellations() {
		affected[c.Channel] = true
	}
	for i := range statuses {
		s := &statuses[i]
		if n := s.Unsettled.Records + s.Later; n > 0 && n <= remaining && affected[s.Channel.LogName()] {
			recounted[s.Subscription.UID], remaining = s, remaining-n
		}
	}
	if len(recounted) == 0 {
		return
	}
	found, _ := o.Dispatcher.Runs(ctx, channel.RunChoice{
		Cancelled: true, Of: func(_ *channel.Channel, s *channel.Subscription) bool { return recounted[s.UID] != nil },
	})
	for i := range found {
		switch s := recounted[found[i].Step.UID]; {
		case s == nil:
		case found[i].Waits == channel.ForDelay && s.Later > 0:
			s.Later--
		case s.Unsettled.Records > 1:
			if s.Unsettled.Records--; found[i].Progress != nil {
				s.Waiting = max(0, s.Waiting-1)
			}
		default:
			s.Unsettled.Records, s.Unsettled.Oldest, s.Waiting = 0, time.Time{}, 0
		}
	}
}

func cancelledRun(c *channel.Cancellation) adminapi.Run {
	r := adminapi.Run{
		ID: c.ID, Source: c.Source, Entry: c.Entry, Channel: c.Channel, Subscription: c.Subscription, Step: timeline.StepName(c.Step),
		Reason: adminapi.Cancelled, Since: c.Time.UTC(), Cursor: c.Entry, Tasks: c.Tasks,
	}
	if c.Step == "" {
		r.Step = adminapi.RemovedStep
	}
	r.Flow, _ = adminapi.FlowOfStep(c.Channel, "")
	if broker, kind := adminapi.FlowOf(c.Broker); kind != "" {
		r.Flow = broker
	}
	return r
}

// spreadWithin is how long the other dispatchers may take to discover a cancellation by polling.
const spreadWithin = channel.CancellationsPoll + time.Second

// Cancel implements adminapi.RunKeeper.
func (o *operator) Cancel(ctx context.Context, c adminapi.Choice, wait bool) (adminapi.Run, error) {
	mark, err := o.Dispatcher.Cancel(ctx, runChoice(&c))
	var several *channel.SeveralRunsError
	switch {
	case errors.Is(err, channel.ErrNoRun):
		return adminapi.Run{}, &adminapi.Error{Status: http.StatusNotFound, Text: fmt.Sprintf("no unfinished run has the id %.80q: it is over, or was never accepted", cmp.Or(c.ID, c.Entry))}
	case errors.As(err, &several):
		refusal := &adminapi.Error{Status: http.StatusConflict, Text: err.Error() + ", and none was cancelled: say which by its entry"}
		for i := range several.Runs[:min(len(several.Runs), adminapi.MostRunsOfError)] {
			refusal.Runs = append(refusal.Runs, runOf(&several.Runs[i]))
		}
		return adminapi.Run{}, refusal
	case errors.Is(err, channel.ErrTooManyCancellations):
		return adminapi.Run{}, &adminapi.Error{Status: http.StatusTooManyRequests, Text: err.Error()}
	case err != nil:
		return adminapi.Run{}, err
	}
	if wait && !o.alone() && !sleep.For(ctx, spreadWithin) {
		return adminapi.Run{}, ctx.Err()
	}
	return cancelledRun(&mark), nil
}

// Cancelled implements adminapi.RunKeeper.
func (o *operator) Cancelled(ctx context.Context, c adminapi.Choice) error {
	err := o.Dispatcher.LearnCancellation(ctx, c.Namespace, c.Entry)
	if errors.Is(err, channel.ErrNoRun) {
		return &adminapi.Error{Status: http.StatusConflict, Text: "its payload store has no such cancellation: do all dispatchers have the same store?"}
	}
	return err
}

// alone reports whether this is the only dispatcher that the web UI and the CLI talk to. We assume so if the admin server has no access
// control, as in standalone mode.
func (o *operator) alone() bool { return o.life.Guard == nil }
