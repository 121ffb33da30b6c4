package podmerge

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/sidestep-dev/sidestep/kube/internal/apiclient"
	"github.com/sidestep-dev/sidestep/kube/internal/standin"
	"github.com/sidestep-dev/sidestep/sequence"
)

const (
	servingAPI  = "/apis/serving.knative.dev/v1"
	autoscaling = "autoscaling.knative.dev/"
	// claimsSize is the size of the pod's in-memory volume for large payloads. It equals the default of the sidecar's --claim-bytes.
	claimsSize = "1Gi"
)

// sidecarSpec adds the sidecar to a Knative Service that runs several steps. Knative does not scale up for events that the sidecar rejects.
// So --max-in-flight is higher than any containerConcurrency, and Knative's own limit is reached first.
const sidecarSpec = `
containers:
- name: sidestep
  args: ["--listen=:9300", --trust-keys=/sidestep/trust/keys.pem, --await-keys, --claims=/sidestep/claims, --max-in-flight=1024]
  ports: [{containerPort: 9300}]
  readinessProbe: {httpGet: {path: /.sidestep/readyz, port: 9300}}
  resources: {requests: {cpu: 20m, memory: 32Mi}, limits: {memory: 1280Mi}}
  securityContext:
    {runAsNonRoot: true, allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}, seccompProfile: {type: RuntimeDefault}}
  volumeMounts:
  - {name: sidestep-claims, mountPath: /sidestep/claims}
  - {name: sidestep-trust, mountPath: /sidestep/trust, readOnly: true}
  - {name: sidestep-no-token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
volumes:
- {name: sidestep-claims, emptyDir: {medium: Memory, sizeLimit: ` + claimsSize + `}}
- {name: sidestep-trust, configMap: {name: sidestep-trust, optional: true}}
- {name: sidestep-no-token, emptyDir: {}}
`

// revision is a Revision of Knative Serving, or the template of one.
type revision struct {
	Metadata metav1.ObjectMeta `json:"metadata"`
	Spec     struct {
		corev1.PodSpec
		revisionLimits
	} `json:"spec"`
	Status struct {
		ContainerStatuses, InitContainerStatuses []struct{ ImageDigest string }
	} `json:"status,omitzero"`
}

// revisionLimits are the limits that Serving applies to a whole pod. Zero means none.
type revisionLimits struct {
	ContainerConcurrency        int64 `json:"containerConcurrency"`
	TimeoutSeconds              int64 `json:"timeoutSeconds,omitempty"`
	ResponseStartTimeoutSeconds int64 `json:"responseStartTimeoutSeconds,omitempty"`
	IdleTimeoutSeconds          int64 `json:"idleTimeoutSeconds,omitempty"`
}

// maxConcurrency is the highest containerConcurrency that Serving accepts by default.
const maxConcurrency = 1000

// mergeLimits returns the steps' longest timeouts, and the sum of their concurrency, so that all steps can work at the same time.
func (c colocation) mergeLimits(group []*member) revisionLimits {
	looser := func(a, b int64) int64 {
		if a == 0 || b == 0 {
			return 0
		}
		return max(a, b)
	}
	all, sum := group[0].limits, int64(0)
	for _, m := range group {
		all = revisionLimits{
			max(all.ContainerConcurrency, m.limits.ContainerConcurrency), max(all.TimeoutSeconds, m.limits.TimeoutSeconds),
			looser(all.ResponseStartTimeoutSeconds, m.limits.ResponseStartTimeoutSeconds), looser(all.IdleTimeoutSeconds, m.limits.IdleTimeoutSeconds),
		}
	}
	for _, m := range group {
		// A step without a limit counts as the highest limit. If the pod had none, Serving would add no pods for the limited steps.
		sum += cmp.Or(m.limits.ContainerConcurrency, all.ContainerConcurrency)
		timeouts := m.limits
		timeouts.ContainerConcurrency = all.ContainerConcurrency
		if fields := differences(timeouts, all); fields != "" {
			c.Note("%s gets another step's longer %s: limit its calls with the flow's delivery.timeout.", m.service.Name, fields)
		}
	}
	if all.ContainerConcurrency = min(sum, max(maxConcurrency, all.ContainerConcurrency)); sum > 0 {
		c.Note("A pod takes %d events at a time for all steps together, and no step more than its own containerConcurrency.", all.ContainerConcurrency)
	}
	return all
}

// keepOneAutoscaler replaces the merged autoscaling annotations with those of the first step that has a class, metric or target. A target
// has the unit of its metric, so a mix would be wrong for every step.
func keepOneAutoscaler(group []*member, merged map[string]string) {
	for _, m := range group {
		if own := m.pod.Annotations; cmp.Or(own[autoscaling+"class"], own[autoscaling+"metric"], own[autoscaling+"target"]) != "" {
			maps.DeleteFunc(merged, func(key, _ string) bool { return strings.HasPrefix(key, autoscaling) })
			for key, value := range own {
				if strings.HasPrefix(key, autoscaling) {
					merged[key] = value
				}
			}
			return
		}
	}
}

