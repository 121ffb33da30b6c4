package inject

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// meshService is the headless Service that makes the sidecars of a namespace known to Istio. Istio's proxies use mutual TLS only
// for addresses and ports that belong to a Service.
const meshService = "sidestep-sidecars"

// Istio puts this label on each pod that it gives a proxy.
const (
	istioLabel = "security.istio.io/tlsMode"
	istioValue = "istio"
)

const meshRole = "sidecars"

// keepMeshServices creates the meshService in every namespace that has sidecars, as long as any dispatcher has an Istio proxy. It deletes
// the Services that are no longer needed, but only if Sidestep created them.
func (k *Keeper) keepMeshServices(ctx context.Context) error {
	var dispatchers corev1.PodList
	err := k.Client.List(ctx, &dispatchers, client.InNamespace(k.Namespace),
		client.MatchingLabels{"app.kubernetes.io/name": "sidestep", "app.kubernetes.io/component": "dispatcher"})
	if err != nil {
		return fmt.Errorf("list dispatchers: %w", err)
	}
	if len(dispatchers.Items) == 0 {
		// Change nothing. Without a dispatcher pod, there is no way to tell whether Sidestep is in the Istio mesh.
		return nil
	}
	missing := make(map[string]bool)
	if slices.ContainsFunc(dispatchers.Items, func(p corev1.Pod) bool { return p.Labels[istioLabel] == istioValue }) {
		var trusts corev1.ConfigMapList
		if err := k.TrustCache.List(ctx, &trusts); err != nil {
			return fmt.Errorf("list ConfigMaps %s: %w", TrustName, err)
		}
		for i := range trusts.Items {
			missing[trusts.Items[i].Namespace] = true
		}
	}
	var services corev1.ServiceList
	if err := k.Client.List(ctx, &services, client.MatchingFields{"metadata.name": meshService}); err != nil {
		return fmt.Errorf("list Services %s: %w", meshService, err)
	}
	var errs []error
	for i := range services.Items {
		s := &services.Items[i]
		if !missing[s.Namespace] && s.Labels[v1alpha1.RoleLabel] == meshRole {
			if err := k.Client.Delete(ctx, s, client.Preconditions{UID: &s.UID}); client.IgnoreNotFound(err) != nil {
				errs = append(errs, fmt.Errorf("delete Service %s/%s: %w", s.Namespace, meshService, err))
			}
		}
		delete(missing, s.Namespace)
	}
	for namespace := range missing {
		err := k.Client.Create(ctx, newMeshService(namespace, k.owner(ctx)))
		if err != nil && !apierrors.IsAlreadyExists(err) && !apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause) {
			errs = append(errs, fmt.Errorf("make Service %s/%s: %w", namespace, meshService, err))
		}
	}
	return errors.Join(errs...)
}

// newMeshService builds a namespace's meshService. It must match config/300-admission.yaml, which lets the controller create only
// this Service and the Services of channels.
func newMeshService(namespace string, owners []metav1.OwnerReference) *corev1.Service {
	tcp := "tcp" // declare plain TCP, because in HTTP mode Istio's proxy would delay the sidecar's heartbeats
	return &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: namespace, Name: meshService, OwnerReferences: owners,
			Labels: map[string]string{v1alpha1.RoleLabel: meshRole, "app.kubernetes.io/name": "sidestep"},
		},
		Spec: corev1.ServiceSpec{
			ClusterIP: corev1.ClusterIPNone,
			// Select only pods that have an Istio proxy. One pod without it would make Istio drop mTLS for the whole Service.
			Selector: map[string]string{Label: "true", istioLabel: istioValue},
			// Include unready pods, because Istio must know a pod before its first call and until its last call has finished.
			PublishNotReadyAddresses: true,
			Ports:                    []corev1.ServicePort{{Name: "tcp-sidestep", Port: firstPort, AppProtocol: &tcp}},
		},
	}
}
