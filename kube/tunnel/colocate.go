package tunnel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/sidestep-dev/sidestep/internal/admin/command"
	"github.com/sidestep-dev/sidestep/kube/internal/standin"
	"github.com/sidestep-dev/sidestep/sequence"
)

// colocatedLabel marks the workload that "sidestep colocate" has printed. Its value is the workload's name.
const colocatedLabel = "sidestep.dev/colocated"

// colocation is one run of "sidestep colocate" on a cluster. It changes nothing there.
type colocation struct {
	*cluster
	*command.Colocation
	system string // Sidestep's namespace
}

// print implements command.Fleet.Colocate. It prints the manifests that merge as many of the flow's steps as possible into one pod.
func (c colocation) print(ctx context.Context) error {
	var all []*member
	seen := make(map[string]bool)
	for _, s := range c.Steps {
		if seen[s.URL.Host] {
			continue // one container serves all steps of its Service
		}
		seen[s.URL.Host] = true
		var why unfit
		switch m, err := c.read(ctx, s.URL); {
		case errors.As(err, &why):
			c.LeaveOut(s.Name, string(why))
		case err != nil:
			return fmt.Errorf("%s: %w", s.Name, err)
		default:
			all = append(all, m)
		}
	}
	group := largestGroup(all)
	for _, m := range all {
		if !slices.Contains(group, m) {
			c.LeaveOut(m.service.Name, m.misfit(group))
		}
	}
	if len(group) < 2 {
		return command.ErrTooFewSteps
	}
	build, api, plural := c.deployment, appsAPI, "deployments"
	if group[0].deployment == nil {
		build, api, plural = c.standIn, servingAPI, "services"
	}
	var there metav1.PartialObjectMetadata
	if c.get(ctx, api, plural, c.Name, &there) == nil && there.Labels[colocatedLabel] == "" {
		return fmt.Errorf("%s/%s is somebody else's: it lacks the label %s", plural, c.Name, colocatedLabel)
	}
	objects, err := build(ctx, group, c.merge(group))
	for _, o := range objects {
		text, err := yaml.Marshal(o)
		if err != nil {
			return err
		}
		c.Objects += "---\n" + string(text)
	}
	return err
}

// unfit is an error that says why a step cannot share a pod. It excludes only that step, whereas other errors fail the command.
type unfit string

func (u unfit) Error() string { return string(u) }

// get reads an object in the flow's namespace. If the name is empty, it lists all objects of the kind.
func (c colocation) get(ctx context.Context, api, plural, name string, v any) error {
	path := strings.TrimSuffix(api+"/namespaces/"+url.PathEscape(c.Namespace)+"/"+plural+"/"+url.PathEscape(name), "/")
	err := c.call(ctx, http.MethodGet, path, nil, v)
	if r := (*refusal)(nil); errors.As(err, &r) && r.status == http.StatusNotFound {
		return unfit(err.Error())
	}
	return err
}

// read finds the workload behind a step's address.
func (c colocation) read(ctx context.Context, u *url.URL) (*member, error) {
	host := strings.Split(u.Hostname(), ".")
	if len(host) < 2 || host[1] != c.Namespace || len(host) > 2 && host[2] != "svc" {
		return nil, unfit("it is no Service of the namespace " + c.Namespace)
	}
	m := new(member)
	if err := c.get(ctx, "/api/v1", "services", host[0], &m.service); err != nil {
		return nil, err
	}
	read := c.readDeployment
	if m.service.Labels[sequence.RouteLabel] != "" {
		read = c.readRevision
	}
	switch err := read(ctx, m, u); {
	case err != nil:
		return nil, err
	case cmp.Or(m.service.Annotations[sequence.ColocateAnnotation], "true") != "true":
		return nil, unfit("it has the annotation sidestep.dev/colocate: \"false\"")
	case m.pod.Spec.HostNetwork:
		return nil, unfit("it is on the network of its host")
	case len(m.pod.Spec.Containers) != 1 || slices.ContainsFunc(m.pod.Spec.InitContainers, func(c corev1.Container) bool { return c.RestartPolicy != nil }):
		return nil, unfit("its pods have several containers already, which may rely on each other's ports")
	}
	return m, nil
}

// largestGroup looks for the largest group of steps that can share a pod. It builds a group starting from each step in turn, so that an
// incompatible first step does not prevent merging the other steps.
func largestGroup(all []*member) (best []*member) {
	for i := range all {
		var group []*member
		for _, m := range all[i:] {
			if m.misfit(group) == "" {
				group = append(group, m)
			}
		}
		if len(group) > len(best) {
			best = group
		}
	}
	return best
}

// misfit returns the reason why the step m cannot share a pod with the given steps, or "" if it can.
func (m *member) misfit(group []*member) string {
	if len(group) == standin.MaxSteps {
		return fmt.Sprintf("a pod takes %d steps at most", standin.MaxSteps)
	}
	for _, o := range group {
		other := o.service.Name
		switch fields := differences(m.pod.Spec, o.pod.Spec); {
		case (m.deployment == nil) != (o.deployment == nil):
			return "of it and " + other + " only one is a Knative Service"
		case m.service.Name == other || m.deployment != nil && m.deployment.Name == o.deployment.Name:
			return "it has the pods of " + other
		case fields != "":
			return "it differs from " + other + " in " + fields
		case m.most > 0 && o.least > m.most || o.most > 0 && m.least > o.most:
			return "no number of pods is within its scale bounds and those of " + other
		case slices.ContainsFunc(m.otherPorts(), func(p int32) bool { return slices.Contains(o.otherPorts(), p) }):
			return fmt.Sprintf("it also listens on %v, and %s on %v", m.otherPorts(), other, o.otherPorts())
		}
	}
	return ""
}

// manifest is an object to print. It has no status, and nothing else that the API server fills in.
type manifest struct {
	APIVersion string            `json:"apiVersion"`
	Kind       string            `json:"kind"`
	Metadata   metav1.ObjectMeta `json:"metadata"`
	Spec       any               `json:"spec,omitempty"`
}

func (c colocation) metadata() metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: c.Namespace, Name: c.Name, Labels: map[string]string{colocatedLabel: c.Name}}
}

// usersOwn returns labels or annotations without the keys that Serving and kubectl add.
func usersOwn(all map[string]string) map[string]string {
	all = maps.Clone(all)
	maps.DeleteFunc(all, func(key, _ string) bool {
		group, name, _ := strings.Cut(key, "/")
		return group == "serving.knative.dev" && name != "progress-deadline" || group == "client.knative.dev" || group == "kubectl.kubernetes.io"
	})
	return all
}
