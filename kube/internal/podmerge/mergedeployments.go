package podmerge

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"reflect"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	appsAPI = "/apis/apps/v1"
	// templateHash is the annotation by which a later run knows that the Deployment has the pod template that it would print.
	templateHash = "sidestep.dev/template-hash"
)

// findDeployment fills in the pod template and scale bounds of the step m from the Deployment behind its Service.
func (c colocation) findDeployment(ctx context.Context, m *member) error {
	var all struct{ Items []strict[appsv1.Deployment] }
	var scalers struct {
		Items []strict[autoscalingv2.HorizontalPodAutoscaler]
	}
	if err := cmp.Or(c.list(ctx, appsAPI, "deployments", &all), c.list(ctx, "/apis/autoscaling/v2", "horizontalpodautoscalers", &scalers)); err != nil {
		return err
	}
	for _, d := range all.Items {
		switch {
		case !selects(selectorOf(&m.service), &d.object.Spec.Template):
		case m.deployment != nil:
			return unfit(fmt.Sprintf("the Service %s selects the pods of two Deployments, %s and %s", m.service.Name, m.deployment.Name, d.object.Name))
		default:
			m.deployment, m.unknown = &d.object, append(m.unknown, d.unknown...)
		}
	}
	if m.deployment == nil {
		return unfit("the Service " + m.service.Name + " selects the pods of no Deployment")
	}
	m.pod, m.least = m.deployment.Spec.Template, int64(*cmp.Or(m.deployment.Spec.Replicas, new(int32(1))))
	for _, item := range scalers.Items {
		if s := &item.object.Spec; s.ScaleTargetRef.Kind == "Deployment" && s.ScaleTargetRef.Name == m.deployment.Name {
			m.scaler, m.least, m.most = s, int64(*cmp.Or(s.MinReplicas, new(int32(1)))), int64(s.MaxReplicas)
			m.unknown = append(m.unknown, item.unknown...)
		}
	}
	return nil
}

// selectorOf returns a Service's selector, or nil, which selects nothing.
func selectorOf(s *corev1.Service) *metav1.LabelSelector {
	if len(s.Spec.Selector) == 0 {
		return nil
	}
	return &metav1.LabelSelector{MatchLabels: s.Spec.Selector}
}

// readDeployment is findDeployment for a step that is called at u. It also finds the step's port.
func (c colocation) readDeployment(ctx context.Context, m *member, u *url.URL) (err error) {
	if m.service.Spec.ClusterIP == corev1.ClusterIPNone {
		return unfit("its Service is headless, so its port cannot change")
	}
	if err := c.findDeployment(ctx, m); err != nil {
		return err
	}
	if m.deployment.Labels[colocatedLabel] != "" {
		return unfit("it already runs in " + m.deployment.Name)
	}
	called, port := m.workload, cmp.Or(u.Port(), map[string]string{"http": "80", "https": "443"}[u.Scheme])
	called.service.Spec.Ports = slices.DeleteFunc(slices.Clone(m.service.Spec.Ports), func(p corev1.ServicePort) bool { return fmt.Sprint(p.Port) != port })
	if m.oldPort, err = called.port(); err != nil {
		return unfit(err.Error())
	}
	return nil
}

// rollout returns how the step's Deployment replaces its pods: the strategy, minReadySeconds and so on.
func (m *member) rollout() appsv1.DeploymentSpec {
	s := m.deployment.Spec
	s.Replicas, s.Selector, s.Template, s.Paused = nil, nil, corev1.PodTemplateSpec{}, false
	return s
}

// mergeRollouts returns the first step's rollout settings, and names the steps that had others.
func (c colocation) mergeRollouts(group []*member) *appsv1.DeploymentSpec {
	first := group[0].rollout()
	for _, m := range group {
		if fields := differences(first, m.rollout()); fields != "" {
			c.Note("%s gets the %s of %s.", m.service.Name, fields, group[0].service.Name)
		}
	}
	return &first
}

