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

// lostPoll is how often we check on a step that was cut from its flow, once it has been draining for longer than dispatch.drainOnDelete.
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

// flow returns the other channels of w.c's Sequence or Parallel. A channel that keeps a deleted channel's leftover events counts as part
// of the deleted channel's flow.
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

// flowDrains reports whether the channel's flow is deleted but still has events elsewhere: in its other channels, or in nested flows that
// it called.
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

// flowIsHeld reports whether w.c's flow was deleted with events left over. Those events are in temporary channels, or will be moved there.
func (w *work) flowIsHeld(ctx context.Context) (bool, error) {
	if drains, err := w.flowDrains(ctx); err != nil || drains {
		return drains, err
	}
	// The events may just have been moved to a new channel for leftovers, which the check above did not see. So list the flow's channels
	// again.
	f, err := w.flow(ctx)
	return f.entrance == nil && len(f.held) > 0, err
}

// isNeeded reports whether w.c must stay although it is empty. It stands in for one channel of a deleted flow, so events from the flow's
// other channels may still have to pass through it.
func (w *work) isNeeded(ctx context.Context) (bool, error) {
	f, err := w.flow(ctx)
	if err != nil || f.entrance != nil {
		return false, err
	}
	others := slices.Concat(f.deleted, f.held)
	// Check the other channels twice and w.c last, so as not to miss an event that moves between channels during the check.
	return w.haveEvents(ctx, append(slices.Concat(others, others), w.c))
}

// isLost reports whether the given step or branch has been cut from the end of a Sequence or Parallel that still exists.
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

// saveRetained rescues the events that step p keeps for replay (spec.retain) before p is deleted, by moving them to the flow's first step.
// Dispatchers normally do this, but may run out of time if the flow is shortened and quickly lengthened again.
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

// firstPosition returns the channel and consumer group of the first step in part's flow. In a Parallel, that is the first branch, or the
// first filter if part is a filter. The channel is nil if it was deleted.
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

// adoptLost handles a flow that was deleted and then recreated with fewer steps. If w.c keeps the events of a step that is gone, it
// unpauses w.c, so that dispatchers route them to the remaining steps. It first gives Knative watch.EditMost to create all the steps.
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

// keepsDraining applies two rules for draining p, a step that was removed from a flow. After a recent removal, other steps may still send
// it events, so growing is true. A step cut from the end of a flow that still exists has no drain deadline, so stillLate is false. In
// other cases stillLate equals late.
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
