package installation

import (
	"context"
	"fmt"
	"strconv"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
)

// announceOlderRelease opens the one-hour rollback window, during which an older release may run.
func (s *System) announceOlderRelease(ctx context.Context) error {
	revision, err := s.dispatchersRevision(ctx)
	if err != nil {
		return err
	}
	return s.note(ctx, func(state *corev1.ConfigMap) {
		clusterbackends.AnnounceOlderRelease(state, s.now().Add(olderReleaseStays))
		clusterbackends.NoteRollbackRevision(state, revision)
	})
}

// endOlderRelease ends rollback mode early if the dispatchers have been upgraded again. The mode otherwise lasts an hour. It turns off the
// extra logs in which events wait, and so stalls joins, workflows and steps that answer by callback.
func (s *System) endOlderRelease(ctx context.Context, state *corev1.ConfigMap) (ended bool, err error) {
	revision, err := s.dispatchersRevision(ctx)
	if err != nil || !clusterbackends.EndOlderRelease(state.DeepCopy(), revision) {
		return false, err
	}
	// A new rollout does not prove an upgrade: it may be unfinished, or just a restart of the older release. So ask the dispatchers about a
	// feature that the older release lacks.
	if all, err := s.allKnowEarlySteps(ctx); !all {
		return false, err
	}
	// Repeat the check on a fresh copy of the state, because another rollback may have begun meanwhile.
	if err := s.note(ctx, func(state *corev1.ConfigMap) { ended = clusterbackends.EndOlderRelease(state, revision) }); err != nil {
		return false, err
	}
	return ended, nil
}

// dispatchersRevision returns the rollout revision of the dispatchers' Deployment, or 0 if it is unknown.
func (s *System) dispatchersRevision(ctx context.Context) (int, error) {
	if s.Deployment == "" {
		return 0, nil
	}
	d := new(appsv1.Deployment)
	if err := s.Client.Get(ctx, types.NamespacedName{Namespace: s.Namespace, Name: s.Deployment}, d); client.IgnoreNotFound(err) != nil {
		return 0, fmt.Errorf("read the dispatchers' Deployment: %w", err)
	}
	revision, _ := strconv.Atoi(d.Annotations["deployment.kubernetes.io/revision"])
	return revision, nil
}
