package installation

import (
	"cmp"
	"context"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
	"github.com/sidestep-dev/sidestep/kube/watch"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

const (
	// historyName is the name of the history pod's StatefulSet, Service and certificate Secret.
	historyName  = "sidestep-history"
	historyClaim = "data-" + historyName + "-0"
	historyPoll  = 3 * time.Second
	// volumeTimeout is how long the history pod may wait for its first volume. We then stop the pod, before Helm or Flux times out after
	// five minutes. We start it again every volumeRetry, because many provisioners create a volume only for a pending pod.
	volumeTimeout = 3 * time.Minute
	volumeRetry   = time.Hour
	// historyStartedAnnotation is set on sidestep-state while the controller wants the history pod to run. If it is set and the
	// StatefulSet has 0 replicas, an operator has stopped the pod, perhaps to copy the volume.
	historyStartedAnnotation = "sidestep.dev/history-pod-started"
)

// keepHistory periodically turns run history on if it can work, and otherwise reports why it is off.
func (s *System) keepHistory(ctx context.Context) {
	pod := &historyPod{client: s.Client, namespace: s.Namespace, now: s.now}
	for told := ""; ; {
		err := s.decideHistory(ctx, pod)
		if err != nil && ctx.Err() == nil && err.Error() != told {
			told = err.Error()
			s.Logger.Warn("cannot tell whether runs can have history; it stays as it is", "error", err)
		}
		if !sleep.For(ctx, historyPoll) {
			return
		}
	}
}

func (s *System) decideHistory(ctx context.Context, pod *historyPod) error {
	cm, err := s.stateMap(ctx)
	if err != nil {
		return err
	}
	state, err := clusterbackends.ReadState(cm)
	if err != nil {
		return err
	}
	settings, err := s.configMap(ctx, watch.ConfigName)
	if err != nil {
		return err
	}
	// A new installation has no config in sidestep-state yet. Read config-sidestep instead, so that history is on or off before any run.
	if state.Empty() {
		state.Config, _ = watch.Config(settings) // ignore the error, which followConfig reports
	}
	off, err := s.provideHistoryPod(ctx, pod, cm, &state.Config.RunHistory)
	if err != nil {
		return err
	}
	severity := warning
	if off == "" {
		severity = normal
		if off, err = s.whyNoHistory(ctx, &state.Config.RunHistory); err != nil {
			return err
		}
	}
	if off == clusterbackends.HistoryOff(cm) {
		return nil
	}
	if err := s.note(ctx, func(cm *corev1.ConfigMap) { clusterbackends.SetHistoryOff(cm, off) }); err != nil {
		return err
	}
	reason, text := "HistoryOn", "history is on"
	if off != "" {
		reason, text = "HistoryOff", "history is off: "+off
	}
	s.Logger.Info(text)
	s.Events.Eventf(cmp.Or(settings, cm), nil, severity, reason, "Configure", "%s", text)
	return nil
}

// whyNoHistory returns a reason, unrelated to the history pod, why history must be off. It returns "" if there is none.
func (s *System) whyNoHistory(ctx context.Context, h *manifest.RunHistory) (string, error) {
	if h.MaxBytes < 0 {
		return "run-history.maxBytes is 0 in config-sidestep", nil
	}
	pods, err := usersOfSecrets(ctx, s.Reader, s.Namespace)
	// Keep history off while an older dispatcher runs. It records no history, so the runs that it finishes would look unfinished.
	if slices.ContainsFunc(pods, func(p corev1.Pod) bool {
		return p.Labels["app.kubernetes.io/component"] == "dispatcher" && !mounts(&p, historyName, "")
	}) {
		return "it begins when the last dispatcher of the older release has gone", nil
	}
	return "", err
}

// historyPod manages the pod that stores run history. The pod is scaled to 0 while it is not needed or has no volume, because a
// pod stuck in Pending would fail any upgrade that waits for all pods.
type historyPod struct {
	client    client.Client
	namespace string
	now       func() time.Time
	// unbound is the time when the pod began waiting for its volume.
	unbound time.Time
}

// provideHistoryPod scales the history pod up or down. If the pod is needed but cannot run, the returned string says why.
func (s *System) provideHistoryPod(ctx context.Context, p *historyPod, state *corev1.ConfigMap, h *manifest.RunHistory) (off string, err error) {
	const otherwise = "; or set run-history.postgres in config-sidestep"
	run := h.MaxBytes >= 0 && h.Postgres.URL == ""
	set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Namespace: p.namespace, Name: historyName}}
	scale := new(autoscalingv1.Scale)
	switch err := p.client.SubResource("scale").Get(ctx, set, scale); {
	case apierrors.IsNotFound(err) && run:
		return "there is no StatefulSet " + historyName + ": install it" + otherwise, nil
	case err != nil:
		return "", client.IgnoreNotFound(err)
	}
	if !run {
		p.unbound = time.Time{}
	} else if run, off, err = p.volume(ctx); err != nil {
		return "", err
	}
	if off != "" {
		off = "its pod has no volume: PersistentVolumeClaim " + historyClaim + " " + off + otherwise
	}
	scaleTo := func(replicas int32) error {
		if scale.Spec.Replicas == replicas {
			return nil
		}
		scale.Spec.Replicas = replicas
		return p.client.SubResource("scale").Update(ctx, set, client.WithSubResourceBody(scale))
	}
	// We take 0 replicas plus the "started" annotation to mean that an operator stopped the pod. If we crash between our two writes, it
	// must not look like that. So set the annotation after scaling up, and delete it before scaling down.
	started := metav1.HasAnnotation(state.ObjectMeta, historyStartedAnnotation)
	switch {
	case run && started:
		return off, scaleTo(min(scale.Spec.Replicas, 1))
	case run:
		if err := scaleTo(1); err != nil {
			return "", err
		}
		return off, s.note(ctx, func(cm *corev1.ConfigMap) {
			metav1.SetMetaDataAnnotation(&cm.ObjectMeta, historyStartedAnnotation, "true")
		})
	case started:
		if err := s.note(ctx, func(cm *corev1.ConfigMap) { delete(cm.Annotations, historyStartedAnnotation) }); err != nil {
			return "", err
		}
	}
	return off, scaleTo(0)
}

// volume reports whether the pod should run, and describes any problem with its PersistentVolumeClaim.
func (p *historyPod) volume(ctx context.Context) (run bool, problem string, err error) {
	claim := new(corev1.PersistentVolumeClaim)
	err = p.client.Get(ctx, types.NamespacedName{Namespace: p.namespace, Name: historyClaim}, claim)
	if client.IgnoreNotFound(err) != nil {
		return false, "", err
	}
	bound := claim.Status.Phase == corev1.ClaimBound
	if err == nil && !bound {
		var classes storagev1.StorageClassList
		if err := p.client.List(ctx, &classes); err != nil {
			return false, "", err
		}
		problem = waitsFor(claim, classes.Items)
	}
	if bound || problem != "" {
		p.unbound = time.Time{}
		return bound, problem, nil
	}
	p.unbound = cmp.Or(p.unbound, p.now())
	waited := p.now().Sub(p.unbound)
	if waited >= volumeTimeout {
		problem = "was not bound in three minutes, and is tried again each hour: see its events and those of the StatefulSet"
	}
	return waited%volumeRetry < volumeTimeout, problem, nil
}
