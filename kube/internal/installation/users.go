package installation

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
)

// users lists the pods of a Sidestep installation, to find out whether any runs an older release. Such a pod does not mount the Secret keys
// that newer releases added.
type users []corev1.Pod

func usersOfSecrets(ctx context.Context, c client.Reader, namespace string) (users, error) {
	var pods corev1.PodList
	if err := c.List(ctx, &pods, client.InNamespace(namespace), client.MatchingLabels{"app.kubernetes.io/name": "sidestep"}); err != nil {
		return nil, fmt.Errorf("list the pods of this installation: %w", err)
	}
	return slices.DeleteFunc(pods.Items, func(p corev1.Pod) bool {
		return p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
	}), nil
}

// allTake reports whether every pod that mounts the Secret also mounts the given key.
func (u users) allTake(secret, key string) bool {
	return !slices.ContainsFunc(u, func(p corev1.Pod) bool { return mounts(&p, secret, "") && !mounts(&p, secret, key) })
}

// replaced reports whether the controller's pods run different images, which means that an upgrade is under way. Other pods reveal their
// release by the Secret keys that they mount, but the controller mounts whole Secrets.
func (u users) replaced() bool {
	image := ""
	for i := range u {
		if u[i].Labels["app.kubernetes.io/component"] != "controller" || len(u[i].Spec.Containers) == 0 {
			continue
		}
		if is := u[i].Spec.Containers[0].Image; image == "" {
			image = is
		} else if image != is {
			return true
		}
	}
	return false
}

// mounts reports whether a pod mounts the given key of a Secret. An empty key matches any key.
func mounts(p *corev1.Pod, secret, key string) bool {
	takes := func(name string, items []corev1.KeyToPath) bool {
		return name == secret && (key == "" || len(items) == 0 ||
			slices.ContainsFunc(items, func(i corev1.KeyToPath) bool { return i.Key == key }))
	}
	return slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool {
		if v.Secret != nil {
			return takes(v.Secret.SecretName, v.Secret.Items)
		}
		return v.Projected != nil && slices.ContainsFunc(v.Projected.Sources, func(s corev1.VolumeProjection) bool {
			return s.Secret != nil && takes(s.Secret.Name, s.Secret.Items)
		})
	})
}
