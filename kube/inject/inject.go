package inject

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/sidestep-dev/sidestep/colocate/sidecar"
	"github.com/sidestep-dev/sidestep/kube/pods"
)

// A pod template requests and configures the sidecar with this label and these annotations.
const (
	// Label is "true" on pods that want a sidecar.
	Label = "sidestep.dev/inject"
	// PortsAnnotation lists the steps' ports in the format of sidecar.ParsePorts. The default is all declared TCP ports.
	PortsAnnotation = "sidestep.dev/ports"
	// ClaimsAnnotation sets the size of the pod's volume for events that are too large for the sidecar's memory, such as 256Mi. With 0
	// there is no volume, and such events are stored outside the pod.
	ClaimsAnnotation = "sidestep.dev/claims"
)

// These are the sidecar's volumes and mount paths. If the pod already has a ClaimsVolume, it is reused. We mount under /sidestep because
// /var/run is a symlink in some images, and a file must have the same path for the steps and the sidecar.
const (
	ClaimsVolume = "sidestep-claims"
	ClaimsPath   = "/sidestep/claims"

	trustVolume = "sidestep-trust"
	trustPath   = "/sidestep/trust"

	noTokenVolume = "sidestep-no-token"
	tokenPath     = "/var/run/secrets/kubernetes.io/serviceaccount"
)

const (
	firstPort     = 9300
	defaultClaims = 256 << 20
	// inMemory is how many bytes of events the sidecar may keep in memory. memoryLimit is its container's memory limit, not counting
	// payload files. It must also cover the process's own needs; see heapSpare in cmd/sidecar.
	inMemory    = 32 << 20
	memoryLimit = 160 << 20
	// If the pod has a pod-level memory limit, payload files may use 1/4 of it, and events in memory 1/8. That leaves room to restart a
	// crashed sidecar, whose old files still use memory.
	claimsShare   = 4
	inMemoryShare = 8
	nobody        = 65532
)

// ErrRefused is wrapped by the errors of Inject.
var ErrRefused = errors.New("the pod cannot have a Sidestep sidecar")

// Inject adds a sidecar with the given image to p, if p requests one and has none yet. On error, p is unchanged.
func Inject(p *corev1.Pod, image string) error {
	if p.Labels[Label] != "true" {
		return nil
	}
	for i := range p.Spec.InitContainers {
		if p.Spec.InitContainers[i].Name == pods.Container {
			return nil // the pod already has a sidecar
		}
	}
	ports, err := portsOf(p)
	claims, claimsErr := claimsOf(p)
	if err := errors.Join(err, claimsErr, fits(p)); err != nil {
		return fmt.Errorf("%w: %w", ErrRefused, err)
	}
	raiseResources(p)
	in := injection{pod: p, image: image, ports: ports, claims: claims}
	p.Spec.InitContainers = append(p.Spec.InitContainers, in.container())
	in.volumes()
	return nil
}

// fits returns an error if the pod's spec is incompatible with a sidecar.
func fits(p *corev1.Pod) error {
	switch {
	case p.Spec.HostNetwork:
		return errors.New("spec.hostNetwork is true: the steps' loopback address would be that of the whole node")
	case p.Spec.OS != nil && p.Spec.OS.Name == corev1.Windows:
		return errors.New("spec.os.name is windows: the sidecar runs on linux")
	case slices.ContainsFunc(p.Spec.Containers, func(c corev1.Container) bool { return c.Name == pods.Container }):
		return fmt.Errorf("spec.containers has one named %s, which is the sidecar's name", pods.Container)
	case p.Spec.Resources == nil:
		return nil
	}
	for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
		sum := requested(p, name)
		for _, own := range []corev1.ResourceList{p.Spec.Resources.Requests, p.Spec.Resources.Limits} {
			if has, ok := own[name]; ok && has.Cmp(sum) < 0 {
				return fmt.Errorf("spec.resources has %s of %s, and the pod's containers request %s", &has, name, &sum)
			}
		}
	}
	return nil
}

func sidecarRequests() corev1.ResourceList {
	return corev1.ResourceList{
		corev1.ResourceCPU:    resource.MustParse("20m"),
		corev1.ResourceMemory: resource.MustParse("32Mi"),
	}
}

// requested sums the requests for a resource over all containers that run at the same time. Ordinary init containers do not
// count, because they exit before the sidecar starts.
func requested(p *corev1.Pod, name corev1.ResourceName) resource.Quantity {
	var sum resource.Quantity
	for i := range p.Spec.Containers {
		sum.Add(p.Spec.Containers[i].Resources.Requests[name])
	}
	for i := range p.Spec.InitContainers {
		if c := &p.Spec.InitContainers[i]; c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyAlways {
			sum.Add(c.Resources.Requests[name])
		}
	}
	return sum
}

