package podmerge

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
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

// mergeIntoFirst returns a patch for the first step's pod template, and the steps whose Deployments the patch replaces.
func (c colocation) mergeIntoFirst(ctx context.Context, homes []*member) (template map[string]any, moved []*member, err error) {
	c.retargetSpread(homes)
	host := homes[0]
	host.hosts, host.unknown = true, nil // a patch leaves unknown fields in place
	var group []*member                  // one step for each Deployment
	var ports []string
	for _, h := range homes {
		if port := fmt.Sprint(h.oldPort); !slices.Contains(ports, port) {
			ports = append(ports, port)
		}
		if !slices.ContainsFunc(group, func(m *member) bool { return m.deployment.Name == h.deployment.Name }) {
			group = append(group, h)
		}
	}
	pod, had := c.merge(group), &host.pod.Spec
	pod.Annotations[portsAnnotation] = strings.Join(ports, ",")
	template = map[string]any{"metadata": map[string]any{"labels": map[string]string{injectLabel: "true"}, "annotations": pod.Annotations}}
	closed := c.checkPolicies(ctx, group, pod)
	if len(group) == 1 {
		return template, nil, nil
	}
	for i, m := range group {
		switch name, why := m.service.Name, cmp.Or(m.staysAlone(), m.misfit(group[:i])); {
		case why != "":
			err = errors.Join(err, fmt.Errorf("%s: %s", name, why))
		case m.newPort != m.oldPort: // a step that ignored its new port would break pods that take calls
			err = errors.Join(err, fmt.Errorf(`%s: its port %d is taken; "sidestep colocate" can move it`, name, m.oldPort))
		case m.hosts:
		case slices.ContainsFunc(slices.Concat(had.InitContainers, had.Containers), func(o corev1.Container) bool { return o.Name == name }):
			err = errors.Join(err, fmt.Errorf("%s already has a container %s", host.deployment.Name, name))
		case m.least != host.least || m.scaler != nil || host.scaler != nil:
			c.Note("%s gets the replicas and any autoscaler of %s.", name, host.deployment.Name)
		}
	}
	if closed && err == nil {
		err = fmt.Errorf("the NetworkPolicies of %s must first admit the ports %s", host.deployment.Name, pod.Annotations[portsAnnotation])
	}
	c.mergeRollouts(group)
	s := &pod.Spec
	template["spec"] = corev1.PodSpec{
		Containers: s.Containers[len(had.Containers):], InitContainers: s.InitContainers[len(had.InitContainers):], Volumes: s.Volumes[len(had.Volumes):],
		ImagePullSecrets: s.ImagePullSecrets, TerminationGracePeriodSeconds: s.TerminationGracePeriodSeconds,
	}
	return template, group[1:], cmp.Or(err, c.checkOtherServices(ctx, homes, pod, false))
}

// move returns a shell script that moves the containers of all workloads into the first workload's pods. The commands are ordered
// so that every Service stays available.
func (c colocation) move(ctx context.Context, homes []*member) (string, error) {
	template, moved, err := c.mergeIntoFirst(ctx, homes)
	if err != nil {
		return "", err
	}
	first := homes[0].deployment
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
	shared := homes[0].service.Spec.Selector
	for _, h := range homes[1:] {
		fmt.Fprintf(&b, "%s %s\n", kubectl, patchService(h.service.Name, h.service.Spec.Selector, shared, h.servicePorts()))
	}
	b.WriteString("# 3. Their own pods are no longer needed, unless something else uses them.\n")
	for _, m := range moved {
		if !m.stillNeeded {
			fmt.Fprintf(&b, "%s delete deployment %s\n", kubectl, m.deployment.Name)
		}
	}
	b.WriteString(")\n# Change your own manifests likewise. To undo this, apply only your old Deployments, and then run:\n")
	for _, m := range moved {
		fmt.Fprintf(&b, "#   %s rollout status deployment/%s\n", kubectl, m.deployment.Name)
	}
	// "kubectl apply" would keep the selector keys and containers that the patches have added.
	for _, h := range homes[1:] {
		fmt.Fprintf(&b, "#   %s %s\n", kubectl, patchService(h.service.Name, shared, h.service.Spec.Selector, h.service.Spec.Ports))
	}
	revision, _ := strconv.Atoi(first.Annotations["deployment.kubernetes.io/revision"]) // 0 means the previous revision
	fmt.Fprintf(&b, "#   %s rollout undo deployment/%s --to-revision=%d\n", kubectl, first.Name, revision)
	return b.String(), nil
}

// patchService returns the kubectl arguments that replace a Service's selector and ports.
func patchService(name string, from, to map[string]string, ports []corev1.ServicePort) string {
	selector := make(map[string]any)
	for key := range from {
		selector[key] = nil // delete the key, unless the next loop sets it again
	}
	for key, value := range to {
		selector[key] = value
	}
	patch, _ := json.Marshal(map[string]any{"spec": map[string]any{"selector": selector, "ports": ports}}) // cannot fail for these types
	return fmt.Sprintf("patch service %s --type merge -p '%s'", name, patch)
}
