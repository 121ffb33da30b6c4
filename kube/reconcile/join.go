package reconcile

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/log"

	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
	"github.com/sidestep-dev/sidestep/kube/watch"
	"github.com/sidestep-dev/sidestep/sequence"
)

// join warns if spec.join, which merges the answers of a Parallel's branches, cannot take effect. It puts a condition and an event on the
// Parallel's ingress channel. We cannot reject the mistake, because it is Knative that creates the channels.
func (w *work) join(ctx context.Context) {
	why, err := w.joinProblem(ctx)
	manage := w.c.Conditions()
	switch was := manage.GetCondition(v1alpha1.ConditionJoinFollowed); {
	case err != nil:
		log.FromContext(ctx).V(1).Info("the Parallel of a channel cannot be looked at", "error", err.Error())
	case why == "":
		_ = manage.ClearCondition(v1alpha1.ConditionJoinFollowed)
	case was == nil || was.Message != why:
		manage.MarkFalse(v1alpha1.ConditionJoinFollowed, "JoinNotFollowed", "%s", why)
		w.event(warning, "JoinNotFollowed", "%s", why)
	}
}

func (w *work) joinProblem(ctx context.Context) (string, error) {
	name, kind := adminapi.FlowOf(w.c.Name)
	switch {
	case w.c.Spec.Join == nil, channellog.IsHeld(w.c), w.c.Labels[watch.ReturnedLabel] != "":
		return "", nil
	case kind != sequence.ParallelKind:
		return "spec.join has no effect: it is for the channelTemplate of a Parallel; a Trigger joins events by the annotation " + join.TypesAnnotation, nil
	case sequence.IsInner(w.c.Name):
		return "", nil
	}
	ctx, cancel := context.WithTimeout(ctx, templateTimeout)
	defer cancel()
	p := new(unstructured.Unstructured)
	p.SetAPIVersion(sequence.FlowsVersion)
	p.SetKind(sequence.ParallelKind)
	if err := w.Direct.Get(ctx, types.NamespacedName{Namespace: w.c.Namespace, Name: name}, p); err != nil {
		return "", err
	}
	branches, _, err := unstructured.NestedSlice(p.Object, "spec", "branches")
	return branchesProblem(branches), err
}

// branchesProblem returns why spec.join does not work with these branches of a Parallel, or "" if it does.
func branchesProblem(branches []any) string {
	if len(branches) > join.MaxSlots {
		return fmt.Sprintf("spec.join has no effect: the Parallel has %d branches, and a join takes %d at most", len(branches), join.MaxSlots)
	}
	var replies []string
	for i := range branches {
		branch, _ := branches[i].(map[string]any)
		kind, _, _ := unstructured.NestedString(branch, "subscriber", "ref", "kind")
		ours := []string{sequence.SidestepKind, sequence.ChannelKind, sequence.SequenceKind, sequence.ParallelKind, sequence.BrokerKind}
		if i == 0 && slices.Contains(ours, kind) {
			return "spec.join has no effect if the first branch calls no step, and its subscriber is a " + kind + ": put another branch first"
		}
		if branch["reply"] != nil {
			replies = append(replies, fmt.Sprintf("spec.branches[%d].reply", i))
		}
	}
	if len(replies) > 0 {
		return "with a join all answers go to the reply of the first branch, or else of the Parallel, as one event: leave out " + strings.Join(replies, ", ")
	}
	return ""
}
