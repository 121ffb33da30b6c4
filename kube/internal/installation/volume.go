package installation

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// ErrNoVolume means that the built-in store is waiting for a persistent volume. The store never falls back to ephemeral storage.
var ErrNoVolume = errors.New("the store sidestep-store has no volume")

// defaultClass is the annotation that marks a cluster's default StorageClass.
const defaultClass = "storageclass.kubernetes.io/is-default-class"

// checkTimeout limits diagnostic queries, such as checking the store's volumes after a failure.
const checkTimeout = 5 * time.Second

// Volumes diagnoses volume problems that keep the store from starting.
type Volumes struct {
	// Client reads from the API server.
	Client client.Reader
	// Namespace is the namespace that Sidestep is installed in.
	Namespace string
	// Replicas is the number of store pods.
	Replicas int
}

// Check returns an error if one of the store's PersistentVolumeClaims cannot be bound without an operator's help. The error wraps
// ErrNoVolume and suggests a fix.
func (v *Volumes) Check(ctx context.Context) error {
	for i := range v.Replicas {
		claim := new(corev1.PersistentVolumeClaim)
		key := types.NamespacedName{Namespace: v.Namespace, Name: fmt.Sprint("data-sidestep-store-", i)}
		if err := v.Client.Get(ctx, key, claim); err != nil {
			return nil // failing to read the claim does not prove a volume problem, so report none
		}
		if claim.Status.Phase == corev1.ClaimBound {
			continue
		}
		var classes storagev1.StorageClassList
		if err := v.Client.List(ctx, &classes); err != nil {
			return nil
		}
		if why := waitsFor(claim, classes.Items); why != "" {
			return fmt.Errorf("%w: PersistentVolumeClaim %s %s; or use another backend: set backend to nats or kafka in config-sidestep",
				ErrNoVolume, key, why)
		}
	}
	return nil
}

// waitsFor explains why a volume claim cannot be bound, and suggests a fix. It returns "" if binding may yet succeed.
func waitsFor(claim *corev1.PersistentVolumeClaim, classes []storagev1.StorageClass) string {
	switch name := claim.Spec.StorageClassName; {
	case name == nil && !slices.ContainsFunc(classes, isDefault):
		return "names no StorageClass, and the cluster has no default one: make one the default (kubectl annotate storageclass NAME " +
			defaultClass + "=true), or make a PersistentVolume that fits"
	case name != nil && *name == "":
		return `asks for a PersistentVolume without a StorageClass, and there is none that fits: make one`
	case name != nil && !slices.ContainsFunc(classes, func(c storagev1.StorageClass) bool { return c.Name == *name }):
		return fmt.Sprintf("asks for StorageClass %s, which does not exist: make it, or delete the claim and name another one in the StatefulSet", *name)
	}
	return ""
}

func isDefault(c storagev1.StorageClass) bool { return c.Annotations[defaultClass] == "true" }

// Explain wraps s so that a failure to reach the built-in store mentions the volume problem that causes it, if any.
func (v *Volumes) Explain(s Servers) Servers { return explaining{s, v} }

type explaining struct {
	Servers
	volumes *Volumes
}

// Open implements Servers.
func (e explaining) Open(ctx context.Context, s backends.Spec, logger *slog.Logger) (backend.Backend, error) {
	b, err := e.Servers.Open(ctx, s, logger)
	if err == nil || s.Kind != manifest.BackendEmbedded {
		return b, err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), checkTimeout)
	defer cancel()
	if why := e.volumes.Check(ctx); why != nil {
		return nil, fmt.Errorf("%w (%w)", why, err)
	}
	return nil, err
}
