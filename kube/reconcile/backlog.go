package reconcile

import (
	"context"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/remover"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
	"github.com/sidestep-dev/sidestep/sequence"
)

// backlog returns the backlog of the consumer group that p describes, or ErrNotFound if the group does not exist.
func (w *work) backlog(ctx context.Context, p *v1alpha1.Position) (channel.Backlog, error) {
	return channel.BacklogOf(ctx, w.admin, channel.Group{Log: w.log(), UID: p.GroupName()})
}

// left counts the unacked events and dead letters that keep p's consumer group from being deleted. If an edit removed p's step from the end
// of its flow, events kept for replay count too, because they must first move to a remaining step.
func (w *work) left(ctx context.Context, p *v1alpha1.Position) (int64, error) {
	all, err := w.backlog(backend.ConfirmEmptySideLogs(ctx), p)
	if isNotFound(err) {
		return 0, nil
	}
	left := all.Unsettled.Records + all.Kept.Records
	if err != nil || left > 0 || all.Retained.Records == 0 || w.c.Spec.Retain == "" {
		return left, err
	}
	if lost, err := w.isLost(ctx, w.c.Name, sequence.PartOf(w.c.Name, channellog.NameOf(&p.Subscriber))); err != nil || !lost {
		return 0, err
	}
	return remover.Retained(ctx, w.admin, channel.Group{Log: w.log(), UID: p.GroupName()})
}

// unsettledOf sums the unacked records of the given consumer groups. They belong to other channels, whose backends w.admin may not know
// yet. So it takes the backends from each channel's status.
func (w *work) unsettledOf(ctx context.Context, groups map[*v1alpha1.SidestepChannel][]channel.Group) (all backend.Lag, err error) {
	on := make(map[string][]channel.Group)
	for c, of := range groups {
		ids := []string{w.settings.State.Homes.Of(c.Namespace)}
		if p := c.Status.Place; p != nil {
			ids = channellog.PlaceOf(p, false).All()
		}
		for _, id := range ids {
			on[id] = append(on[id], of...)
		}
	}
	for id, there := range on {
		left, err := channellog.BacklogOn(ctx, w.admin, id, there)
		if err != nil {
			return all, err
		}
		all.Records += left.Unsettled.Records
		if o := left.Unsettled.Oldest; all.Oldest.IsZero() || !o.IsZero() && o.Before(all.Oldest) {
			all.Oldest = o
		}
	}
	return all, nil
}

// expires sets a warning condition if the broker may expire events before they are delivered.
func (w *work) expires() {
	if err := w.admin.Kept(w.log()); err != nil {
		w.c.Conditions().MarkFalse(v1alpha1.ConditionEventsKept, "Expiring", "%v", err)
		return
	}
	_ = w.c.Conditions().ClearCondition(v1alpha1.ConditionEventsKept)
}
