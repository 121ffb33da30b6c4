package reconcile

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/remover"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherpoll"
	"github.com/sidestep-dev/sidestep/kube/watch"
	"github.com/sidestep-dev/sidestep/sequence"
)

// remove drains a deleted channel and then deletes its log. While it drains, dispatchers deliver its stored events but accept no new ones
// from outside. Afterwards we clear status.backend, which tells the dispatchers to forget the channel.
func (w *work) remove(ctx context.Context) error {
	if !controllerutil.ContainsFinalizer(w.c, Finalizer) {
		w.forget(w.key())
		return nil
	}
	err := w.locate(ctx)
	if w.admin != nil && w.abandon(ctx) {
		err = w.locate(ctx)
	}
	if err != nil {
		w.c.Conditions().MarkFalse(v1alpha1.ConditionDrained, reasonOf(err), "the log cannot be removed: %v", err)
		return errors.Join(err, w.save(ctx))
	}
	if w.c.Status.Backend != "" {
		done, err := w.drain(ctx)
		if err != nil || !done {
			return errors.Join(err, w.save(ctx))
		}
	}
	w.c.Conditions().MarkTrue(v1alpha1.ConditionDrained) // the channel has drained, or never had a log
	if err := w.save(ctx); err != nil {
		return err
	}
	f := w.Dispatchers.Await(w.key(), dispatcherpoll.Want{UID: w.c.UID})
	drained := w.c.Conditions().GetCondition(v1alpha1.ConditionDrained)
	waited := drained.IsTrue() && w.now.Sub(drained.LastTransitionTime.Inner.Time) > leaveWait
	if (f == nil || f.Present != "") && !waited {
		w.soon(time.Second)
		return nil // the channel is requeued when the dispatchers' replies change
	}
	if gone, err := w.deleteLog(ctx); err != nil || !gone {
		return err
	}
	controllerutil.RemoveFinalizer(w.c, Finalizer)
	if err := w.patch(ctx); client.IgnoreNotFound(err) != nil {
		return err
	}
	w.forget(w.key())
	return nil
}

// formerWait keeps a dead backend from blocking a namespace's deletion forever. A deleted channel's log may still be partly on an old
// backend. If that backend is unreachable, we give up this long after the drain deadline.
const formerWait = 5 * time.Minute

// abandon lets a channel's deletion finish although part of its log is on an old backend that is unreachable. After formerWait it gives up
// on that backend, whose events are then never delivered. It reports whether it gave up on any.
func (w *work) abandon(ctx context.Context) bool {
	p := w.c.Status.Place
	if p == nil || w.now.Before(w.drainsUntil().Add(formerWait)) {
		return false
	}
	var away []string
	for _, id := range p.Former {
		m := w.admin.Member(id)
		if m != nil {
			_, err := m.Lag(ctx, w.log(), "")
			if !errors.Is(err, backend.ErrUnavailable) {
				continue
			}
		}
		away = append(away, id)
	}
	if len(away) == 0 {
		return false
	}
	w.event(warning, "RecordsLeft", "Removed although backend %s cannot be reached: what the channel still had there is not delivered",
		strings.Join(away, ", "))
	p.Former = slices.DeleteFunc(slices.Clone(p.Former), func(id string) bool { return slices.Contains(away, id) })
	return true
}

