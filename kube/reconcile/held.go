package reconcile

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	"knative.dev/pkg/apis"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/remover"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
	"github.com/sidestep-dev/sidestep/kube/internal/installation"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

// When a subscription or its channel is removed, its undelivered events move to a separate holding channel. That channel is
// paused until an operator decides what to do with them:
//
//	shop/greet-0, subscription greet-0  --removed-->  shop/removed-<hash>  --subscription recreated--> events move back
//	                                                                       --resumed--> events are delivered
//	                                                                       --deleted or expired--> events are dropped

// moveTime bounds how long one reconciliation moves events.
const moveTime = channellog.AdminTimeout / 2

// holdTime returns how long we keep a removed subscription's undelivered events, so that an operator can decide about them. It equals the
// retention of dead letters. Zero means dropping them at once, for example because the namespace is over its quota.
func (w *work) holdTime() time.Duration {
	own, _ := time.ParseDuration(w.c.Spec.KeepDeadLetters) // validated by the CRD
	if w.c.Spec.KeepDeadLetters == "" {
		own = cmp.Or(w.settings.State.Config.DeadLetters.Keep, channel.DefaultKeepDeadLetters)
	}
	if w.c.Spec.Broker != nil || channellog.IsHeld(w.c) && !w.c.DeletionTimestamp.IsZero() || w.settings.Spent[w.c.Namespace].Log {
		return 0
	}
	return max(0, own)
}

