package podmerge

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/sidestep-dev/sidestep/internal/admin/command"
	"github.com/sidestep-dev/sidestep/kube/internal/apiclient"
	"github.com/sidestep-dev/sidestep/sequence"
)

// injectLabel requests a sidecar for a pod. portsAnnotation lists the step ports that the sidecar may call.
const (
	injectLabel     = "sidestep.dev/inject"
	portsAnnotation = "sidestep.dev/ports"
)

// workload is a Service, and the Deployment whose pods it selects.
type workload struct {
	service    corev1.Service
	deployment *appsv1.Deployment
}

// Together implements command.Fleet.Together. It returns a script that moves the Services' containers into one pod, and does not
// modify the cluster itself.
func Together(ctx context.Context, client *apiclient.Client, services []string) (string, error) {
	namespace, _, _ := strings.Cut(services[0], "/")
	c := colocation{Client: client, Colocation: &command.Colocation{Namespace: namespace}}
	homes := make([]*member, len(services))
	for i, of := range services {
		in, name, _ := strings.Cut(of, "/")
		if in != namespace {
			return "", fmt.Errorf("%s and %s are in two namespaces", services[0], of)
		}
		h := new(member)
		if err := c.get(ctx, "/api/v1", "services", name, &h.service); err != nil {
			return "", fmt.Errorf("get Service %s: %w", name, err)
		}
		if h.service.Labels[sequence.RouteLabel] != "" {
			return "", command.ErrKnative
		}
		if err := c.findDeployment(ctx, h); err != nil {
			return "", err
		}
		port, err := h.port()
		if err != nil {
			return "", err
		}
		homes[i], h.oldPort, h.newPort = h, port, port
	}
	return c.move(ctx, homes)
}

// port returns the container port that the Service's first port targets.
func (h *workload) port() (int32, error) {
	if len(h.service.Spec.Ports) == 0 {
		return 0, fmt.Errorf("the Service %s has no port", h.service.Name)
	}
	p := h.service.Spec.Ports[0]
	if p.TargetPort.StrVal == "" {
		return cmp.Or(p.TargetPort.IntVal, p.Port), nil
	}
	if port := namedPort(&h.deployment.Spec.Template.Spec, p.TargetPort.StrVal); port != 0 {
		return port, nil
	}
	return 0, fmt.Errorf("no container of %s has the port %s of Service %s", h.deployment.Name, p.TargetPort.StrVal, h.service.Name)
}

