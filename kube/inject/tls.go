package inject

import (
	"context"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"

	"github.com/sidestep-dev/sidestep/kube/pods"
)

const (
	tlsVolume = "sidestep-tls"
	tlsPath   = "/sidestep/tls"
	tlsKeyArg = "--tls-key=" + tlsPath + "/key.pem"
)

// WantsTLS reports whether Knative's transport-encryption is on. If the setting cannot be read, it returns true. That is safe,
// because a sidecar with a certificate works whether encryption is on or off.
func (k *Keeper) WantsTLS(ctx context.Context) bool {
	features := new(corev1.ConfigMap)
	err := k.Client.Get(ctx, types.NamespacedName{Namespace: k.Namespace, Name: "config-features"}, features)
	if err != nil && !apierrors.IsNotFound(err) {
		k.Logger.Warn("config-features cannot be read: a sidecar gets a certificate in any case", "error", err)
		return true
	}
	mode := strings.ToLower(strings.TrimSpace(features.Data["transport-encryption"]))
	return mode == "permissive" || mode == "strict"
}

// addCertificate inserts an init container before the sidecar, which Inject must have just appended. The new container writes the
// sidecar's TLS key to a volume that no step mounts.
func addCertificate(p *corev1.Pod) {
	at := len(p.Spec.InitContainers) - 1
	sidecar := &p.Spec.InitContainers[at]
	maker := corev1.Container{
		Name: pods.CertificateContainer, Image: sidecar.Image,
		Args: []string{"make-certificate", "--ip=$(POD_IP)", tlsKeyArg},
		Env: []corev1.EnvVar{{Name: "POD_IP", ValueFrom: &corev1.EnvVarSource{
			FieldRef: &corev1.ObjectFieldSelector{APIVersion: "v1", FieldPath: "status.podIP"},
		}}},
		// This container exits before the sidecar starts, so using the same resources adds nothing to the pod's total.
		Resources: *sidecar.Resources.DeepCopy(), SecurityContext: sidecar.SecurityContext.DeepCopy(),
		VolumeMounts: []corev1.VolumeMount{
			{Name: tlsVolume, MountPath: tlsPath},
			{Name: noTokenVolume, MountPath: tokenPath, ReadOnly: true},
		},
	}
	sidecar.Args = append(sidecar.Args, tlsKeyArg)
	sidecar.VolumeMounts = append(sidecar.VolumeMounts, corev1.VolumeMount{Name: tlsVolume, MountPath: tlsPath, ReadOnly: true})
	p.Spec.InitContainers = slices.Insert(p.Spec.InitContainers, at, maker)
	p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: tlsVolume, VolumeSource: corev1.VolumeSource{
		EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory, SizeLimit: resource.NewQuantity(1<<20, resource.BinarySI)},
	}})
}
