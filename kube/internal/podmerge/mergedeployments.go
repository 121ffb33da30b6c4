package podmerge

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const appsAPI = "/apis/apps/v1"

// readDeployment fills in the pod template, port and scale bounds of the step m from the Deployment behind its Service.
func (c colocation) readDeployment(ctx context.Context, m *member, u *url.URL) (err error) {
	var all appsv1.DeploymentList
	var scalers autoscalingv2.HorizontalPodAutoscalerList
	if err := cmp.Or(c.get(ctx, appsAPI, "deployments", "", &all), c.get(ctx, "/apis/autoscaling/v2", "horizontalpodautoscalers", "", &scalers)); err != nil {
		return err
	}
	if m.service.Spec.ClusterIP == corev1.ClusterIPNone {
		return unfit("its Service is headless, so its port cannot change")
	}
	if err := m.find(all.Items); err != nil {
		return unfit(err.Error())
	}
	called, port := m.workload, cmp.Or(u.Port(), map[string]string{"http": "80", "https": "443"}[u.Scheme])
	called.service.Spec.Ports = slices.DeleteFunc(slices.Clone(m.service.Spec.Ports), func(p corev1.ServicePort) bool { return fmt.Sprint(p.Port) != port })
	if m.oldPort, err = called.port(); err != nil {
		return unfit(err.Error())
	}
	m.pod, m.least = m.deployment.Spec.Template, int64(*cmp.Or(m.deployment.Spec.Replicas, new(int32(1))))
	for _, s := range scalers.Items {
		if to := s.Spec.ScaleTargetRef; to.Kind == "Deployment" && to.Name == m.deployment.Name {
			m.scaler, m.least, m.most = &s.Spec, int64(*cmp.Or(s.Spec.MinReplicas, new(int32(1)))), int64(s.Spec.MaxReplicas)
		}
	}
	return nil
}

// deployment returns the manifests for a Deployment that runs the shared pod, and for the steps' Services, which now select that pod. The
// sidecar is left to the injection webhook.
func (c colocation) deployment(_ context.Context, group []*member, pod *corev1.PodTemplateSpec) ([]manifest, error) {
	spec := &appsv1.DeploymentSpec{Selector: &metav1.LabelSelector{MatchLabels: c.metadata().Labels}}
	all := []manifest{{"apps/v1", "Deployment", c.metadata(), spec}}
	scaler := autoscalingv2.HorizontalPodAutoscalerSpec{
		ScaleTargetRef: autoscalingv2.CrossVersionObjectReference{APIVersion: "apps/v1", Kind: "Deployment", Name: c.Name},
	}
	var ports, old []string
	var least, most int64
	for _, m := range group {
		ports, old = append(ports, fmt.Sprint(m.newPort)), append(old, m.deployment.Name)
		least, most = max(least, m.least), tighter(most, m.most)
		if m.scaler != nil {
			scaler.Metrics, scaler.Behavior = append(scaler.Metrics, m.metrics()...), cmp.Or(scaler.Behavior, m.scaler.Behavior)
		}
		s := m.service.Spec.DeepCopy()
		s.ClusterIP, s.ClusterIPs = "", nil
		// Point the Service at the shared pod. Reuse the selector's keys, because "kubectl apply" cannot remove a key set by another tool.
		for key := range s.Selector {
			pod.Labels[key] = cmp.Or(pod.Labels[key], c.Name)
			s.Selector[key] = pod.Labels[key]
		}
		for i, p := range s.Ports {
			s.Ports[i].TargetPort = m.moved(p.TargetPort)
		}
		all = append(all, manifest{"v1", "Service", metav1.ObjectMeta{
			Namespace: c.Namespace, Name: m.service.Name, Labels: m.service.Labels, Annotations: usersOwn(m.service.Annotations),
		}, s})
	}
	pod.Labels[injectLabel], pod.Annotations[portsAnnotation], pod.Annotations["sidestep.dev/claims"] = "true", strings.Join(ports, ","), claimsSize
	spec.Template, spec.Replicas = *pod, new(int32(least))
	if most > 0 {
		scaler.MinReplicas, scaler.MaxReplicas, spec.Replicas = spec.Replicas, int32(most), nil
		all = append(all, manifest{"autoscaling/v2", "HorizontalPodAutoscaler", c.metadata(), scaler})
	}
	c.Note("Calls fail until the new pods are ready. To avoid that, apply with -l %s first, and all when they are.", colocatedLabel)
	c.Note("From then on %s runs the steps, and changes of the Deployments %s have no effect.", c.Name, strings.Join(old, ", "))
	return all, nil
}

// metrics adapts the step's HorizontalPodAutoscaler metrics to the shared pod: CPU and memory are measured for the step's container only.
// In a figure for the whole pod, idle steps would hide a busy one.
func (m *member) metrics() []autoscalingv2.MetricSpec {
	all := m.scaler.DeepCopy().Metrics
	for i := range all {
		if r := all[i].Resource; r != nil {
			all[i] = autoscalingv2.MetricSpec{
				Type: autoscalingv2.ContainerResourceMetricSourceType, ContainerResource: &autoscalingv2.ContainerResourceMetricSource{Name: r.Name, Target: r.Target},
			}
		}
		if r := all[i].ContainerResource; r != nil {
			r.Container = m.service.Name
		}
	}
	return all
}
