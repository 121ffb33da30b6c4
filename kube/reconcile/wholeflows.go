package reconcile

import (
	"context"
	"errors"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/remover"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
	"github.com/sidestep-dev/sidestep/kube/watch"
	"github.com/sidestep-dev/sidestep/sequence"
)

// The channels of a deleted Sequence or Parallel drain together, because an event in one of them must still pass through the later ones. If
// any has events left at the deadline, each is replaced by a temporary "holding" channel, which takes over its events. The flow thus stays
// complete, and the events can still finish it.
//
// An edit can also shorten a flow. The steps cut from its end are called "lost", and their channels drain until they are empty. If another
// edit adds steps meanwhile, Knative needs the name of a draining channel for a new one. To free the name, we move the events to a holding
// channel, and later from there to the new channel.

// lostPoll is how often we check a step that an edit removed and that is still draining after the usual deadline (dispatch.drainOnDelete).
const lostPoll = 2 * time.Second

// origin returns c.Name, unless c is a temporary channel for another channel's leftover events. Then it returns that channel's name.
func origin(c *v1alpha1.SidestepChannel) string {
	if channellog.IsHeld(c) {
		return c.Annotations[adminapi.RemovedAnnotation]
	}
	return c.Name
}

// flowChannels are the channels of a Sequence or Parallel.
type flowChannels struct {
	entrance      *v1alpha1.SidestepChannel // the flow's first channel; nil if the flow was deleted
	deleted, held []*v1alpha1.SidestepChannel
}

