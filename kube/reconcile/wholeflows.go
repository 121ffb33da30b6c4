package reconcile

import (
	"context"
	"errors"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/remover"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/watch"
	"github.com/sidestep-dev/sidestep/sequence"
)

// The channels of a deleted Sequence or Parallel drain together. If any channel has events left, every channel is replaced by a
// "holding" channel, which takes over any leftover events. Dispatchers use the holding channels to let the events finish the
// flow.
//
// When a flow is shortened, the steps cut from its end are called "lost", and their channels drain until they are empty. If the
// flow is lengthened again meanwhile, Knative must create a new channel with the same name as a draining one. To free the name,
// the events move to a holding channel, and from there to the new channel.

// lostPoll is the poll interval for a step that was cut from a flow and still has events once dispatch.drainOnDelete has elapsed.
const lostPoll = 2 * time.Second

// origin returns the name of the channel whose leftover events c holds. For an ordinary channel it returns c.Name.
func origin(c *v1alpha1.SidestepChannel) string {
	if isHeld(c) {
		return c.Annotations[adminapi.RemovedAnnotation]
	}
	return c.Name
}

// flowChannels are the channels of a Sequence or Parallel.
type flowChannels struct {
	entrance      *v1alpha1.SidestepChannel // the flow's first channel; nil if the flow was deleted
	deleted, held []*v1alpha1.SidestepChannel
}

// flow returns the other channels of w.c's Sequence or Parallel. If w.c holds another channel's events, that channel's flow is used.
func (w *work) flow(ctx context.Context) (f flowChannels, _ error) {
	of := remover.FlowOf(origin(w.c))
	if of == (remover.Flow{}) {
		return f, nil
	}
	var all v1alpha1.SidestepChannelList
	if err := w.Client.List(ctx, &all, client.InNamespace(w.c.Namespace), client.UnsafeDisableDeepCopy); err != nil {
		return f, err
	}
	for i := range all.Items {
		switch c := &all.Items[i]; {
		case c.Name == w.c.Name || remover.FlowOf(origin(c)) != of:
		case isHeld(c):
			if c.DeletionTimestamp.IsZero() {
				f.held = append(f.held, c)
			}
		case !c.DeletionTimestamp.IsZero():
			f.deleted = append(f.deleted, c)
		case sequence.IsEntrance(c.Name):
			f.entrance = c
		}
	}
	return f, nil
}

// haveEvents reports whether any of the channels has undelivered events, dead letters, or events in nested flows.
func (w *work) haveEvents(ctx context.Context, channels []*v1alpha1.SidestepChannel) (bool, error) {
	for _, c := range channels {
		var groups []channel.Group
		for i := range c.Status.Positions {
			if p := &c.Status.Positions[i]; p.Delivered() || p.State == v1alpha1.Moving {
				groups = append(groups, partitionsOf(c, p.GroupName())...)
			}
		}
		if c.Status.Place == nil || len(groups) == 0 {
			continue
		}
		for _, id := range placeOf(c.Status.Place, false).All() {
			if left, err := backlogOn(ctx, w.admin, id, groups); err != nil || left.Unsettled.Records+left.Kept.Records > 0 {
				return err == nil, err
			}
		}
	}
	for _, c := range channels { // check nested flows last, because that requires reading records
		if n, err := w.inInnerFlows(ctx, c); err != nil || n > 0 {
			return err == nil, err
		}
	}
	return false, nil
}

// flowDrains reports whether the channel is part of a deleted flow that has events in its other channels, or in inner flows.
func (w *work) flowDrains(ctx context.Context) (bool, error) {
	f, err := w.flow(ctx)
	if err != nil || f.entrance != nil || isHeld(w.c) {
		return false, err
	}
	if has, err := w.haveEvents(ctx, slices.Concat(f.deleted, f.held)); err != nil || has {
		return has, err
	}
	n, err := w.inInnerFlows(ctx, w.c)
	return n > 0, err
}

// flowIsHeld reports whether w.c belongs to a deleted flow whose leftover events have moved, or will move, to holding channels.
func (w *work) flowIsHeld(ctx context.Context) (bool, error) {
	if drains, err := w.flowDrains(ctx); err != nil || drains {
		return drains, err
	}
	// No events were found, but they may just have moved to a new holding channel, so list the flow's channels again.
	f, err := w.flow(ctx)
	return f.entrance == nil && len(f.held) > 0, err
}

// isNeeded reports whether the empty holding channel w.c must stay. It replaces one channel of a deleted flow, so it is needed for as long
// as any channel of that flow has events.
func (w *work) isNeeded(ctx context.Context) (bool, error) {
	f, err := w.flow(ctx)
	if err != nil || f.entrance != nil {
		return false, err
	}
	others := slices.Concat(f.deleted, f.held)
	// Check the other channels twice and w.c last, so as not to miss an event that moves between channels during the check.
	return w.haveEvents(ctx, append(slices.Concat(others, others), w.c))
}

