package reconcile

import (
	"context"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"knative.dev/pkg/apis"
	duckv1 "knative.dev/pkg/apis/duck/v1"
	"sigs.k8s.io/controller-runtime/pkg/log"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
	"github.com/sidestep-dev/sidestep/sequence"
)

// branchPoll is how often a Parallel is checked while one of its branches has no Subscription.
const branchPoll = 15 * time.Second

// branch warns that a branch added to a Parallel will never get events. That happens when Knative fails to update the Parallel's existing
// Subscriptions. The Parallel still shows as ready, so we set a condition on the branch's channel.
func (w *work) branch(ctx context.Context) {
	manage := w.c.Conditions()
	name, kind := sequence.OwnerOf(w.c.Name)
	if kind != sequence.ParallelKind || !sequence.IsInner(w.c.Name) || len(w.c.Spec.Subscribers) > 0 || channellog.IsHeld(w.c) {
		_ = manage.ClearCondition(v1alpha1.ConditionBranchSubscribed) // cannot fail, as Ready does not depend on it
		return
	}
	w.soon(branchPoll)
	switch ready, err := w.parallelIsReady(ctx, name); {
	case err != nil:
		log.FromContext(ctx).V(1).Info("the Parallel of a channel cannot be looked at", "error", err.Error())
	case ready:
		manage.MarkFalse(v1alpha1.ConditionBranchSubscribed, "ParallelNotUpdated",
			"this branch gets no events, as Knative cannot change the Subscriptions of Parallel %s: undo the edit, and add branches only at the end", name)
	default:
		_ = manage.ClearCondition(v1alpha1.ConditionBranchSubscribed)
	}
}

// parallelIsReady reports whether the current generation of a Parallel is Ready.
func (w *work) parallelIsReady(ctx context.Context, name string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, templateTimeout)
	defer cancel()
	whole := new(unstructured.Unstructured)
	whole.SetAPIVersion(sequence.FlowsVersion)
	whole.SetKind(sequence.ParallelKind)
	if err := w.Direct.Get(ctx, types.NamespacedName{Namespace: w.c.Namespace, Name: name}, whole); err != nil {
		return false, err
	}
	var p duckv1.KResource
	err := runtime.DefaultUnstructuredConverter.FromUnstructured(whole.Object, &p)
	return p.Status.ObservedGeneration == p.Generation && p.Status.GetCondition(apis.ConditionReady).IsTrue(), err
}