// hold moves a removed subscription's undelivered events to a holding channel, a paused channel in which they wait for an
// operator. It reports whether the move is complete.
func (w *work) hold(ctx context.Context, p *v1alpha1.Position) (done bool, err error) {
	left, err := w.backlog(ctx, p)
	events := left.Unsettled.Records + left.Kept.Records
	if isNotFound(err) || err == nil && events == 0 {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	to := w.heldChannel(p, left.Oldest())
	err = w.Direct.Get(ctx, client.ObjectKeyFromObject(to), to)
	if apierrors.IsNotFound(err) {
		if err = w.Client.Create(ctx, to); err == nil {
			w.Events.Eventf(to, nil, warning, "EventsWait", "Reconcile",
				"%d events could not be delivered to subscription %s, which was removed from channel %s: they wait for %v, and \"kubectl sidestep removed\" delivers or drops them",
				events, channellog.NameOf(&p.Subscriber), w.log(), w.holdTime())
		}
	}
	if client.IgnoreAlreadyExists(err) != nil {
		return false, fmt.Errorf("make a channel for the events that subscription %s has left: %w", channellog.NameOf(&p.Subscriber), err)
	}
	w.soon(drainPoll)
	if len(to.Status.Positions) != 1 || to.Status.Positions[0].State != v1alpha1.Active || !to.DeletionTimestamp.IsZero() {
		return false, nil
	}
	m := &records.Move{From: w.group(w.c, p), To: w.group(to, &to.Status.Positions[0]), Growing: w.c.DeletionTimestamp.IsZero()}
	if m.From.Ordered && !m.Growing {
		return w.moveFromEachBackend(ctx, m, to)
	}
	return w.moveEvents(ctx, m, to)
}

// moveFromEachBackend is moveEvents for an ordered channel that was deleted in the middle of a backend migration. Its events are spread
// over several backends, and the migration will never finish. Reading an ordered log returns only the events on the oldest backend, so we
// point the log at each backend in turn.
func (w *work) moveFromEachBackend(ctx context.Context, m *records.Move, to *v1alpha1.SidestepChannel) (done bool, err error) {
	place := w.admin.Place(m.From.Log)
	defer func() { err = errors.Join(err, w.admin.Set(m.From.Log, place)) }()
	for _, member := range place.All() {
		if err := w.admin.Set(m.From.Log, swapbackend.Place{Home: member, Ordered: true, Partitions: place.Partitions}); err != nil {
			return false, err
		}
		if done, err := w.moveEvents(ctx, m, to); err != nil || !done {
			return false, err
		}
	}
	return true, nil
}

// holdAll moves a deleted channel's undelivered events to paused channels, where they wait for an operator. It starts new moves only if the
// drain deadline has passed (late is true). It always continues the moves that have already begun.
func (w *work) holdAll(ctx context.Context, late bool) (done bool, err error) {
	if w.holdTime() == 0 {
		return true, nil
	}
	whole := false
	if late {
		if whole, err = w.flowIsHeld(ctx); err != nil {
			return false, err
		}
	}
	done = true
	for i := range w.c.Status.Positions {
		p := &w.c.Status.Positions[i]
		if p.State != v1alpha1.Moving && !(late && p.Delivered()) {
			continue // skip: the subscription is still draining, or was never meant to receive these records
		}
		there, err := w.hold(ctx, p)
		if err == nil && there && whole {
			err = client.IgnoreAlreadyExists(w.Client.Create(ctx, w.heldChannel(p, time.Time{})))
		}
		if err != nil {
			return false, err
		}
		done = done && there
	}
	return done, nil
}

// group returns the consumer group that p describes on c's log.
func (w *work) group(c *v1alpha1.SidestepChannel, p *v1alpha1.Position) records.Group {
	g := records.Group{Log: watch.Key(c.Namespace, c.Name), Name: p.GroupName(), Ordered: c.Spec.Ordering == v1alpha1.PerKey}
	if c.Status.Place != nil {
		g.Partitions = c.Status.Place.Partitions
	}
	return g
}

// moveEvents moves events to another channel for up to moveTime, and reports whether the move is complete.
func (w *work) moveEvents(ctx context.Context, m *records.Move, to *v1alpha1.SidestepChannel) (done bool, err error) {
	if err := w.admin.Set(m.To.Log, channellog.PlaceOf(to.Status.Place, m.To.Ordered)); err != nil {
		return false, err
	}
	limited, cancel := context.WithTimeout(ctx, moveTime)
	defer cancel()
	err = m.Run(limited, w.admin)
	if limited.Err() != nil && errors.Is(err, context.DeadlineExceeded) {
		return false, nil // the next reconciliation continues the move
	}
	if err != nil {
		return false, fmt.Errorf("move events from channel %s to %s: %w", m.From.Log, m.To.Log, err)
	}
	return true, nil
}

// heldChannel builds the paused channel that keeps the undelivered events of the removed subscription p. oldest is when the
// oldest of them was stored, or zero.
func (w *work) heldChannel(p *v1alpha1.Position, oldest time.Time) *v1alpha1.SidestepChannel {
	key := string(w.c.UID) + p.GroupName()
	if p.Since != nil { // include the removal time, so that each removal of a subscription gets its own channel
		key += p.Since.UTC().String()
	}
	sum := sha256.Sum256([]byte(key))
	c := new(v1alpha1.SidestepChannel)
	c.Namespace, c.Name = w.c.Namespace, "removed-"+hex.EncodeToString(sum[:8])
	c.Annotations = map[string]string{
		adminapi.RemovedAnnotation: w.c.Name, adminapi.UntilAnnotation: w.now.Add(w.holdTime()).UTC().Format(time.RFC3339),
		adminapi.PausedAnnotation: "true",
	}
	if !oldest.IsZero() {
		c.Annotations[channellog.OldestAnnotation] = oldest.UTC().Format(time.RFC3339Nano)
	}
	c.Spec = *w.c.Spec.DeepCopy()
	c.Spec.Broker, c.Spec.Trigger, c.Spec.Partitions, c.Spec.MaxBacklog = nil, nil, 0, 0
	if c.Spec.Workflow != nil {
		c.Spec.Workflow.Subscriber.UID = types.UID(p.GroupName())
		return c // the workflow is the channel's only subscriber
	}
	if of := c.Spec.Stream; of != nil {
		of.Subscriber.UID, c.Spec.Partitions = types.UID(p.GroupName()), w.c.Spec.Partitions
		return c
	}
	s := watch.Current(w.c, p).DeepCopy()
	s.UID = types.UID(p.GroupName())

	// Replace an invalid subscriber with a placeholder. An invalid subscriber gets no consumer group, and the events need a group to wait
	// in.
	if watch.CheckSubscriber(c, s) != nil {
		s = &eventingduckv1.SubscriberSpec{UID: s.UID, Name: s.Name, Generation: s.Generation, SubscriberURI: apis.HTTP(unusableHost)}
	}
	c.Spec.Subscribers = []eventingduckv1.SubscriberSpec{*s}
	return c
}

// unusableHost replaces an invalid subscriber's address in heldChannel. The name never resolves (RFC 2606).
const unusableHost = "unusable-subscriber.invalid"

// cleanUpHeld deletes w.c if it is a temporary channel that is no longer needed. Such a channel keeps the events left over from a rollback
// or from a removed subscription, and normally stays until it is empty. If the removed subscription reappears, it gets its events back. If
// they expire first, or the namespace exceeds its quota, they are dropped.
func (w *work) cleanUpHeld(ctx context.Context) error {
	ps := w.c.Status.Positions
	if !channellog.IsHeld(w.c) && w.c.Labels[watch.ReturnedLabel] == "" || len(ps) != 1 || ps[0].State != v1alpha1.Active {
		return nil
	}
	left, err := w.left(ctx, &ps[0])
	if err != nil {
		return err
	}
	until, err := time.Parse(time.RFC3339, w.c.Annotations[adminapi.UntilAnnotation])
	switch {
	case left == 0:
		if stays, err := w.staysEmpty(ctx); err != nil || stays {
			return err
		}
	case !channellog.IsHeld(w.c):
		return nil
	case (err != nil || w.now.Before(until)) && w.holdTime() > 0:
		if done, err := w.moveBack(ctx, &ps[0]); err != nil || !done {
			return errors.Join(err, w.adoptLost(ctx))
		}
	}
	return client.IgnoreNotFound(w.Client.Delete(ctx, w.c, client.Preconditions{UID: &w.c.UID}))
}

// staysEmpty reports whether an empty temporary channel must not be deleted yet, because it may still receive events.
func (w *work) staysEmpty(ctx context.Context) (bool, error) {
	young := w.now.Sub(w.c.CreationTimestamp.Time) < installation.ReturnedStays
	switch {
	case !channellog.IsHeld(w.c) || remover.FlowOf(origin(w.c)) == (remover.Flow{}):
		return young, nil
	case young:
		back, err := w.moveBack(ctx, &w.c.Status.Positions[0])
		return !back, err
	}
	return w.isNeeded(ctx)
}

// moveBack checks whether the removed subscription whose events w.c keeps has been recreated. If so, it moves the events back to that
// subscription. It reports whether all have been moved.
func (w *work) moveBack(ctx context.Context, p *v1alpha1.Position) (done bool, err error) {
	to := new(v1alpha1.SidestepChannel)
	err = w.Client.Get(ctx, client.ObjectKey{Namespace: w.c.Namespace, Name: w.c.Annotations[adminapi.RemovedAnnotation]}, to)
	if err != nil || !to.DeletionTimestamp.IsZero() || to.Status.Place == nil || channellog.IsHeld(to) {
		return false, client.IgnoreNotFound(err)
	}
	at := slices.IndexFunc(to.Status.Positions, func(is v1alpha1.Position) bool {
		return is.State == v1alpha1.Active && channellog.NameOf(&is.Subscriber) == channellog.NameOf(&p.Subscriber)
	})
	if at < 0 {
		return false, nil
	}
	w.soon(drainPoll)
	if slices.ContainsFunc(to.Status.Positions, func(is v1alpha1.Position) bool {
		return is.State == v1alpha1.Moving && is.GroupName() == p.GroupName()
	}) {
		return false, nil // wait, because events are still being moved here and would be lost when this channel is deleted
	}
	return w.moveEvents(ctx, &records.Move{
		From: w.group(w.c, p), To: w.group(to, &to.Status.Positions[at]), Purpose: channel.HeldPurpose,
	}, to)
}

// noteHeld records in the status how many of a removed subscription's events wait in this channel, and until when.
func (w *work) noteHeld() {
	if !channellog.IsHeld(w.c) || w.c.Status.Lag == nil {
		return
	}
	what := "are being delivered"
	if w.c.Annotations[adminapi.PausedAnnotation] != "" {
		what = "wait until " + w.c.Annotations[adminapi.UntilAnnotation]
	}
	w.c.Conditions().MarkFalse(v1alpha1.ConditionDrained, "Removed", "%d events that were left when a subscription of channel %s was removed %s",
		*w.c.Status.Lag, w.c.Annotations[adminapi.RemovedAnnotation], what)
}