// readRevision fills in the step m from the Knative revision that gets all of the step's traffic. That need not be the latest revision.
func (c colocation) readRevision(ctx context.Context, m *member, u *url.URL) error {
	var route struct {
		Metadata metav1.ObjectMeta
		Status   struct {
			Traffic []struct {
				RevisionName string
				Percent      int
			}
		}
	}
	if u.Scheme != "http" || m.service.Labels[sequence.RouteLabel] != m.service.Name {
		return unfit("it is a Knative Service that is called with https, or by a tag")
	}
	if err := c.get(ctx, servingAPI, "routes", m.service.Name, &route); err != nil {
		return err
	}
	m.origin, m.service.Annotations = standin.Step{Service: m.service.Name, Route: string(route.Metadata.UID)}, route.Metadata.Annotations
	shares := make(map[string]int)
	for _, t := range route.Status.Traffic {
		if shares[t.RevisionName] += t.Percent; shares[t.RevisionName] == 100 {
			m.origin.Revision = t.RevisionName
		}
	}
	if m.origin.Revision == "" {
		return unfit("no revision has all its traffic")
	}
	var read strict[revision]
	if err := c.get(ctx, servingAPI, "revisions", m.origin.Revision, &read); err != nil {
		return err
	}
	r := read.object
	// Pin images to their digests, because a tag may have moved since Serving resolved it.
	pin := func(all []corev1.Container, resolved []struct{ ImageDigest string }) {
		for i := range min(len(all), len(resolved)) {
			all[i].Image = cmp.Or(resolved[i].ImageDigest, all[i].Image)
		}
	}
	pin(r.Spec.Containers, r.Status.ContainerStatuses)
	pin(r.Spec.InitContainers, r.Status.InitContainerStatuses)
	m.oldPort = 8080
	for i, container := range r.Spec.Containers {
		for _, p := range container.Ports {
			if m.oldPort = cmp.Or(p.ContainerPort, m.oldPort); p.Name == "h2c" {
				return unfit("it takes HTTP/2")
			}
		}
		r.Spec.Containers[i].Ports = nil // only the sidecar may declare a port
	}
	bound := func(names ...string) (n int64) {
		for _, name := range names {
			v, _ := strconv.ParseInt(r.Metadata.Annotations[autoscaling+name], 10, 32) // Serving has validated the value
			n = cmp.Or(n, v)
			delete(r.Metadata.Annotations, autoscaling+name)
		}
		return n
	}
	m.least, m.most = bound("min-scale", "minScale"), bound("max-scale", "maxScale")
	m.pod, m.limits, m.unknown = corev1.PodTemplateSpec{ObjectMeta: r.Metadata, Spec: r.Spec.PodSpec}, r.Spec.revisionLimits, read.unknown
	return nil
}

// standIn returns a Knative Service that runs the given steps in one pod, and the ConfigMap for its sidecar's keys.
func (c colocation) standIn(ctx context.Context, group []*member, pod *corev1.PodTemplateSpec) (_ []manifest, err error) {
	var added corev1.PodSpec
	if err := yaml.UnmarshalStrict([]byte(sidecarSpec), &added); err != nil {
		return nil, err
	}
	r := &revision{Metadata: pod.ObjectMeta}
	r.Spec.PodSpec, r.Spec.revisionLimits = pod.Spec, c.mergeLimits(group)
	r.Spec.Containers, r.Spec.Volumes = append(added.Containers, pod.Spec.Containers...), append(added.Volumes, pod.Spec.Volumes...)
	sidecar, steps := &r.Spec.Containers[0], r.Spec.Containers[1:]
	if sidecar.Image, err = c.sidecarImage(ctx); err != nil {
		return nil, err
	}
	if s := pod.Spec.SecurityContext; s != nil && s.RunAsUser != nil && *s.RunAsUser == 0 {
		sidecar.SecurityContext.RunAsUser = new(int64(65532))
	}
	var origins, ports []string
	least, most := c.scaleBounds(group)
	for i, m := range group {
		m.origin.Port = uint16(m.newPort)
		origins, ports = append(origins, m.origin.String()), append(ports, fmt.Sprint(m.newPort))
		steps[i].VolumeMounts = append(steps[i].VolumeMounts, sidecar.VolumeMounts[0])
		r.Metadata.Labels[standin.StepLabel+m.service.Name] = c.Name
		if n := m.limits.ContainerConcurrency; n > 0 {
			sidecar.Args = append(sidecar.Args, fmt.Sprintf("--concurrency=%d=%d", m.newPort, n))
		}
		if i > 0 && m.service.Labels[runtimeLabel] == "" && m.service.Annotations["sidestep.dev/read-early"] == "" {
			c.Note(`Steps now get large data while it is written. If a step takes half a body for the whole, annotate it with sidestep.dev/read-early: "false".`)
		}
		if m.least > 0 {
			c.Note("%s keeps idle pods of its own, as its min-scale is %d.", m.service.Name, m.least)
		}
	}
	for name, n := range map[string]int64{"min-scale": least, "max-scale": most} {
		if n > 0 {
			r.Metadata.Annotations[autoscaling+name] = fmt.Sprint(n)
		}
	}
	annotation := strings.Join(origins, ",")
	sidecar.Args = append(sidecar.Args, "--allow="+strings.Join(ports, ","), "--namespace="+c.Namespace, "--pod-uid="+standin.PodUID(c.Namespace, c.Name, annotation))
	service := manifest{"serving.knative.dev/v1", "Service", c.metadata(), map[string]any{"template": r}}
	service.Metadata.Labels["networking.knative.dev/visibility"] = "cluster-local"
	service.Metadata.Annotations = map[string]string{standin.Annotation: annotation}
	keep := c.takesProbes(ctx, &service, steps)
	for i, port := range ports {
		if s := &steps[i]; !keep {
			port += readyPath(s.ReadinessProbe, port)
			s.ReadinessProbe, s.LivenessProbe, s.StartupProbe = nil, nil, nil
		}
		sidecar.Args = append(sidecar.Args, "--ready="+port)
	}
	c.checkPolicies(ctx, group, pod)
	c.noteReadiness(ctx)
	c.Note("Run this again when a step has a new revision. To undo it:\n  kubectl -n %s delete ksvc %s", c.Namespace, c.Name)
	return []manifest{{"v1", "ConfigMap", metav1.ObjectMeta{Namespace: c.Namespace, Name: "sidestep-trust"}, nil}, service}, nil
}