// raiseResources raises the pod-level requests and limits to cover the requests of all containers, including the sidecar.
// Otherwise the API server would reject the pod.
func raiseResources(p *corev1.Pod) {
	if p.Spec.Resources == nil {
		return
	}
	for name, more := range sidecarRequests() {
		need := requested(p, name)
		need.Add(more)
		for _, own := range []corev1.ResourceList{p.Spec.Resources.Requests, p.Spec.Resources.Limits} {
			if has, ok := own[name]; ok && has.Cmp(need) < 0 {
				own[name] = need
			}
		}
	}
}

// portsOf returns the ports of the steps in a pod.
func portsOf(p *corev1.Pod) ([]sidecar.Port, error) {
	text, ok := p.Annotations[PortsAnnotation]
	if !ok {
		return declared(p)
	}
	ports, err := sidecar.ParsePorts(text)
	if err == nil {
		c := sidecar.Config{Pod: "any", Allow: ports}
		err = c.Validate()
	}
	if err != nil {
		return nil, fmt.Errorf("annotation %s is %q: %w; want the ports of the steps, such as 9101,9102", PortsAnnotation, text, err)
	}
	return ports, nil
}

// declared returns the TCP ports that the pod's containers declare.
func declared(p *corev1.Pod) ([]sidecar.Port, error) {
	var ports []sidecar.Port
	for i := range p.Spec.Containers {
		for _, q := range p.Spec.Containers[i].Ports {
			port := sidecar.Port{Number: uint16(q.ContainerPort)}
			if cmp.Or(q.Protocol, corev1.ProtocolTCP) == corev1.ProtocolTCP && q.ContainerPort > 0 && q.ContainerPort <= 65535 &&
				!slices.Contains(ports, port) {
				ports = append(ports, port)
			}
		}
	}
	switch {
	case len(ports) == 0:
		return nil, fmt.Errorf("no container declares a port: name those of the steps in the annotation %s, such as 9101,9102", PortsAnnotation)
	case len(ports) > sidecar.MaxPorts:
		return nil, fmt.Errorf("its containers declare %d ports, at most %d can be called: name those of the steps in the annotation %s",
			len(ports), sidecar.MaxPorts, PortsAnnotation)
	}
	return ports, nil
}

// memoryOf returns the pod-level memory limit in bytes, capped at ceiling. Without a limit it returns ceiling. Container limits
// do not matter, because the sidecar has its own.
func memoryOf(p *corev1.Pod, ceiling int64) int64 {
	if r := p.Spec.Resources; r != nil {
		if limit := r.Limits.Memory().Value(); limit > 0 {
			return min(limit, ceiling)
		}
	}
	return ceiling
}

// claimsOf returns how many bytes the sidecar may use for payload files.
func claimsOf(p *corev1.Pod) (int64, error) {
	text, ok := p.Annotations[ClaimsAnnotation]
	if !ok {
		return memoryOf(p, claimsShare*defaultClaims) / claimsShare, nil
	}
	q, err := resource.ParseQuantity(text)
	if err != nil || q.Sign() < 0 || q.Value() > 0 && q.Value() < 1<<20 {
		return 0, fmt.Errorf("annotation %s is %q: want a number of bytes, such as 256Mi, at least 1Mi; or 0 for none", ClaimsAnnotation, text)
	}
	if hasClaimsVolume(p) {
		return q.Value(), nil
	}
	// Cap the payload files at half of the pod's memory limit, because they are in memory and even an OOM kill does not free them.
	return memoryOf(p, 2*min(q.Value(), math.MaxInt64/2)) / 2, nil
}

// injection has the settings for putting a sidecar into a pod.
type injection struct {
	pod    *corev1.Pod
	image  string
	ports  []sidecar.Port
	claims int64
}

// hasClaimsVolume reports whether the pod defines its own volume for payload files.
func hasClaimsVolume(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == ClaimsVolume })
}

// port returns the port for the sidecar. No container of the pod is known to use it.
func (in *injection) port() int32 {
	taken := make(map[int32]bool)
	for _, p := range in.ports {
		taken[int32(p.Number)] = true
	}
	for _, cs := range [][]corev1.Container{in.pod.Spec.InitContainers, in.pod.Spec.Containers} {
		for i := range cs {
			for _, p := range cs[i].Ports {
				taken[p.ContainerPort] = true
			}
		}
	}
	port := int32(firstPort)
	for taken[port] {
		port++
	}
	return port
}

func (in *injection) args(port int32) []string {
	allow := make([]string, len(in.ports))
	for i, p := range in.ports {
		allow[i] = strconv.Itoa(int(p.Number))
		if p.IPv6 {
			allow[i] = p.Address()
		}
	}
	args := []string{
		"--listen=:" + strconv.Itoa(int(port)),
		"--allow=" + strings.Join(allow, ","),
		"--trust-keys=" + trustPath + "/" + TrustKey,
		"--await-keys",
		"--pod-uid=$(POD_UID)",
		"--namespace=$(POD_NAMESPACE)",
		"--memory=" + strconv.FormatInt(memoryOf(in.pod, inMemoryShare*inMemory)/inMemoryShare, 10),
	}
	if in.claims > 0 {
		args = append(args, "--claims="+ClaimsPath, "--claim-bytes="+strconv.FormatInt(in.claims, 10))
	}
	return args
}

