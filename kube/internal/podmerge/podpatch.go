package podmerge

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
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
func Together(ctx context.Context, c *apiclient.Client, services []string) (string, error) {
	namespace, _, _ := strings.Cut(services[0], "/")
	var all appsv1.DeploymentList
	if err := c.Call(ctx, http.MethodGet, "/apis/apps/v1/namespaces/"+url.PathEscape(namespace)+"/deployments", nil, &all); err != nil {
		return "", fmt.Errorf("list the Deployments: %w", err)
	}
	homes := make([]workload, len(services))
	for i, of := range services {
		in, name, _ := strings.Cut(of, "/")
		if in != namespace {
			return "", fmt.Errorf("%s and %s are in two namespaces", services[0], of)
		}
		h := &homes[i]
		if err := c.Call(ctx, http.MethodGet, "/api/v1/namespaces/"+url.PathEscape(namespace)+"/services/"+url.PathEscape(name), nil, &h.service); err != nil {
			return "", fmt.Errorf("get Service %s: %w", name, err)
		}
		if h.service.Labels[sequence.RouteLabel] != "" {
			return "", command.ErrKnative
		}
		if err := h.find(all.Items); err != nil {
			return "", err
		}
	}
	return move(namespace, homes)
}

// find sets h.deployment to the Deployment whose pods the Service selects. It fails unless there is exactly one.
func (h *workload) find(all []appsv1.Deployment) error {
	for i := range all {
		labels := all[i].Spec.Template.Labels
		selected := len(h.service.Spec.Selector) > 0
		for key, value := range h.service.Spec.Selector {
			selected = selected && labels[key] == value
		}
		switch {
		case !selected:
		case h.deployment != nil:
			return fmt.Errorf("the Service %s selects the pods of two Deployments, %s and %s", h.service.Name, h.deployment.Name, all[i].Name)
		default:
			h.deployment = &all[i]
		}
	}
	if h.deployment == nil {
		return fmt.Errorf("the Service %s selects the pods of no Deployment", h.service.Name)
	}
	return nil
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
	for _, c := range h.deployment.Spec.Template.Spec.Containers {
		for _, of := range c.Ports {
			if of.Name == p.TargetPort.StrVal {
				return of.ContainerPort, nil
			}
		}
	}
	return 0, fmt.Errorf("no container of %s has the port %s of Service %s", h.deployment.Name, p.TargetPort.StrVal, h.service.Name)
}

// move returns a shell script that moves the containers of all workloads into the first workload's pods. The commands are ordered
// so that every Service stays available.
func move(namespace string, homes []workload) (string, error) {
	first := homes[0].deployment
	into := first.Spec.Template.Spec.DeepCopy()
	var added corev1.PodSpec
	var moved []*appsv1.Deployment
	var clashes []error
	for _, h := range homes[1:] {
		if h.deployment == first || slices.Contains(moved, h.deployment) {
			continue
		}
		moved = append(moved, h.deployment)
		from := &h.deployment.Spec.Template.Spec
		clashes = append(clashes, conflict(h.deployment.Name, from, into))
		for _, spec := range []*corev1.PodSpec{into, &added} {
			spec.Containers = append(spec.Containers, from.Containers...)
			spec.InitContainers = append(spec.InitContainers, from.InitContainers...)
			spec.Volumes = append(spec.Volumes, from.Volumes...)
			spec.ImagePullSecrets = append(spec.ImagePullSecrets, from.ImagePullSecrets...)
		}
	}
	if err := errors.Join(clashes...); err != nil {
		return "", err
	}
	var ports []string
	for _, h := range homes {
		port, err := h.port()
		if err != nil {
			return "", err
		}
		ports = append(ports, strconv.Itoa(int(port)))
	}
	template := map[string]any{"metadata": map[string]any{
		"labels": map[string]string{injectLabel: "true"}, "annotations": map[string]string{portsAnnotation: strings.Join(ports, ",")},
	}}
	if len(moved) > 0 {
		template["spec"] = parts(&added)
	}
	text, err := yaml.Marshal(map[string]any{"spec": map[string]any{"template": template}})
	if err != nil {
		return "", err
	}
	var b strings.Builder
	kubectl := "kubectl -n " + namespace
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
	for _, d := range moved {
		fmt.Fprintf(&b, "%s delete deployment %s\n", kubectl, d.Name)
	}
	b.WriteString("# Change your own manifests likewise: to apply them as they are undoes this.\n")
	return b.String(), nil
}

// parts returns a pod spec's containers, plus any init containers, volumes and image pull secrets, for use in a patch.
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
	return out
}

// conflict returns an error if the containers of one pod spec cannot be merged into another.
func conflict(name string, from, into *corev1.PodSpec) error {
	var why []string
	for _, c := range from.Containers {
		for _, other := range into.Containers {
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
	if cmp.Or(from.ServiceAccountName, "default") != cmp.Or(into.ServiceAccountName, "default") {
		why = append(why, "they have two ServiceAccounts")
	}
	if len(why) == 0 {
		return nil
	}
	return fmt.Errorf("the pods of %s do not fit: %s", name, strings.Join(why, ", "))
}
