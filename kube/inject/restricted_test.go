package inject

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

// Users and groups that OpenShift assigns to a namespace.
const firstID, lastID = 1000680000, 1000689999

// refusals lists the ways in which p violates OpenShift's restricted-v2 SecurityContextConstraints or the "restricted" Pod
// Security Standard.
func refusals(p *corev1.PodSpec) (why []string) {
	refuse := func(bad bool, format string, args ...any) {
		if bad {
			why = append(why, fmt.Sprintf(format, args...))
		}
	}
	ids := func(what string, ids ...*int64) {
		for _, id := range ids {
			refuse(id != nil && (*id < firstID || *id > lastID), "%s is fixed", what)
		}
	}
	pod := p.SecurityContext
	if pod == nil {
		pod = &corev1.PodSecurityContext{}
	}
	refuse(p.HostNetwork || p.HostPID || p.HostIPC, "it uses the host's network, processes or IPC")
	ids("a user or group of the pod", pod.RunAsUser, pod.RunAsGroup, pod.FSGroup)
	refuse(len(pod.SupplementalGroups) > 0, "it has supplementalGroups")
	refuse(pod.SELinuxOptions != nil || len(pod.Sysctls) > 0, "it has SELinux options or sysctls")
	for _, v := range p.Volumes {
		s := v.VolumeSource
		refuse(s.ConfigMap == nil && s.CSI == nil && s.DownwardAPI == nil && s.EmptyDir == nil && s.Ephemeral == nil &&
			s.PersistentVolumeClaim == nil && s.Projected == nil && s.Secret == nil, "volume %s is of a kind that is not allowed", v.Name)
	}
	for _, c := range slices.Concat(p.InitContainers, p.Containers) {
		s := c.SecurityContext
		if s == nil {
			s = &corev1.SecurityContext{}
		}
		ids("the user or group of "+c.Name, s.RunAsUser, s.RunAsGroup)
		refuse(s.SELinuxOptions != nil || s.ProcMount != nil, "%s has SELinux options or a procMount", c.Name)
		refuse(s.Privileged != nil && *s.Privileged, "%s is privileged", c.Name)
		refuse(s.AllowPrivilegeEscalation == nil || *s.AllowPrivilegeEscalation, "%s may get more privileges", c.Name)
		refuse(s.Capabilities == nil || !slices.Equal(s.Capabilities.Drop, []corev1.Capability{"ALL"}) || len(s.Capabilities.Add) > 0,
			"%s keeps or adds capabilities", c.Name)
		nonRoot, seccomp := s.RunAsNonRoot, s.SeccompProfile
		if nonRoot == nil {
			nonRoot = pod.RunAsNonRoot
		}
		if seccomp == nil {
			seccomp = pod.SeccompProfile
		}
		refuse(nonRoot == nil || !*nonRoot, "%s may run as root", c.Name)
		refuse(seccomp == nil || seccomp.Type != corev1.SeccompProfileTypeRuntimeDefault, "%s has not the seccomp profile RuntimeDefault", c.Name)
		refuse(slices.ContainsFunc(c.Ports, func(p corev1.ContainerPort) bool { return p.HostPort != 0 }), "%s has a port of the host", c.Name)
		for _, probe := range []*corev1.Probe{c.StartupProbe, c.ReadinessProbe, c.LivenessProbe} {
			refuse(probe != nil && probe.HTTPGet != nil && probe.HTTPGet.Host != "", "a probe of %s names a host", c.Name)
		}
	}
	return why
}

func TestRestrictedClustersTakeInstalledPods(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("../../config/[0-9]*.yaml")
	if err != nil {
		t.Fatal(err)
	}
	found := 0
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, doc := range strings.Split(string(text), "\n---\n") {
			var o struct {
				Kind     string
				Metadata struct{ Name string }
				Spec     struct{ Template corev1.PodTemplateSpec }
			}
			if err := yaml.Unmarshal([]byte(doc), &o); err != nil {
				t.Fatal(file, err)
			}
			p := &o.Spec.Template.Spec
			if len(p.Containers) == 0 {
				continue
			}
			found++
			if o.Kind == "StatefulSet" {
				// Exclude fsGroup from the check. Ordinary clusters need it for a writable volume, and the Helm chart can omit it
				// for OpenShift.
				p.SecurityContext.FSGroup = nil
			}
			for _, why := range refusals(p) {
				t.Errorf("%s %s: %s", o.Kind, o.Metadata.Name, why)
			}
		}
	}
	if found != 4 {
		t.Errorf("found %d kinds of pods, want controller, dispatcher, store and history", found)
	}
}

func TestRestrictedClustersTakeInjectedPods(t *testing.T) {
	t.Parallel()
	no, yes := false, true
	p := asks()
	p.Spec.SecurityContext = &corev1.PodSecurityContext{
		RunAsNonRoot: &yes, SeccompProfile: &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault},
	}
	for _, cs := range [][]corev1.Container{p.Spec.InitContainers, p.Spec.Containers} {
		for i := range cs {
			cs[i].SecurityContext = &corev1.SecurityContext{
				AllowPrivilegeEscalation: &no, Capabilities: &corev1.Capabilities{Drop: []corev1.Capability{"ALL"}},
			}
		}
	}
	if why := refusals(&p.Spec); why != nil {
		t.Fatalf("refused without a sidecar: %q", why)
	}
	if why := refusals(&inject(t, p).Spec); why != nil {
		t.Errorf("refused with a sidecar: %q", why)
	}
	if addCertificate(p); refusals(&p.Spec) != nil {
		t.Errorf("refused with a sidecar that has a certificate: %q", refusals(&p.Spec))
	}
}

// The kubelet refuses to start a runAsNonRoot container that inherits the root user from its pod.
func TestSidecarOfAPodThatRunsAsRootDoesNot(t *testing.T) {
	t.Parallel()
	for _, user := range []int64{0, 1000} {
		p := asks()
		p.Spec.SecurityContext = &corev1.PodSecurityContext{RunAsUser: &user}
		got := sidecarOf(t, inject(t, p)).SecurityContext.RunAsUser
		if own := got != nil && *got != 0; own != (user == 0) {
			t.Errorf("in a pod of user %d: the sidecar has a user of its own is %v", user, own)
		}
	}
}