// deployment returns the manifests for a Deployment that runs the shared pod. Once that pod can take calls, it adds the steps' Services,
// which then select the pod. The sidecar is left to the injection webhook.
func (c colocation) deployment(ctx context.Context, group []*member, pod *corev1.PodTemplateSpec) ([]manifest, error) {
	spec := c.mergeRollouts(group)
	spec.Selector = &metav1.LabelSelector{MatchLabels: c.metadata().Labels}
	all := []manifest{{"apps/v1", "Deployment", c.metadata(), spec}}
	scaler := autoscalingv2.HorizontalPodAutoscalerSpec{
		ScaleTargetRef: autoscalingv2.CrossVersionObjectReference{APIVersion: "apps/v1", Kind: "Deployment", Name: c.Name},
	}
	var ports, old []string
	var services []manifest
	least, most := c.scaleBounds(group)
	for _, m := range group {
		ports, old = append(ports, fmt.Sprint(m.newPort)), append(old, m.deployment.Name)
		if m.scaler != nil {
			scaler.Metrics, scaler.Behavior = append(scaler.Metrics, m.metrics()...), cmp.Or(scaler.Behavior, m.scaler.Behavior)
			if !reflect.DeepEqual(scaler.Behavior, m.scaler.Behavior) {
				c.Note("%s gets the behavior of another step's autoscaler.", m.service.Name)
			}
		}
		s := m.service.Spec.DeepCopy()
		s.ClusterIP, s.ClusterIPs, s.Ports = "", nil, m.servicePorts()
		// Point the Service at the shared pod. Reuse the selector's keys, because "kubectl apply" cannot remove a key set by another tool.
		for key := range s.Selector {
			pod.Labels[key] = cmp.Or(pod.Labels[key], c.Name)
			s.Selector[key] = pod.Labels[key]
		}
		if m.service.Annotations[scrapePort] == fmt.Sprint(m.oldPort) {
			m.service.Annotations[scrapePort] = fmt.Sprint(m.newPort)
		}
		services = append(services, manifest{"v1", "Service", metav1.ObjectMeta{
			Namespace: c.Namespace, Name: m.service.Name, Labels: m.service.Labels, Annotations: usersOwn(m.service.Annotations),
		}, s})
	}
	pod.Labels[injectLabel], pod.Annotations[portsAnnotation], pod.Annotations["sidestep.dev/claims"] = "true", strings.Join(ports, ","), claimsSize
	spec.Template, spec.Replicas = *pod, new(int32(least))
	if most > 0 {
		scaler.MinReplicas, scaler.MaxReplicas, spec.Replicas = spec.Replicas, int32(most), nil
		all = append(all, manifest{"autoscaling/v2", "HorizontalPodAutoscaler", c.metadata(), scaler})
	}
	var there appsv1.Deployment
	text, err := json.Marshal(pod)
	if err := cmp.Or(err, unlessAbsent(c.get(ctx, appsAPI, "deployments", c.Name, &there))); err != nil {
		return nil, err
	}
	hash := fmt.Sprintf("%.8x", sha256.Sum256(text))
	if err := c.checkOtherServices(ctx, group, pod, there.Annotations[templateHash] != hash); err != nil {
		return nil, err
	}
	all[0].Metadata.Annotations = map[string]string{templateHash: hash}
	wait := fmt.Sprintf("run the same command again to get the Services.\n  kubectl -n %s rollout status deployment/%s", c.Namespace, c.Name)
	switch closed, s := c.checkPolicies(ctx, group, pod), there.Status; {
	case c.All:
		c.Note("Calls fail until the new pods are ready. To avoid that, apply with -l %s first, and all when they are.", colocatedLabel)
	case closed:
		c.Note("No Service changes yet, as the NetworkPolicies close a step's port. Open it, and %s", wait)
		return all, nil
	case there.Annotations[templateHash] != hash || there.DeletionTimestamp != nil:
		c.Note("No Service changes yet. Apply this, wait until the pods are ready, and %s", wait)
		return all, nil
	case s.ObservedGeneration < there.Generation || s.UpdatedReplicas < s.Replicas || int64(s.AvailableReplicas) < max(1, least):
		c.Note("No Service changes yet, as the pods of %s are not ready. If they stay so, read their logs. When they are, %s", c.Name, wait)
		return all, nil
	}
	c.Note("With these Services %s runs the steps, and changes of the Deployments %s have no effect.", c.Name, strings.Join(old, ", "))
	return append(all, services...), nil
}

// checkOtherServices names the further Services of the steps' pods. If the pod would replace that of an earlier run, it fails for a Service
// that the earlier run has switched: the new pod lacks that Service's step.
func (c colocation) checkOtherServices(ctx context.Context, group []*member, pod *corev1.PodTemplateSpec, replaces bool) error {
	var all corev1.ServiceList
	err := c.list(ctx, "/api/v1", "services", &all)
	for _, s := range all.Items {
		if slices.ContainsFunc(group, func(m *member) bool { return m.service.Name == s.Name }) {
			continue
		}
		if replaces && s.Spec.Selector[colocatedLabel] == "" && slices.Contains(slices.Collect(maps.Values(s.Spec.Selector)), c.Name) {
			return fmt.Errorf("the Service %s leads to %s, which would no longer run its step: first apply your own Service again", s.Name, c.Name)
		}
		c.noteSelector("Service "+s.Name, selectorOf(&s), group, pod)
		for _, m := range group {
			m.stillNeeded = m.stillNeeded || selects(selectorOf(&s), &m.pod) && !selects(selectorOf(&s), pod)
		}
	}
	return err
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
