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
	pod              corev1.PodTemplateSpec // for Colocate, it has one container
	hosts            bool                   // the other steps move into this step's Deployment, so its names and labels stay
	stillNeeded      bool                   // a Service that is no step leads to the step's own pods
	oldPort, newPort int32
	portEnv          string   // the variable that sets the port, in the form of Colocation.PortEnv; "" if unknown
	least, most      int64    // scale bounds; 0 for none
	unknown          []string // paths of the fields that this build cannot copy

	scaler *autoscalingv2.HorizontalPodAutoscalerSpec // the Deployment's autoscaler, if any

	origin standin.Step // set only for a Knative Service, like the fields below
	limits revisionLimits
}

// otherPorts returns the step's ports that do not receive events, such as a metrics port. They keep their numbers in the shared pod.
func (m *member) otherPorts() (all []int32) {
	for _, c := range slices.Concat(m.pod.Spec.InitContainers, m.pod.Spec.Containers) {
		for _, p := range c.Ports {
			if p.ContainerPort != m.oldPort {
				all = append(all, p.ContainerPort)
			}
		}
	}
	return all
}

// moved returns a port's number in the shared pod. It resolves port names, because two steps may use the same name.
func (m *member) moved(port intstr.IntOrString) intstr.IntOrString {
	n := cmp.Or(port.IntVal, namedPort(&m.pod.Spec, port.StrVal))
	if n == 0 || n == m.oldPort {
		n = m.newPort
	}
	return intstr.FromInt32(n)
}

// servicePorts returns the ports of the step's Service, with their targets in the shared pod.
func (m *member) servicePorts() []corev1.ServicePort {
	ports := slices.Clone(m.service.Spec.Ports)
	for i, p := range ports {
		ports[i].TargetPort = m.moved(p.TargetPort)
	}
	return ports
}

// podWide returns the settings that apply to all containers of a pod, and cannot be merged.
func podWide(s corev1.PodSpec) corev1.PodSpec {
	s.Containers, s.InitContainers, s.Volumes, s.ImagePullSecrets, s.TerminationGracePeriodSeconds = nil, nil, nil, nil, nil
	s.ServiceAccountName, s.DeprecatedServiceAccount = cmp.Or(s.ServiceAccountName, "default"), ""
	return s
}

// differences names the fields in which two structs of the API differ, such as serviceAccountName and nodeSelector.
func differences[T any](a, b T) string {
	var names []string
	x, y := reflect.ValueOf(a), reflect.ValueOf(b)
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

// scrapePort is the annotation that tells Prometheus which port of a pod to scrape.
const scrapePort = "prometheus.io/port"

// mergeSettings returns a pod without containers that has the steps' pod-wide settings and annotations. It names what changes for a step.
func (c colocation) mergeSettings(group []*member) *corev1.PodTemplateSpec {
	pod := &corev1.PodTemplateSpec{Spec: podWide(group[0].pod.Spec)}
	pod.Labels, pod.Annotations = make(map[string]string), make(map[string]string)
	for _, m := range slices.Backward(group) { // the first step's values win
		maps.Copy(pod.Annotations, usersOwn(m.pod.Annotations))
		if m.pod.Annotations[scrapePort] == fmt.Sprint(m.oldPort) {
			pod.Annotations[scrapePort] = fmt.Sprint(m.newPort)
		}
		if grace, was := m.pod.Spec.TerminationGracePeriodSeconds, pod.Spec.TerminationGracePeriodSeconds; was == nil || grace != nil && *grace > *was {
			pod.Spec.TerminationGracePeriodSeconds = grace
		}
	}
	keepOneAutoscaler(group, pod.Annotations)
	for _, m := range group {
		if keys := differentKeys(usersOwn(m.pod.Annotations), pod.Annotations); len(keys) > 0 {
			c.Note("The shared pods differ from those of %s in the annotations %s.", m.service.Name, strings.Join(keys, ", "))
		}
		for _, key := range slices.Sorted(maps.Keys(m.pod.Annotations)) {
			if m.newPort != m.oldPort && strings.Contains(pod.Annotations[key], fmt.Sprint(m.oldPort)) {
				c.Note("The annotation %s names port %d, so it no longer covers %s, which moves to %d.", key, m.oldPort, m.service.Name, m.newPort)
			}
		}
		if len(m.unknown) > 0 {
			c.Note("%s loses fields that this build does not know; add them by hand: %s.", m.service.Name, strings.Join(m.unknown, ", "))
		}
	}
	return pod
}

// differentKeys returns the sorted keys whose values differ.
func differentKeys(a, b map[string]string) []string {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(keys)
	return slices.DeleteFunc(slices.Compact(keys), func(key string) bool { return a[key] == b[key] })
}

// scaleBounds returns the tightest bounds of all steps, and names the steps whose number of pods changes.
func (c colocation) scaleBounds(group []*member) (least, most int64) {
	for _, m := range group {
		least, most = max(least, m.least), tighter(most, m.most)
	}
	for _, m := range group {
		if m.least != least {
			c.Note("%s now runs in at least %d pods, as another step does.", m.service.Name, least)
		}
		if m.most != most {
			c.Note("%s now scales to at most %d pods, as another step does.", m.service.Name, most)
		}
	}
	return least, most
}

// merge returns a pod with the containers of the given steps, in order. It assigns each step a unique port (newPort).
func (c colocation) merge(group []*member) *corev1.PodTemplateSpec {
	c.assignPorts(group)
	pod := c.mergeSettings(group)
	for _, m := range group {
		if m.hosts {
			own := m.pod.Spec.DeepCopy()
			own.TerminationGracePeriodSeconds = pod.Spec.TerminationGracePeriodSeconds
			pod.Spec = *own
			continue
		}
		first := len(pod.Spec.Containers)
		m.moveInto(&pod.Spec)
		if m.deployment != nil {
			c.probePort(m, &pod.Spec.Containers[first])
		}
		for _, added := range pod.Spec.Containers[first:] {
			for i, p := range added.Ports {
				if p.Name != "" && namedPort(&pod.Spec, p.Name) != p.ContainerPort {
					added.Ports[i].Name = ""
					c.Note("Port %d of %s loses its name %s, which another step has: scrape it by its number or Service.", p.ContainerPort, m.service.Name, p.Name)
				}
			}
		}
		maps.Copy(pod.Labels, usersOwn(m.pod.Labels))
	}
	if group[0].hosts {
		pod.Labels = group[0].pod.Labels
		return pod
	}
	for _, key := range slices.Sorted(maps.Keys(pod.Labels)) {
		if slices.ContainsFunc(group, func(m *member) bool { return m.pod.Labels[key] != pod.Labels[key] }) {
			delete(pod.Labels, key)
			c.Note("The steps differ in the label %s: see that your policies and monitors also select %s=%s.", key, colocatedLabel, c.Name)
		}
	}
	pod.Labels[colocatedLabel] = c.Name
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
	for _, c := range from.Containers {
		m.movePort(&c)
		pod.Containers = append(pod.Containers, rename(c))
	}
	for _, s := range from.ImagePullSecrets {
		if !slices.Contains(pod.ImagePullSecrets, s) {
			pod.ImagePullSecrets = append(pod.ImagePullSecrets, s)
		}
	}
}