// isLost reports whether part, a step or branch, has been cut from the end of a Sequence or Parallel that still exists.
func (w *work) isLost(ctx context.Context, channel string, part sequence.Part) (bool, error) {
	if part.Flow == "" {
		return false, nil
	}
	owner, kind := sequence.OwnerOf(channel)
	field := "steps"
	if part.Parallel {
		field = "branches"
	}
	flow, err := w.read(ctx, sequenceKind.GroupVersion().WithKind(kind), owner)
	if flow == nil || flow.GetDeletionTimestamp() != nil {
		return false, err
	}
	parts, _, err := unstructured.NestedSlice(flow.Object, "spec", field)
	return err == nil && part.Number >= len(parts), err
}

// saveRetained moves the events that step p keeps under spec.retain to the flow's first step, so that they survive p's deletion.
// Dispatchers normally move them, but may not have finished if the flow was shortened and quickly lengthened again.
func (w *work) saveRetained(ctx context.Context, p *v1alpha1.Position) (done bool, _ error) {
	part := sequence.PartOf(w.c.Name, nameOf(&p.Subscriber))
	if w.c.Spec.Retain == "" || part.Number == 0 {
		return true, nil
	}
	c, group, err := w.firstPosition(ctx, part)
	if c == nil {
		return err == nil, err
	}
	first := channel.Group{Log: watch.Key(c.Namespace, c.Name), UID: group}
	names, err := w.admin.SideLogsOf(ctx, []string{w.log()})
	if err == nil {
		err = w.admin.Set(first.Log, placeOf(c.Status.Place, c.Spec.Ordering == v1alpha1.PerKey))
	}
	limited, cancel := context.WithTimeout(ctx, moveTime)
	defer cancel()
	for _, name := range names {
		if err == nil && letters.RetainsFor(name, channel.Group{Log: w.log(), UID: p.GroupName()}) {
			err = letters.MoveRetained(limited, w.admin, w.settings.room, name, part.Number, first)
		}
	}
	if limited.Err() != nil && errors.Is(err, context.DeadlineExceeded) {
		w.soon(drainPoll)
		return false, nil
	}
	return err == nil, err
}

// firstPosition returns the channel and group of a flow's first step, branch or filter. If that was deleted, the channel is nil.
func (w *work) firstPosition(ctx context.Context, part sequence.Part) (_ *v1alpha1.SidestepChannel, group string, _ error) {
	var all v1alpha1.SidestepChannelList
	if err := w.Client.List(ctx, &all, client.InNamespace(w.c.Namespace), client.UnsafeDisableDeepCopy); err != nil {
		return nil, "", err
	}
	part.Number = 0
	for i := range all.Items {
		c := &all.Items[i]
		for _, p := range c.Status.Positions {
			if c.DeletionTimestamp.IsZero() && c.Status.Place != nil && p.State == v1alpha1.Active && sequence.PartOf(c.Name, nameOf(&p.Subscriber)) == part {
				return c, p.GroupName(), nil
			}
		}
	}
	return nil, "", nil
}

// adoptLost unpauses w.c, which holds the leftover events of a deleted step, if the flow has been recreated without that step.
// Dispatchers then route the events to the remaining steps. It does nothing until the new flow is watch.EditMost old, so that
// Knative has time to create all steps.
func (w *work) adoptLost(ctx context.Context) error {
	if w.c.Annotations[adminapi.PausedAnnotation] == "" {
		return nil
	}
	f, err := w.flow(ctx)
	if err != nil || f.entrance == nil || w.now.Sub(f.entrance.CreationTimestamp.Time) < watch.EditMost {
		return err
	}
	from := origin(w.c)
	if lost, err := w.isLost(ctx, from, sequence.PartOf(from, nameOf(&w.c.Status.Positions[0].Subscriber))); err != nil || !lost {
		return err
	}
	delete(w.c.Annotations, adminapi.PausedAnnotation)
	return w.patch(ctx)
}

// keepsDraining returns the drain state of p, a step that was removed from a flow. The result "growing" means that other steps
// may still send events to p, because the removal is recent. stillLate means that p's drain deadline has passed. A step that was
// cut from the end of an existing flow has no deadline, and so is never late.
func (w *work) keepsDraining(ctx context.Context, p *v1alpha1.Position, recent, late bool) (growing, stillLate bool, _ error) {
	name := nameOf(&p.Subscriber)
	part := sequence.PartOf(w.c.Name, name)
	replaced := slices.ContainsFunc(w.c.Status.Positions, func(other v1alpha1.Position) bool {
		return other.Since == nil && nameOf(&other.Subscriber) == name
	})
	switch {
	case part.Flow == "" || replaced || p.State != v1alpha1.Draining:
		return false, late, nil
	case recent || !late:
		return recent, late, nil
	}
	lost, err := w.isLost(ctx, w.c.Name, part)
	return false, !lost, err
}
