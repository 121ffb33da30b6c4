package podmerge

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/sidestep-dev/sidestep/internal/admin/command"
	"github.com/sidestep-dev/sidestep/kube/internal/standin"
)

// member is a step that may move into the shared pod. Its deployment field is nil if the step is a Knative Service.
type member struct {
	workload
	pod              corev1.PodTemplateSpec // has one container
	oldPort, newPort int32
	least, most      int64 // scale bounds; 0 for none

	scaler *autoscalingv2.HorizontalPodAutoscalerSpec // the Deployment's autoscaler, if any

	origin               standin.Step // set only for a Knative Service, like the fields below
	concurrency, timeout int64
}

// otherPorts returns the step's ports that do not receive events, such as a metrics port. They keep their numbers in the shared pod.
func (m *member) otherPorts() (all []int32) {
	for _, p := range m.pod.Spec.Containers[0].Ports {
		if p.ContainerPort != m.oldPort {
			all = append(all, p.ContainerPort)
		}
	}
	return all
}

// moved returns a port's number in the shared pod. It resolves port names, because two steps may use the same name.
func (m *member) moved(port intstr.IntOrString) intstr.IntOrString {
	n := port.IntVal
	for _, p := range m.pod.Spec.Containers[0].Ports {
		if p.Name != "" && p.Name == port.StrVal {
			n = p.ContainerPort
		}
	}
	if n == 0 || n == m.oldPort {
		n = m.newPort
	}
	return intstr.FromInt32(n)
}

// podWide returns the settings that apply to all containers of a pod, and cannot be merged.
func podWide(s corev1.PodSpec) corev1.PodSpec {
	s.Containers, s.InitContainers, s.Volumes, s.ImagePullSecrets, s.TerminationGracePeriodSeconds = nil, nil, nil, nil, nil
	s.ServiceAccountName, s.DeprecatedServiceAccount = cmp.Or(s.ServiceAccountName, "default"), ""
	return s
}

// differences names the pod-wide fields in which two pods differ, such as serviceAccountName and nodeSelector.
func differences(a, b corev1.PodSpec) string {
	var names []string
	x, y := reflect.ValueOf(podWide(a)), reflect.ValueOf(podWide(b))
	for i := range x.NumField() {
		if !equality.Semantic.DeepEqual(x.Field(i).Interface(), y.Field(i).Interface()) {
			name, _, _ := strings.Cut(x.Type().Field(i).Tag.Get("json"), ",")
			names = append(names, name)
		}
	}
	return strings.Join(names, " and ")
}

// tighter returns the lower of two limits, where 0 is no limit.
func tighter(a, b int64) int64 { return min(cmp.Or(a, b), cmp.Or(b, a)) }

// merge returns a pod with one container for each of the given steps, in order. It assigns each step a unique port (newPort).
func (c colocation) merge(group []*member) *corev1.PodTemplateSpec {
	pod := &corev1.PodTemplateSpec{Spec: podWide(group[0].pod.Spec)}
	pod.Labels, pod.Annotations = make(map[string]string), make(map[string]string)
	var ports []string
	port := int32(9100)
	for _, m := range group {
		for port++; slices.ContainsFunc(group, func(o *member) bool { return slices.Contains(o.otherPorts(), port) }); {
			port++
		}
		m.newPort, ports = port, append(ports, fmt.Sprintf("%s on %d", m.service.Name, port))
		m.moveInto(&pod.Spec)
		for _, key := range slices.Sorted(maps.Keys(usersOwn(m.pod.Annotations))) {
			if was, set := pod.Annotations[key]; !set {
				pod.Annotations[key] = m.pod.Annotations[key]
			} else if was != m.pod.Annotations[key] {
				c.Note("The pods have %s: %.60q, unlike those of %s.", key, was, m.service.Name)
			}
		}
		maps.Copy(pod.Labels, usersOwn(m.pod.Labels))
	}
	for _, key := range slices.Sorted(maps.Keys(pod.Labels)) {
		if slices.ContainsFunc(group, func(m *member) bool { return m.pod.Labels[key] != pod.Labels[key] }) {
			delete(pod.Labels, key)
			c.Note("The steps differ in the label %s: see that your policies also select %s=%s.", key, colocatedLabel, c.Name)
		}
	}
	pod.Labels[colocatedLabel] = c.Name
	c.Note("Each step must listen on the port in its variable PORT: %s.", strings.Join(ports, ", "))
	return pod
}