// noteReadiness passes on Serving's reason why the stand-in from an earlier run is not ready.
func (c colocation) noteReadiness(ctx context.Context) {
	var there struct {
		Status struct{ Conditions []metav1.Condition }
	}
	if c.get(ctx, servingAPI, "services", c.Name, &there) == nil {
		for _, s := range there.Status.Conditions {
			if s.Type == "ConfigurationsReady" && s.Status != metav1.ConditionTrue {
				c.Note("%s has not started: %.300s", c.Name, cmp.Or(s.Message, s.Reason, "its pods are not ready yet."))
			}
		}
	}
}

// readyPath returns the probe's URL path if it is an HTTP GET to the given port, without TLS or headers. Otherwise it returns "".
func readyPath(p *corev1.Probe, port string) string {
	if p == nil || p.HTTPGet == nil || p.HTTPGet.Port.String() != port || len(p.HTTPGet.HTTPHeaders) > 0 || p.HTTPGet.Scheme == corev1.URISchemeHTTPS {
		return ""
	}
	return "/" + strings.TrimPrefix(p.HTTPGet.Path, "/")
}

// takesProbes reports whether the merged Knative Service should keep the steps' probes. It returns false if they have only default probes.
// Serving may reject custom probes, depending on a feature flag. Few users may read that flag, so we test with a dry run.
func (c colocation) takesProbes(ctx context.Context, service *manifest, steps []corev1.Container) bool {
	if !slices.ContainsFunc(steps, func(s corev1.Container) bool {
		return s.LivenessProbe != nil || s.StartupProbe != nil || s.ReadinessProbe != nil && s.ReadinessProbe.TCPSocket == nil
	}) {
		return false
	}
	err := c.Call(ctx, http.MethodPost, servingAPI+"/namespaces/"+url.PathEscape(c.Namespace)+"/services?dryRun=All", service, new(struct{}))
	if err == nil || apiclient.IsStatus(err, http.StatusConflict) { // a conflict means that validation has passed
		return true
	}
	why := "Serving takes them only with multi-container-probing in config-features"
	if !strings.Contains(err.Error(), "Probe") {
		why = "a dry run with them failed (" + err.Error() + ")"
	}
	c.Note("The steps' probes are left out, as %s. The sidecar checks readiness instead: by the path of a plain httpGet probe, or else by connecting.", why)
	return false
}

// sidecarImage returns the sidecar image that the controller injects. It reads that from the controller's pod, because the user can
// already list pods to find dispatchers.
func (c colocation) sidecarImage(ctx context.Context) (string, error) {
	var list corev1.PodList
	controllers := url.QueryEscape("app.kubernetes.io/name=sidestep,app.kubernetes.io/component=controller")
	if err := c.Call(ctx, http.MethodGet, "/api/v1/namespaces/"+url.PathEscape(c.system)+"/pods?labelSelector="+controllers, nil, &list); err != nil {
		return "", fmt.Errorf("find the sidecar's image: %w", err)
	}
	slices.SortFunc(list.Items, func(a, b corev1.Pod) int { return b.CreationTimestamp.Compare(a.CreationTimestamp.Time) })
	for _, p := range list.Items {
		for _, container := range p.Spec.Containers {
			if i := slices.IndexFunc(container.Env, func(v corev1.EnvVar) bool { return v.Name == "SIDECAR_IMAGE" && v.Value != "" }); i >= 0 {
				return container.Env[i].Value, nil
			}
		}
	}
	return "", fmt.Errorf("find the sidecar's image: no controller in %s has the variable SIDECAR_IMAGE", c.system)
}