// user returns a non-root user and group ID for the sidecar if the pod runs as root. Otherwise it returns nil: the image already
// sets a user, and clusters such as OpenShift accept only IDs that they assigned themselves.
func (in *injection) user() *int64 {
	s := in.pod.Spec.SecurityContext
	if s == nil || s.RunAsUser == nil || *s.RunAsUser != 0 {
		return nil
	}
	id := int64(nobody)
	return &id
}

// livenessProbe returns the sidecar's probe, or nil if Istio has already injected its proxy. Under STRICT mTLS, a probe works only if
// Istio has rewritten it, which Istio does during injection. Ours would come too late, fail, and take the pod out of its Services.
func (in *injection) livenessProbe() *corev1.Probe {
	isProxy := func(c corev1.Container) bool { return c.Name == "istio-proxy" }
	if s := &in.pod.Spec; slices.ContainsFunc(s.InitContainers, isProxy) || slices.ContainsFunc(s.Containers, isProxy) {
		return nil
	}
	return &corev1.Probe{
		ProbeHandler: corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{
			Path: "/.sidestep/healthz", Port: intstr.FromString(pods.PortName), Scheme: corev1.URISchemeHTTP,
		}},
		PeriodSeconds: 10, TimeoutSeconds: 2, FailureThreshold: 6, SuccessThreshold: 1,
	}
}

func (in *injection) container() corev1.Container {
	port := in.port()
	no, yes := false, true
	always := corev1.ContainerRestartPolicyAlways
	limit := int64(memoryLimit)
	if !hasClaimsVolume(in.pod) {
		limit += in.claims // add space for the payload files, which are in memory and count against the sidecar's limit
	}
	limit = memoryOf(in.pod, limit)
	from := func(path string) *corev1.EnvVarSource {
		return &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{APIVersion: "v1", FieldPath: path}}
	}
	c := corev1.Container{
		Name: pods.Container, Image: in.image, Args: in.args(port), RestartPolicy: &always,
		Ports: []corev1.ContainerPort{{Name: pods.PortName, ContainerPort: port, Protocol: corev1.ProtocolTCP}},
		Env: []corev1.EnvVar{
			{Name: "POD_UID", ValueFrom: from("metadata.uid")},
			{Name: "POD_NAMESPACE", ValueFrom: from("metadata.namespace")},
		},
		LivenessProbe: in.livenessProbe(),
		Resources: corev1.ResourceRequirements{
			Requests: sidecarRequests(),
			Limits:   corev1.ResourceList{corev1.ResourceMemory: *resource.NewQuantity(limit, resource.BinarySI)},
		},
		SecurityContext: &corev1.SecurityContext{
			RunAsNonRoot: &yes, RunAsUser: in.user(), RunAsGroup: in.user(),
			AllowPrivilegeEscalation: &no, Privileged: &no, ReadOnlyRootFilesystem: &yes,
			Capabilities:   &corev1.Capabilities{Drop: []corev1.Capability{"ALL"}},
			SeccompProfile: &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault},
		},
		VolumeMounts: []corev1.VolumeMount{
			{Name: trustVolume, MountPath: trustPath, ReadOnly: true},
			// This empty volume stops Kubernetes from mounting the ServiceAccount token, which the sidecar does not need.
			{Name: noTokenVolume, MountPath: tokenPath, ReadOnly: true},
		},
	}
	if in.claims > 0 {
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: ClaimsVolume, MountPath: ClaimsPath})
	}
	return c
}

// volumes adds the sidecar's volumes to the pod, and mounts the volume for payload files in the steps' containers.
func (in *injection) volumes() {
	s := &in.pod.Spec
	optional := true
	s.Volumes = append(s.Volumes,
		corev1.Volume{Name: trustVolume, VolumeSource: corev1.VolumeSource{ConfigMap: &corev1.ConfigMapVolumeSource{
			LocalObjectReference: corev1.LocalObjectReference{Name: TrustName}, Optional: &optional,
		}}},
		corev1.Volume{Name: noTokenVolume, VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
	)
	if in.claims == 0 {
		return
	}
	if !hasClaimsVolume(in.pod) {
		s.Volumes = append(s.Volumes, corev1.Volume{Name: ClaimsVolume, VolumeSource: corev1.VolumeSource{
			EmptyDir: &corev1.EmptyDirVolumeSource{
				Medium: corev1.StorageMediumMemory, SizeLimit: resource.NewQuantity(in.claims, resource.BinarySI),
			},
		}})
	}
	for i := range s.Containers {
		c := &s.Containers[i]
		if !slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool {
			return m.Name == ClaimsVolume || m.MountPath == ClaimsPath
		}) {
			c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: ClaimsVolume, MountPath: ClaimsPath})
		}
	}
}
