package replica

import (
	"context"
	"fmt"
	"net/http"
	"path"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/history/timeline"
)

// chosenJoins returns the joins that c selects, and a filter for the events that are waiting in them.
func (o *operator) chosenJoins(c *adminapi.WaitChoice) ([]channel.JoinStatus, channel.WaitChoice, error) {
	waits := channel.WaitChoice{ID: c.ID, OlderThan: c.OlderThan, Limit: c.Limit}
	for _, text := range c.Keys {
		k, ok := join.ParseKey(text)
		if !ok {
			return nil, waits, &adminapi.Error{Status: http.StatusBadRequest, Text: fmt.Sprintf("keys has %.32q: want keys as GET %s shows them", text, adminapi.JoinsPath)}
		}
		waits.Keys = append(waits.Keys, k)
	}
	return o.Dispatcher.Joins(func(ch *channel.Channel, s *channel.Subscription) bool { return chosen(&c.Choice, ch, s) }), waits, nil
}

// refreshesAtOnce limits how many joins one admin request reloads at the same time.
const refreshesAtOnce = 64

// refresh reloads the state of the joins. It does so concurrently, because each may wait for seconds until its stored state is opened.
func refresh(ctx context.Context, joins []channel.JoinStatus) {
	var all errgroup.Group
	all.SetLimit(refreshesAtOnce)
	for i := range joins {
		all.Go(func() (err error) {
			defer panics.AsError(&err)
			joins[i].Refresh(ctx)
			return nil
		})
	}
	_ = all.Wait() // the only possible error is a panic, which AsError has already logged
}

// Joins implements adminapi.Joiner.
func (o *operator) Joins(ctx context.Context, c adminapi.WaitChoice) ([]adminapi.Join, error) {
	joins, choice, err := o.chosenJoins(&c)
	if err != nil {
		return nil, err
	}
	refresh(ctx, joins)
	all := make([]adminapi.Join, len(joins))
	for i := range joins {
		all[i] = joinOf(&joins[i])
		waits, err := joins[i].Waits(ctx, choice)
		if err != nil {
			return nil, fmt.Errorf("join %s: %w", all[i].Name, err)
		}
		for _, w := range waits {
			name := adminapi.RemovedStep
			if step := joins[i].StepOf(w); step != nil {
				name = step.StepName()
				// An event awaits a step's callback here, but the subscription's step neither uses callbacks nor joins events. So the flow
				// has been edited since the call. Show the name and timeout of the step that was called.
				if w.IsLateAnswer() && all[i].AnswersWithin == 0 && all[i].Within == 0 {
					all[i].Name, all[i].AnswersWithin = name, step.AnswersWithin
				}
			}
			all[i].Waits = append(all[i].Waits, waitOf(w, joins[i].Host, name))
		}
	}
	return adminapi.MergeJoins(all), nil
}

// EndWaits implements adminapi.Joiner.
func (o *operator) EndWaits(ctx context.Context, c adminapi.WaitChoice, drop bool) (ended int, err error) {
	why := join.Released
	if drop {
		why = join.Dropped
	}
	joins, choice, err := o.chosenJoins(&c)
	refresh(ctx, joins)
	for i := 0; i < len(joins) && err == nil; i++ {
		var n int
		n, err = joins[i].End(ctx, choice, why)
		ended += n
	}
	return ended, err
}

func joinOf(s *channel.JoinStatus) adminapi.Join {
	host := s.Host
	j := adminapi.Join{
		Channel: host.Channel.LogName(), Subscription: host.FullName(), Name: host.Name, Leads: s.Leads, Unknown: s.Unknown, Keys: s.Keys,
		Workflow: host.Workflow != nil,
	}
	if j.Flow, _ = flowOf(host.Channel, host.Subscription); host.IsBranch() {
		j.Name = path.Base(j.Flow)
	}
	if j.AnswersWithin = host.AnswersWithin; j.AnswersWithin > 0 && (host.Join == nil || host.Join.Host != host) {
		j.Name = host.StepName()
	} else if spec := host.Join; spec != nil {
		j.By, j.Within, j.Continues = spec.By, spec.Within, spec.Continue
		for slot, name := range spec.Names {
			j.Parts = append(j.Parts, timeline.StepName(spec.DisplayName(name, slot)))
		}
	}
	return j
}

func waitOf(w *join.Whole, host *flow.Step, step string) adminapi.Wait {
	out := adminapi.Wait{Key: w.First.Key.String(), ID: w.First.Subject, Since: w.First.Since.UTC(), Until: w.First.Deadline.UTC()}
	if id := flow.RunOf(w.First.Event).ID; id != out.ID && (w.First.IsOfOneRun() && !w.First.IsAnswer() || w.First.Role == join.RunRole) {
		out.RunID = id
	}
	if w.IsLateAnswer() {
		out.Late = step
	}
	for i := range w.Pieces {
		p := &w.Pieces[i]
		part := adminapi.WaitPart{Name: timeline.StepName(host.Join.DisplayName(p.Name, i)), Outcome: string(p.Outcome)}
		if p.Outcome == join.Arrived {
			part.ID, part.Source = p.Event.ID, p.Event.Source
		}
		out.Parts = append(out.Parts, part)
	}
	return out
}