// moveInto adds the member's containers and volumes to a pod, and prefixes their names with the member's name.
func (m *member) moveInto(pod *corev1.PodSpec) {
	from := m.pod.Spec.DeepCopy()
	own := func(name string) string { return command.ObjectName(m.service.Name + "--" + name) }
	container := func(name string) string {
		if name == m.pod.Spec.Containers[0].Name {
			return m.service.Name
		}
		return own(name)
	}
	refer := func(r *corev1.ResourceFieldSelector) {
		if r != nil && r.ContainerName != "" {
			r.ContainerName = container(r.ContainerName)
		}
	}
	volumes := make(map[string]string)
	for _, v := range from.Volumes {
		for _, item := range cmp.Or(v.DownwardAPI, new(corev1.DownwardAPIVolumeSource)).Items {
			refer(item.ResourceFieldRef)
		}
		// Reuse an identical volume, because a pod that lists a PersistentVolumeClaim twice does not start.
		i := slices.IndexFunc(pod.Volumes, func(o corev1.Volume) bool {
			return v.PersistentVolumeClaim != nil && reflect.DeepEqual(o.VolumeSource, v.VolumeSource)
		})
		if i < 0 {
			i, pod.Volumes = len(pod.Volumes), append(pod.Volumes, corev1.Volume{Name: own(v.Name), VolumeSource: v.VolumeSource})
		}
		volumes[v.Name] = pod.Volumes[i].Name
	}
	rename := func(c corev1.Container) corev1.Container {
		c.Name = container(c.Name)
		for i, v := range c.VolumeMounts {
			c.VolumeMounts[i].Name = volumes[v.Name]
		}
		for i, v := range c.VolumeDevices {
			c.VolumeDevices[i].Name = volumes[v.Name]
		}
		for _, v := range c.Env {
			refer(cmp.Or(v.ValueFrom, new(corev1.EnvVarSource)).ResourceFieldRef)
		}
		return c
	}
	for _, c := range from.InitContainers {
		pod.InitContainers = append(pod.InitContainers, rename(c))
	}
	m.movePort(&from.Containers[0])
	pod.Containers = append(pod.Containers, rename(from.Containers[0]))
	for _, s := range from.ImagePullSecrets {
		if !slices.Contains(pod.ImagePullSecrets, s) {
			pod.ImagePullSecrets = append(pod.ImagePullSecrets, s)
		}
	}
	if grace, was := from.TerminationGracePeriodSeconds, pod.TerminationGracePeriodSeconds; was == nil || grace != nil && *grace > *was {
		pod.TerminationGracePeriodSeconds = grace
	}
}

// movePort makes c, a copy of the step's container, use m.newPort in its PORT variable, ports, probes and lifecycle hooks.
func (m *member) movePort(c *corev1.Container) {
	// PORT comes first, so that other variables can refer to it.
	c.Env = slices.DeleteFunc(c.Env, func(v corev1.EnvVar) bool { return v.Name == "PORT" })
	c.Env = slices.Insert(c.Env, 0, corev1.EnvVar{Name: "PORT", Value: fmt.Sprint(m.newPort)})
	for i, p := range c.Ports {
		if p.ContainerPort == m.oldPort {
			c.Ports[i].Name, c.Ports[i].ContainerPort = "", m.newPort
		}
	}
	for _, p := range []*corev1.Probe{c.ReadinessProbe, c.LivenessProbe, c.StartupProbe} {
		switch {
		case p == nil:
		case p.HTTPGet != nil:
			p.HTTPGet.Port = m.moved(p.HTTPGet.Port)
		case p.TCPSocket != nil:
			p.TCPSocket.Port = m.moved(p.TCPSocket.Port)
		case p.GRPC != nil:
			p.GRPC.Port = m.moved(intstr.FromInt32(p.GRPC.Port)).IntVal
		}
	}
	hooks := cmp.Or(c.Lifecycle, new(corev1.Lifecycle))
	for _, h := range []*corev1.LifecycleHandler{hooks.PostStart, hooks.PreStop} {
		if h != nil && h.HTTPGet != nil {
			h.HTTPGet.Port = m.moved(h.HTTPGet.Port)
		}
	}
}