// move returns a shell script that moves the containers of all workloads into the first workload's pods. The commands are ordered
// so that every Service stays available. Colocate's rules apply, but names and ports cannot change.
func (c colocation) move(ctx context.Context, homes []*member) (string, error) {
	c.retargetSpread(homes)
	first := homes[0].deployment
	into := first.Spec.Template.Spec.DeepCopy()
	var added corev1.PodSpec
	group := []*member{homes[0]} // one step for each Deployment
	var clashes []error
	for _, h := range homes[1:] {
		if slices.ContainsFunc(group, func(m *member) bool { return m.deployment.Name == h.deployment.Name }) {
			continue
		}
		if why := cmp.Or(h.staysAlone(), h.misfit(group)); why != "" {
			clashes = append(clashes, fmt.Errorf("%s: %s", h.service.Name, why))
		}
		if slices.ContainsFunc(group, func(m *member) bool { return m.oldPort == h.oldPort }) {
			clashes = append(clashes, fmt.Errorf(`%s: its port %d is taken; "sidestep colocate" can move it`, h.service.Name, h.oldPort))
		}
		if h.least != homes[0].least || h.scaler != nil || homes[0].scaler != nil {
			c.Note("%s gets the replicas and any autoscaler of %s.", h.service.Name, first.Name)
		}
		group = append(group, h)
		from := &h.deployment.Spec.Template.Spec
		clashes = append(clashes, conflict(h.deployment.Name, from, into))
		for _, spec := range []*corev1.PodSpec{into, &added} {
			spec.Containers = append(spec.Containers, from.Containers...)
			spec.InitContainers = append(spec.InitContainers, from.InitContainers...)
			spec.Volumes = append(spec.Volumes, from.Volumes...)
			spec.ImagePullSecrets = append(spec.ImagePullSecrets, from.ImagePullSecrets...)
		}
	}
	moved := group[1:]
	if why := homes[0].staysAlone(); why != "" && len(moved) > 0 {
		clashes = append(clashes, fmt.Errorf("%s: %s", homes[0].service.Name, why))
	}
	if err := errors.Join(clashes...); err != nil {
		return "", err
	}
	var ports []string
	for _, h := range homes {
		if port := strconv.Itoa(int(h.oldPort)); !slices.Contains(ports, port) {
			ports = append(ports, port)
		}
	}
	homes[0].unknown = nil // a patch leaves these fields in place
	pod := c.mergeSettings(group)
	pod.Annotations[portsAnnotation], added.TerminationGracePeriodSeconds = strings.Join(ports, ","), pod.Spec.TerminationGracePeriodSeconds
	pod.Labels, pod.Spec = first.Spec.Template.Labels, *into
	c.mergeRollouts(group)
	if err := c.checkOtherServices(ctx, homes, pod, false); err != nil {
		return "", err
	}
	if c.checkPolicies(ctx, group, pod) && len(moved) > 0 {
		return "", fmt.Errorf("the NetworkPolicies of %s must first admit the ports %s", first.Name, pod.Annotations[portsAnnotation])
	}
	template := map[string]any{"metadata": map[string]any{
		"labels": map[string]string{injectLabel: "true"}, "annotations": pod.Annotations,
	}}
	if len(moved) > 0 {
		template["spec"] = parts(&added)
	}
	text, err := yaml.Marshal(map[string]any{"spec": map[string]any{"template": template}})
	if err != nil {
		return "", err
	}
	var b strings.Builder
	for _, note := range c.Notes {
		fmt.Fprintf(&b, "# %s\n", strings.Join(strings.Fields(note), " "))
	}
	if len(moved) > 0 {
		b.WriteString("(\nset -e\n") // a failed rollout must stop the script, but not the shell into which it is pasted
	}
	kubectl := "kubectl -n " + c.Namespace
	fmt.Fprintf(&b, "# 1. The pods of %s get all steps, and a sidecar that hands events from one to the next.\n", first.Name)
	fmt.Fprintf(&b, "%s patch deployment %s --patch-file /dev/stdin <<'EOF'\n%sEOF\n%s rollout status deployment/%s\n",
		kubectl, first.Name, text, kubectl, first.Name)
	if len(moved) == 0 {
		return b.String(), nil
	}
	b.WriteString("# 2. The Services lead there.\n")
	for _, h := range homes[1:] {
		selector := make(map[string]any)
		for key := range h.service.Spec.Selector {
			selector[key] = nil // delete the key, unless the next loop sets it again
		}
		for key, value := range homes[0].service.Spec.Selector {
			selector[key] = value
		}
		patch, err := json.Marshal(map[string]any{"spec": map[string]any{"selector": selector}})
		if err != nil {
			return "", err
		}
		fmt.Fprintf(&b, "%s patch service %s --type merge -p '%s'\n", kubectl, h.service.Name, patch)
	}
	b.WriteString("# 3. Their own pods are no longer needed, unless something else uses them.\n")
	for _, m := range moved {
		fmt.Fprintf(&b, "%s delete deployment %s\n", kubectl, m.deployment.Name)
	}
	b.WriteString(")\n# Change your own manifests likewise: to apply them as they are undoes this.\n")
	return b.String(), nil
}

// parts returns a pod spec's containers, plus any init containers, volumes, image pull secrets and grace period, for use in a patch.
func parts(s *corev1.PodSpec) map[string]any {
	out := map[string]any{"containers": s.Containers}
	if len(s.InitContainers) > 0 {
		out["initContainers"] = s.InitContainers
	}
	if len(s.Volumes) > 0 {
		out["volumes"] = s.Volumes
	}
	if len(s.ImagePullSecrets) > 0 {
		out["imagePullSecrets"] = s.ImagePullSecrets
	}
	if s.TerminationGracePeriodSeconds != nil {
		out["terminationGracePeriodSeconds"] = s.TerminationGracePeriodSeconds
	}
	return out
}

// conflict returns an error if the containers of one pod spec cannot be merged into another.
func conflict(name string, from, into *corev1.PodSpec) error {
	var why []string
	for _, c := range slices.Concat(from.InitContainers, from.Containers) {
		for _, other := range slices.Concat(into.InitContainers, into.Containers) {
			if c.Name == other.Name {
				why = append(why, fmt.Sprintf("both have a container %s", c.Name))
			}
			for _, p := range c.Ports {
				for _, o := range other.Ports {
					if p.ContainerPort == o.ContainerPort {
						why = append(why, fmt.Sprintf("%s and %s both listen on port %d", c.Name, other.Name, p.ContainerPort))
					} else if p.Name != "" && p.Name == o.Name {
						why = append(why, fmt.Sprintf("%s and %s both call a port %s", c.Name, other.Name, p.Name))
					}
				}
			}
		}
	}
	for _, v := range from.Volumes {
		for _, o := range into.Volumes {
			if v.Name == o.Name && !reflect.DeepEqual(v, o) {
				why = append(why, fmt.Sprintf("they have two volumes %s", v.Name))
			}
		}
	}
	if len(why) == 0 {
		return nil
	}
	return fmt.Errorf("the pods of %s do not fit: %s", name, strings.Join(why, ", "))
}