// drain reports whether a deleted channel is empty or past its drain deadline. If so, it clears status.backend, which removes the
// channel from the dispatchers' routing tables.
func (w *work) drain(ctx context.Context) (bool, error) {
	manage := w.c.Conditions()
	// Look for senders first, and count events second. In the reverse order we could miss an event: a sender could publish it after the
	// count, and finish before we look.
	fed, err := w.fed(ctx)
	if err != nil {
		return false, err
	}
	f := w.Dispatchers.Await(w.key(), dispatcherpoll.Want{UID: w.c.UID})
	open := f == nil || f.Unclosed != ""
	broker, err := w.brokerHas(ctx)
	if err != nil {
		return false, err
	}
	left, err := w.leftToDeliver(ctx)
	if err != nil {
		return false, err
	}
	ends, err := w.ending(ctx)
	if err != nil {
		return false, err
	}
	late, err := w.isLate(ctx)
	if err != nil {
		return false, err
	}
	growing, together := fed != "" || open || broker.Records > 0, false
	if !growing && !late && !ends && left == 0 {
		if together, err = w.flowDrains(ctx); err != nil {
			return false, err
		}
	}
	// A terminating namespace loses its subscribers too, so the channel may never drain. If delivery stalls, treat the deadline as passed.
	late = late || ends && w.stuck(left+broker.Records) && fed == "" && !open
	next := remover.Draining.Next(remover.Facts{
		Left: left > 0, Growing: (growing || together) && !late, Late: late, Shared: true, Dropped: ends || w.holdTime() == 0,
	})
	if next == remover.Draining {
		switch {
		case left > 0:
			w.noteEventsLeft()
		case together:
			manage.MarkFalse(v1alpha1.ConditionDrained, "Draining", "its flow has events left in other channels")
		case fed != "":
			manage.MarkFalse(v1alpha1.ConditionDrained, "Draining", "channel %s still leads here", fed)
		case open && f != nil:
			manage.MarkFalse(v1alpha1.ConditionDrained, "Draining", "%s", f.Unclosed)
		case !open:
			manage.MarkFalse(v1alpha1.ConditionDrained, "Draining", "channel %s has events that may be for this Trigger", w.c.Spec.Trigger.Broker)
		}
		if w.now.Before(w.drainsUntil()) {
			w.soon(drainPoll)
		}
		w.soon(lostPoll)
		return false, nil
	}
	if next != remover.Leaving {
		left = 0 // count nothing as dropped, because holdAll will move the remaining events to another channel
	}
	if left > 0 {
		w.event(warning, "RecordsDiscarded", "Removed before it was drained: %d events are dropped", left)
	}
	// This deleted Trigger may miss events that its Broker accepted before the deletion and has not distributed yet, so warn. The extra
	// second is because DeletionTimestamp is rounded down.
	if broker.Records > 0 && broker.Oldest.Before(w.c.DeletionTimestamp.Add(time.Second)) {
		w.event(warning, "EventsMissed", "Removed before channel %s had handed out all that came before: this Trigger may have missed some of it",
			w.c.Spec.Trigger.Broker)
	}
	manage.MarkTrue(v1alpha1.ConditionDrained)
	w.c.Status.Backend = ""
	if err := w.save(ctx); err != nil {
		return true, err
	}
	w.Dispatchers.Done(w.key()) // discard the dispatchers' earlier replies, which predate clearing status.backend
	w.Discarded.Add(float64(left))
	return true, nil
}

// deleteLog deletes a drained channel's log, and reports whether the log is gone. If new events have arrived, the channel goes back to
// draining. If the drain deadline has passed, they are instead dropped, or moved to a paused channel for an operator.
func (w *work) deleteLog(ctx context.Context) (bool, error) {
	ends, err := w.ending(ctx)
	if err != nil {
		return false, err
	}
	late, err := w.isLate(ctx)
	if err != nil {
		return false, err
	}
	for i := range w.c.Status.Positions {
		if done, err := w.saveRetained(ctx, &w.c.Status.Positions[i]); !done {
			return false, err
		}
	}
	log := remover.Log{Name: w.log(), Left: func(ctx context.Context, _ []string) (int64, error) { return w.leftToDeliver(ctx) }}
	if ends || late && w.holdTime() == 0 {
		log.Drop = func() { w.notifyDropped(ctx) }
	} else if done, err := w.holdAll(ctx, late); err != nil || !done {
		return false, err
	}
	_, unowned, err := w.formerGroups(ctx)
	if err != nil {
		return false, err
	}
	var gone bool
	if unowned > 0 && !ends {
		gone, err = w.leaveLog(ctx, log.Drop)
	} else {
		gone, err = remover.Delete(ctx, w.admin, log)
	}
	if err != nil || gone {
		return gone, err
	}
	if w.soon(drainPoll); !late {
		w.setPlace(w.place())
		w.noteEventsLeft()
	}
	return false, w.save(ctx)
}

