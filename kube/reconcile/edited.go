package reconcile

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/log"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
	"github.com/sidestep-dev/sidestep/kube/watch"
	"github.com/sidestep-dev/sidestep/sequence"
)

// Knative updates the Subscriptions of an edited Sequence one at a time. Midway, one step may be called twice and another not at all:
//
//	[a, b]     the Subscriptions when the Sequence is edited to [x, a, b]
//	[x, b]     only the first Subscription is updated, so an event would go from x to b and skip a
//	[x, a, b]  all Subscriptions match the Sequence
//
// So we wait until all Subscriptions match the Sequence before we copy their changes from spec.subscribers to status.positions. While those
// two lists differ on any channel, dispatchers pause the whole Sequence; see watch.EditMost.

// After a Sequence is edited, we check every editPoll whether Knative has updated its Subscriptions. If that takes longer than
// watch.EditMost, we slow down to lateEditPoll.
const (
	editPoll     = 250 * time.Millisecond
	lateEditPoll = 5 * time.Second
)

var sequenceKind = schema.GroupVersionKind{Group: "flows.knative.dev", Version: "v1", Kind: "Sequence"}

// holdEdit keeps a half-finished edit of a Sequence from taking effect. The argument next is the status.positions about to be saved. Until
// Knative has updated all the Sequence's Subscriptions, holdEdit puts the old entries back into it.
func (w *work) holdEdit(ctx context.Context, next []v1alpha1.Position) {
	was := w.c.Status.Positions
	for i := range was {
		part := sequence.PartOf(w.c.Name, channellog.NameOf(&was[i].Subscriber))
		if part.Flow == "" || part.Parallel || next[i].Subscriber.Generation == was[i].Subscriber.Generation {
			continue
		}
		key := types.NamespacedName{Namespace: w.c.Namespace, Name: part.Flow}
		why, err := w.disagreement(ctx, part.Flow)
		if err != nil {
			why = err.Error()
		}
		if why == "" {
			w.endEdit(key)
			if err := w.movePauses(ctx); err != nil {
				log.FromContext(ctx).Info("an edit waits until its pauses have moved", "flow", part.Flow, "error", err.Error())
				next[i] = was[i]
				w.soon(editPoll)
			}
			continue
		}
		if !w.mayWait(key) {
			if err != nil || !watch.ChangesStep(&was[i].Subscriber, &next[i].Subscriber) {
				continue
			}
			w.event(warning, "EditUnfinished", "The Sequence delivers nothing until Knative has applied all of its edit: %s does not agree with it yet", why)
			next[i] = was[i]
			w.soon(lateEditPoll)
			continue
		}
		log.FromContext(ctx).V(1).Info("a Sequence is being changed", "flow", part.Flow, "waiting for", why)
		next[i] = was[i]
		w.soon(editPoll)
	}
}

// mayWait reports whether to keep waiting for an edit of the flow to complete. The wait starts with the first call, and lasts at most
// watch.EditMost.
func (r *Reconciler) mayWait(flow types.NamespacedName) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.now()
	for f, since := range r.edits {
		if now.Sub(since) > 2*watch.EditMost {
			delete(r.edits, f)
		}
	}
	if r.edits == nil {
		r.edits = make(map[types.NamespacedName]time.Time)
	}
	if r.edits[flow].IsZero() {
		r.edits[flow] = now
	}
	return now.Sub(r.edits[flow]) < watch.EditMost
}

// endEdit clears the start time of a flow's edit, so that the next edit gets the full timeout.
func (r *Reconciler) endEdit(flow types.NamespacedName) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.edits, flow)
}

// disagreement names the first Subscription or channel that does not match the Sequence's spec yet, or returns "" if all match. The
// Sequence's Subscriptions and channels are named <flow>-0, <flow>-1 and so on.
func (w *work) disagreement(ctx context.Context, flow string) (string, error) {
	namespace := w.c.Namespace
	owner, _ := sequence.OwnerOf(w.c.Name)
	s, err := w.read(ctx, sequenceKind, owner)
	if s == nil {
		return "", err
	}
	steps, _, err := unstructured.NestedSlice(s.Object, "spec", "steps")
	if err != nil {
		return "", err
	}
	for i, step := range steps {
		name := fmt.Sprintf("%s-%d", flow, i)
		sub, err := w.read(ctx, subscriptionKind, name)
		if err != nil {
			return "", err
		}
		if sub == nil {
			return "Subscription " + name, nil
		}
		subscriber, _, err := unstructured.NestedMap(sub.Object, "spec", "subscriber")
		if err != nil {
			return "", err
		}
		if wanted, _ := step.(map[string]any); calls(subscriber, namespace) != calls(wanted, namespace) {
			return "the subscriber of Subscription " + name, nil
		}
		c := new(v1alpha1.SidestepChannel)
		if err := w.Client.Get(ctx, types.NamespacedName{Namespace: namespace, Name: name}, c); err != nil {
			return "", err
		}
		if !delivers(c, sub.GetUID(), sub.GetGeneration()) {
			return "channel " + name, nil
		}
	}
	// If the edit shortened the Sequence, it is complete only once Knative has deleted the channel after the new last step.
	next := new(v1alpha1.SidestepChannel)
	name := fmt.Sprintf("%s-%d", flow, len(steps))
	err = w.Client.Get(ctx, types.NamespacedName{Namespace: namespace, Name: name}, next)
	if apierrors.IsNotFound(err) || err == nil && !next.DeletionTimestamp.IsZero() {
		return "", nil
	}
	return "channel " + name, err
}

// read fetches an object from the API server, bypassing the cache. It returns nil if the object does not exist.
func (w *work) read(ctx context.Context, kind schema.GroupVersionKind, name string) (*unstructured.Unstructured, error) {
	u := new(unstructured.Unstructured)
	u.SetGroupVersionKind(kind)
	err := w.Direct.Get(ctx, types.NamespacedName{Namespace: w.c.Namespace, Name: name}, u)
	if apierrors.IsNotFound(err) || meta.IsNoMatchError(err) {
		return nil, nil
	}
	return u, err
}

// delivers reports whether the subscription is active on c, at exactly the given generation.
func delivers(c *v1alpha1.SidestepChannel, uid types.UID, generation int64) bool {
	for i := range c.Status.Positions {
		if p := &c.Status.Positions[i]; p.Subscriber.UID == uid && p.State == v1alpha1.Active {
			return watch.Current(c, p).Generation == generation
		}
	}
	return false
}

// calls returns a comparable string for a destination's unresolved ref and URI.
func calls(destination map[string]any, namespace string) string {
	text := func(fields ...string) string {
		s, _, _ := unstructured.NestedString(destination, fields...)
		return s
	}
	return strings.Join([]string{
		text("ref", "apiVersion"), text("ref", "kind"), cmp.Or(text("ref", "namespace"), namespace), text("ref", "name"), text("uri"),
	}, " ")
}
