package reconcile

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
	// historyName is the StatefulSet of the pod of history, its Service, and the Secret with its certificate.
	historyName  = "sidestep-history"
	historyClaim = "data-" + historyName + "-0"
	historyPoll  = 3 * time.Second
	// volumePatience is how long the pod waits for its first volume: less than the five minutes after which Helm and Flux
	// give up. It tries again every volumeRetry, as many volumes are made only for a pod that waits.
	volumePatience = 3 * time.Minute
	volumeRetry    = time.Hour
	// historyStartedAnnotation is on the state from when the controller has started the pod until it stops it. If the
	// StatefulSet has 0 replicas meanwhile, an operator has stopped it, and may be copying its volume.
	historyStartedAnnotation = "sidestep.dev/history-pod-started"
)

// keepHistory turns the history of runs on where it can work, and says why where it cannot.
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
	if state.Empty() { // a new installation: the decision is to be there before the first run
		state.Config, _ = watch.Config(settings) // followConfig reports what is wrong with it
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

// whyNoHistory returns the reasons that have nothing to do with the pod, or "".
func (s *System) whyNoHistory(ctx context.Context, h *manifest.RunHistory) (string, error) {
	if h.MaxBytes < 0 {
		return "run-history.maxBytes is 0 in config-sidestep", nil
	}
	pods, err := usersOfSecrets(ctx, s.Reader, s.Namespace)
	// A run that such a dispatcher ends would stay unfinished in history.
	if slices.ContainsFunc(pods, func(p corev1.Pod) bool {
		return p.Labels["app.kubernetes.io/component"] == "dispatcher" && !mounts(&p, historyName, "")
	}) {
		return "it begins when the last dispatcher of the older release has gone", nil
	}
	return "", err
}

// historyPod is the pod of history, which is scaled to 0 while it is not needed or has no volume. A pod that stays pending would
// fail each upgrade that waits for its pods.
type historyPod struct {
	client    client.Client
	namespace string
	now       func() time.Time
	// unbound is since when the pod has waited for a volume that may yet come.
	unbound time.Time
}

// provideHistoryPod scales the pod, and returns why history has to be off for lack of it, or "".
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
	// The annotation is set after a start and deleted before a stop, so that a controller which crashes in between
	// never takes its own stop for an operator's.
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

// volume reports whether the pod is to run, and what is wrong with its claim.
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
	if waited >= volumePatience {
		problem = "was not bound in three minutes, and is tried again each hour: see its events and those of the StatefulSet"
	}
	return waited%volumeRetry < volumePatience, problem, nil
}