// isLate reports whether a deleted channel's drain deadline has passed. A channel that was deleted because an edit shortened its Sequence
// or Parallel has no deadline.
func (w *work) isLate(ctx context.Context) (bool, error) {
	if channellog.IsHeld(w.c) || w.now.Before(w.drainsUntil()) {
		return channellog.IsHeld(w.c), nil
	}
	lost, err := w.isLost(ctx, w.c.Name, sequence.PartOf(w.c.Name, w.c.Name))
	return !lost, err
}

// drainsUntil returns a deleted channel's drain deadline.
func (w *work) drainsUntil() time.Time {
	return w.c.DeletionTimestamp.Add(w.settings.State.Config.Dispatch.DrainOnDelete)
}

func (w *work) noteEventsLeft() {
	if !w.now.Before(w.drainsUntil()) {
		w.c.Conditions().MarkFalse(v1alpha1.ConditionDrained, "Draining", "events are left; its flow goes on without it, and they are delivered")
		return
	}
	w.c.Conditions().MarkFalse(v1alpha1.ConditionDrained, "Draining", "events are left; they are delivered until %s",
		w.drainsUntil().UTC().Format(time.RFC3339))
}

// leftToDeliver counts the remaining records of the channel's active and draining subscriptions.
func (w *work) leftToDeliver(ctx context.Context) (left int64, err error) {
	for i := range w.c.Status.Positions {
		p := &w.c.Status.Positions[i]
		if !p.Delivered() {
			continue
		}
		n, err := w.left(ctx, p)
		if err != nil {
			return 0, err
		}
		left += n
	}
	return left, nil
}

// fed returns the key of a channel that may still send events to this one, or "". Replies, dead letters and workflow events all count.
// Waiting for such senders makes a deleted flow drain in order, from first channel to last.
func (w *work) fed(ctx context.Context) (string, error) {
	all, err := w.snapshot(ctx)
	if err != nil {
		return "", err
	}
	replied := false
	first, groups := "", make(map[*v1alpha1.SidestepChannel][]channel.Group)
	for _, c := range w.tableOf(all).Channels {
		if c.Namespace == w.c.Namespace && c.Name == w.c.Name {
			continue
		}
		var sender *v1alpha1.SidestepChannel
		for _, s := range c.Subscriptions {
			replies := s.Reply != nil && s.Reply.Channel == w.log() || s.DeadLetter != nil && s.DeadLetter.Channel == w.log()
			if replies || sendsTo(s.Workflow, w.log()) {
				replied = replied || replies && s.Source == nil
				key := watch.Key(c.Namespace, c.Name)
				first = cmp.Or(first, key)
				if sender == nil {
					sender = all.byKey[key].DeepCopy()
				}
				groups[sender] = append(groups[sender], channellog.PartitionsOf(sender, s.UID)...)
			}
		}
	}
	if w.c.Spec.Broker == nil && replied || first == "" {
		return first, nil
	}
	// Triggers, workflows and sources may outlive this channel, so we cannot wait for their deletion. Wait only until they have no unacked
	// events.
	left, err := w.unsettledOf(ctx, groups)
	if err != nil || left.Records > 0 {
		return first, err
	}
	return "", nil
}

// brokerHas returns the backlog of this Trigger's Broker. A deleted Trigger must wait for it, because some of the Trigger's events may
// still be there: an event that matches several Triggers is first stored only in the Broker's log.
func (w *work) brokerHas(ctx context.Context) (backend.Lag, error) {
	t := w.c.Spec.Trigger
	if t == nil {
		return backend.Lag{}, nil
	}
	namespace, name, _ := strings.Cut(t.Broker, "/")
	broker := new(v1alpha1.SidestepChannel)
	// Bypass the cache, which may be out of date about which backends the Broker's log is on.
	err := w.Direct.Get(ctx, client.ObjectKey{Namespace: namespace, Name: name}, broker)
	if err != nil || !watch.Known(broker) {
		return backend.Lag{}, client.IgnoreNotFound(err)
	}
	return w.unsettledOf(ctx, map[*v1alpha1.SidestepChannel][]channel.Group{broker: channellog.GroupsOf(broker)})
}
