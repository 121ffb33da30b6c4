package inject

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/cache"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/informers"
)

// TrustName is the ConfigMap that holds the public keys that sidecars trust, under TrustKey. Each namespace with sidecars has one.
const (
	TrustName = "sidestep-trust"
	TrustKey  = "keys.pem"
)

// crdName is the CRD that owns the trust ConfigMaps, so that they are deleted when Sidestep is uninstalled.
const crdName = v1alpha1.Resource + "." + v1alpha1.Group

// NewTrustCache returns a cache of the ConfigMaps named TrustName in all namespaces. Our RBAC role allows no other name.
func NewTrustCache(config *rest.Config, scheme *runtime.Scheme) (cache.Cache, error) {
	c, err := cache.New(config, cache.Options{Scheme: scheme, NewInformer: informers.New, ByObject: map[client.Object]cache.ByObject{
		&corev1.ConfigMap{}: {
			Field:     fields.OneTermEqualSelector("metadata.name", TrustName),
			Transform: cache.TransformStripManagedFields(),
		},
	}})
	return cacheOnEveryReplica{c}, err
}

// cacheOnEveryReplica is a cache that the manager starts on every replica, because every replica serves the webhook. By default
// the manager would start it only on the leader.
type cacheOnEveryReplica struct{ cache.Cache }

// NeedLeaderElection implements manager.LeaderElectionRunnable.
func (cacheOnEveryReplica) NeedLeaderElection() bool { return false }

// Trust creates or updates the ConfigMap with the trusted keys in a namespace.
func (k *Keeper) Trust(ctx context.Context, namespace string) error {
	keys := k.trusted.Load()
	if keys == nil {
		return fmt.Errorf("the Secret %s has not been read yet", SlipSecret)
	}
	cm := new(corev1.ConfigMap)
	err := k.TrustCache.Get(ctx, types.NamespacedName{Namespace: namespace, Name: TrustName}, cm)
	if err == nil {
		return k.update(ctx, cm, *keys)
	}
	if !apierrors.IsNotFound(err) {
		return fmt.Errorf("look at ConfigMap %s: %w", TrustName, err)
	}
	cm = &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: namespace, Name: TrustName,
			Labels:          map[string]string{v1alpha1.RoleLabel: "trust", "app.kubernetes.io/name": "sidestep"},
			OwnerReferences: k.owner(ctx),
		},
		Data: map[string]string{TrustKey: *keys},
	}
	// Ignore AlreadyExists, which means a lost race or a stale cache. The Keeper will soon write the keys to that ConfigMap.
	if err := k.Client.Create(ctx, cm); err != nil && !apierrors.IsAlreadyExists(err) {
		return fmt.Errorf("make ConfigMap %s: %w", TrustName, err)
	}
	return nil
}

// update puts the keys into an existing ConfigMap.
func (k *Keeper) update(ctx context.Context, cm *corev1.ConfigMap, keys string) error {
	if cm.Data[TrustKey] == keys || !cm.DeletionTimestamp.IsZero() {
		return nil
	}
	cm = cm.DeepCopy()
	if cm.Data == nil {
		cm.Data = make(map[string]string)
	}
	cm.Data[TrustKey] = keys
	// Ignore a conflict: the watch will report the newer ConfigMap, which triggers another update.
	if err := k.Client.Update(ctx, cm); err != nil && !apierrors.IsConflict(err) && !apierrors.IsNotFound(err) {
		return fmt.Errorf("fill ConfigMap %s: %w", TrustName, err)
	}
	return nil
}

// owner returns an owner reference to Sidestep's CRD, so that uninstalling deletes what we created in users' namespaces. It returns nil if
// the CRD cannot be read, as in a test.
func (k *Keeper) owner(ctx context.Context) []metav1.OwnerReference {
	crd := &metav1.PartialObjectMetadata{TypeMeta: metav1.TypeMeta{APIVersion: "apiextensions.k8s.io/v1", Kind: "CustomResourceDefinition"}}
	if err := k.Client.Get(ctx, types.NamespacedName{Name: crdName}, crd); err != nil {
		k.Logger.Warn("an object is made that stays when Sidestep is uninstalled", "error", err)
		return nil
	}
	return []metav1.OwnerReference{{APIVersion: crd.APIVersion, Kind: crd.Kind, Name: crd.Name, UID: crd.UID}}
}

// publish writes the current keys to every existing trust ConfigMap.
func (k *Keeper) publish(ctx context.Context) error {
	keys := k.trusted.Load()
	if keys == nil {
		return nil
	}
	var all corev1.ConfigMapList
	if err := k.TrustCache.List(ctx, &all); err != nil {
		return fmt.Errorf("list ConfigMaps %s: %w", TrustName, err)
	}
	var first error
	for i := range all.Items {
		if err := k.update(ctx, &all.Items[i], *keys); err != nil && first == nil {
			first = fmt.Errorf("namespace %s: %w", all.Items[i].Namespace, err)
		}
	}
	return first
}