// flow returns the other channels of w.c's Sequence or Parallel. That includes the temporary channels that keep the flow's leftover events.
func (w *work) flow(ctx context.Context) (f flowChannels, _ error) {
	of := remover.FlowOf(origin(w.c))
	if of == (remover.Flow{}) {
		return f, nil
	}
	all, err := w.snapshot(ctx)
	if err != nil {
		return f, err
	}
	for _, c := range all.channels {
		if c.Namespace != w.c.Namespace || c.Name == w.c.Name || remover.FlowOf(origin(c)) != of {
			continue
		}
		switch c = c.DeepCopy(); {
		case channellog.IsHeld(c):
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
				groups = append(groups, channellog.PartitionsOf(c, p.GroupName())...)
			}
		}
		if c.Status.Place == nil || len(groups) == 0 {
			continue
		}
		for _, id := range channellog.PlaceOf(c.Status.Place, false).All() {
			if left, err := channellog.BacklogOn(ctx, w.admin, id, groups); err != nil || left.Unsettled.Records+left.Kept.Records > 0 {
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

// flowDrains reports whether w.c belongs to a deleted Sequence or Parallel that still has events under way. It checks the flow's other
// channels, and the nested flows that w.c has called.
func (w *work) flowDrains(ctx context.Context) (bool, error) {
	f, err := w.flow(ctx)
	if err != nil || f.entrance != nil || channellog.IsHeld(w.c) {
		return false, err
	}
	if has, err := w.haveEvents(ctx, slices.Concat(f.deleted, f.held)); err != nil || has {
		return has, err
	}
	n, err := w.inInnerFlows(ctx, w.c)
	return n > 0, err
}

// flowIsHeld reports whether w.c's flow was deleted with events left over. If so, w.c needs a temporary replacement even if it is empty, so
// that those events can still pass through its step.
func (w *work) flowIsHeld(ctx context.Context) (bool, error) {
	if drains, err := w.flowDrains(ctx); err != nil || drains {
		return drains, err
	}
	// The events may have moved to a new temporary channel after flowDrains listed the channels. So list them again.
	f, err := w.flow(ctx)
	return f.entrance == nil && len(f.held) > 0, err
}

// isNeeded reports whether the empty temporary channel w.c must stay. It replaces one channel of a deleted flow. While the flow's other
// channels have events, those may still have to pass through w.c.
func (w *work) isNeeded(ctx context.Context) (bool, error) {
	f, err := w.flow(ctx)
	if err != nil || f.entrance != nil {
		return false, err
	}
	others := slices.Concat(f.deleted, f.held)
	// An event can move into a channel that we have just found empty. To catch it, check the other channels twice, and w.c last.
	return w.haveEvents(ctx, append(slices.Concat(others, others), w.c))
}

// isLost reports whether an edit has shortened a Sequence or Parallel so that the given step or branch no longer exists.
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

// saveRetained runs before the subscription p is deleted. It moves the events that p keeps for replay (spec.retain) to the flow's first
// step. Dispatchers normally do that while p drains. But draining is cut short if an edit soon adds a step in p's place.
func (w *work) saveRetained(ctx context.Context, p *v1alpha1.Position) (done bool, _ error) {
	part := sequence.PartOf(w.c.Name, channellog.NameOf(&p.Subscriber))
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
		err = w.admin.Set(first.Log, channellog.PlaceOf(c.Status.Place, c.Spec.Ordering == v1alpha1.PerKey))
	}
	limited, cancel := context.WithTimeout(ctx, moveTime)
	defer cancel()
	for _, name := range names {
		if err == nil && letters.RetainsFor(name, channel.Group{Log: w.log(), UID: p.GroupName()}) {
			err = letters.MoveRetained(limited, w.admin, w.settings.Room, name, part.Number, first)
		}
	}
	if limited.Err() != nil && errors.Is(err, context.DeadlineExceeded) {
		w.soon(drainPoll)
		return false, nil
	}
	return err == nil, err
}

// firstPosition returns the channel and consumer group of step 0 of the given step's flow, or a nil channel if that is gone. In a Parallel,
// a branch maps to branch 0, and a filter to the filter of branch 0.
func (w *work) firstPosition(ctx context.Context, part sequence.Part) (_ *v1alpha1.SidestepChannel, group string, _ error) {
	all, err := w.snapshot(ctx)
	if err != nil {
		return nil, "", err
	}
	part.Number = 0
	for _, c := range all.channels {
		if c.Namespace != w.c.Namespace {
			continue
		}
		for _, p := range c.Status.Positions {
			if c.DeletionTimestamp.IsZero() && c.Status.Place != nil && p.State == v1alpha1.Active && sequence.PartOf(c.Name, channellog.NameOf(&p.Subscriber)) == part {
				return c.DeepCopy(), p.GroupName(), nil
			}
		}
	}
	return nil, "", nil
}

// adoptLost handles a flow that was deleted and then recreated with fewer steps. The paused channel w.c may keep the events of a step that
// did not come back. adoptLost then unpauses w.c, so that dispatchers route them to the remaining steps. It waits until the new flow is
// watch.EditMost old, so that Knative has time to create all its steps.
func (w *work) adoptLost(ctx context.Context) error {
	if w.c.Annotations[adminapi.PausedAnnotation] == "" {
		return nil
	}
	f, err := w.flow(ctx)
	if err != nil || f.entrance == nil || w.now.Sub(f.entrance.CreationTimestamp.Time) < watch.EditMost {
		return err
	}
	from := origin(w.c)
	if lost, err := w.isLost(ctx, from, sequence.PartOf(from, channellog.NameOf(&w.c.Status.Positions[0].Subscriber))); err != nil || !lost {
		return err
	}
	delete(w.c.Annotations, adminapi.PausedAnnotation)
	return w.patch(ctx)
}

// keepsDraining decides whether the removed subscription p must drain for longer because it was a step of a flow. The arguments say whether
// p was removed recently, and whether its drain deadline has passed.
//
// growing is true if other steps may still send events to p, as they can shortly after the removal. stillLate is true if the deadline has
// passed and applies to p. It does not apply to a step that an edit cut from the end of its flow.
func (w *work) keepsDraining(ctx context.Context, p *v1alpha1.Position, recent, late bool) (growing, stillLate bool, _ error) {
	name := channellog.NameOf(&p.Subscriber)
	part := sequence.PartOf(w.c.Name, name)
	replaced := slices.ContainsFunc(w.c.Status.Positions, func(other v1alpha1.Position) bool {
		return other.Since == nil && channellog.NameOf(&other.Subscriber) == name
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
