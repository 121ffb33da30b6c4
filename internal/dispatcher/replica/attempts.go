package replica

import (
	"context"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// attempts returns the in-flight calls to the steps that c selects.
func (o *operator) attempts(c adminapi.Choice) (all []adminapi.Attempt) {
	now, v := time.Now(), o.Dispatcher.Hold()
	defer v.Release()
	o.Dispatcher.UnderWay(func(u *channel.UnderWay) {
		e := u.Event
		if u.Leg != channel.ToStep || now.Sub(u.Start) < c.OlderThan || !chosen(&c, u.Channel, u.Subscription) ||
			c.ID != "" && c.ID != e.ID && c.ID != u.Subscription.WorkflowID(flow.RunOf(e)) ||
			c.Source != "" && c.Source != e.Source || c.Type != "" && c.Type != e.Type {
			return
		}
		one := adminapi.Attempt{
			Channel: u.Channel.LogName(), Subscription: u.Subscription.FullName(),
			ID: strings.Clone(e.ID), Source: strings.Clone(e.Source), Type: strings.Clone(e.Type), Attempt: u.Attempt, Since: u.Start,
		}
		one.Step, one.Task, one.Entry = u.Subscription.StepName(), u.Task, strings.Clone(flow.RunOf(e).Entry)
		if u.StoreNeed != "" {
			one.Because = waitedForStore + u.StoreNeed
		}
		if s := v.Step(u.Record); s != nil && (!u.Called.IsZero() || u.StoreNeed != "") {
			one.StoredFor = s.FullName()
			// An event that has gone on to another flow or Trigger no longer has the scope of its record.
			from, _ := flowOf(s.Channel, s.Subscription)
			if at, _ := flowOf(u.Channel, u.Subscription); s.UID == u.Subscription.UID || at == from && at != "" && u.Channel.Trigger == nil {
				one.Scope = strings.Clone(history.ShortScope(flow.RunOf(e).Scope))
			}
		}
		if u.Timeout > 0 && !u.Called.IsZero() {
			until := u.Called.Add(u.Timeout)
			one.Until = &until
		}
		all = append(all, one)
	})
	return all
}

// tryNow immediately retries the events that are waiting for a retry at the steps that c selects.
func (o *operator) tryNow(ctx context.Context, c adminapi.Choice) (int64, error) {
	return o.Dispatcher.TryNow(ctx, func(ch *channel.Channel, s *channel.Subscription) bool { return s != nil && chosen(&c, ch, s) })
}
