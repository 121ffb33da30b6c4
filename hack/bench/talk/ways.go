package main

import (
	"fmt"
	"strings"
)

const image = "registry.local/sidestep/bench-talk:dev"

// The kinds of steps, as labeled in the report.
const (
	services = "Services"
	knative  = "Knative Services"
)

// The methods of delivery from step to step, as labeled in the report.
const (
	calls    = "each calls the next"
	inMemory = "InMemoryChannel"
	sidestep = "Sidestep"
	inOne    = "Sidestep, all in one" // the steps are containers of one Knative Service, or of one pod
)

// way is one benchmark setup: a kind of step and a delivery method.
type way struct{ steps, by string }

func (w way) String() string { return w.steps + ", " + w.by }

// ways returns the setups to compare.
func (o *options) ways() (all []way) {
	if o.mesh {
		return meshWays()
	}
	for _, steps := range o.kinds() {
		for _, by := range []string{calls, inMemory, sidestep} {
			all = append(all, way{steps, by})
		}
	}
	if o.autoscalers {
		return all
	}
	return append(all, way{knative, inOne})
}

// kinds returns the kinds of steps to measure.
func (o *options) kinds() []string {
	switch {
	case o.mesh:
		return []string{services}
	case o.autoscalers:
		return []string{knative}
	}
	return []string{services, knative}
}

// named maps the report's labels to Kubernetes object names.
var named = map[string]string{services: "service", knative: "knative", inMemory: "in-memory", sidestep: "sidestep", inOne: "in-one"}

// sequence returns the name of this setup's Sequence.
func (w way) sequence() string { return named[w.steps] + "-" + named[w.by] }

// address returns the URL of one of this setup's steps, counting from 1.
func (w way) address(namespace string, step int) string {
	return fmt.Sprintf("http://%s-%d.%s.svc.cluster.local/", named[w.steps], step, namespace)
}

const secure = "{runAsNonRoot: true, runAsUser: 65532, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, seccompProfile: {type: RuntimeDefault}}"

// objects returns the YAML of all Kubernetes objects that the benchmark creates.
func (o *options) objects() string {
	namespace := o.namespace
	if o.mesh {
		return meshObjects(namespace)
	}
	var b strings.Builder
	fmt.Fprintf(&b, `
apiVersion: v1
kind: Namespace
metadata: {name: %s, labels: {pod-security.kubernetes.io/enforce: restricted}}
`, namespace)
	together(&b, namespace, clientAndSteps(&b, namespace, services, knative))
	sequences(&b, namespace, o.ways())
	return b.String()
}

// clientAndSteps writes the YAML of the client and the steps. It returns the URL to which the last step reports arrivals.
func clientAndSteps(b *strings.Builder, namespace string, kinds ...string) (report string) {
	deployment(b, namespace, "client", `["-listen", ":8080"]`)
	report = fmt.Sprintf("http://client.%s.svc.cluster.local/arrived", namespace)
	for _, steps := range kinds {
		for n := 1; n <= length; n++ {
			next := report
			if n < length {
				next = way{steps: steps}.address(namespace, n+1)
			}
			name, args := fmt.Sprintf("%s-%d", named[steps], n), fmt.Sprintf(`["-listen", ":8080", "-step", "%d", "-next", %q]`, n, next)
			if steps == services {
				deployment(b, namespace, name, args)
				continue
			}
			// Keep one pod running, so that cold starts do not affect the results.
			fmt.Fprintf(b, `---
apiVersion: serving.knative.dev/v1
kind: Service
metadata: {name: %[2]s, namespace: %[1]s}
spec:
  template:
    metadata: {annotations: {autoscaling.knative.dev/min-scale: "1"}}
    spec:
      containers:
      - {image: %[3]q, args: %[4]s, ports: [{containerPort: 8080}], securityContext: %[5]s}
`, namespace, name, image, args, secure)
		}
	}
	return report
}

func sequences(b *strings.Builder, namespace string, ways []way) {
	for _, w := range ways {
		if w.by != calls {
			sequence(b, namespace, w)
		}
	}
}

func sequence(b *strings.Builder, namespace string, w way) {
	channel := "{apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel}"
	if w.by == inMemory {
		channel = "{apiVersion: messaging.knative.dev/v1, kind: InMemoryChannel}"
	}
	fmt.Fprintf(b, `---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: %s, namespace: %s}
spec:
  channelTemplate: %s
  steps:
`, w.sequence(), namespace, channel)
	for n := 1; n <= length; n++ {
		switch {
		case w == way{services, inOne}:
			fmt.Fprintf(b, "  - ref: {apiVersion: v1, kind: Service, name: together-%d}\n", n)
		case w.by == inOne:
			fmt.Fprintf(b, "  - ref: {apiVersion: serving.knative.dev/v1, kind: Service, name: together}\n    uri: /step-%d\n", n)
		case w.steps == knative:
			fmt.Fprintf(b, "  - ref: {apiVersion: serving.knative.dev/v1, kind: Service, name: knative-%d}\n", n)
		default:
			fmt.Fprintf(b, "  - ref: {apiVersion: v1, kind: Service, name: service-%d}\n", n)
		}
	}
}

// roomInPod is enough space for the largest payload twice: as a step's input and as its reply.
const roomInPod = 1100 * mib

// together writes a Knative Service that holds all steps and Sidestep's sidecar.
func together(b *strings.Builder, namespace, report string) {
	var ports []string
	var flags, containers strings.Builder
	for n := 1; n <= length; n++ {
		port := fmt.Sprintf("step-%d=%d", n, 9100+n)
		ports = append(ports, port)
		fmt.Fprintf(&flags, "--step=%s, ", port)
		fmt.Fprintf(&containers, `
      - {name: step-%d, image: %q, args: ["-listen", ":%d", "-step", "%[1]d", "-next", %[4]q], volumeMounts: [{name: claims, mountPath: /sidestep/claims}], securityContext: %[5]s}`, n, image, 9100+n, report, secure)
	}
	fmt.Fprintf(b, `---
apiVersion: v1
kind: ConfigMap
metadata: {name: sidestep-trust, namespace: %[1]s}
---
apiVersion: serving.knative.dev/v1
kind: Service
metadata: {name: together, namespace: %[1]s, annotations: {sidestep.dev/steps: %[2]q}}
spec:
  template:
    metadata: {annotations: {autoscaling.knative.dev/min-scale: "1"}}
    spec:
      containers:
      - name: sidestep
        image: registry.local/sidestep/sidecar:dev
        args: [--listen=:9300, %[3]s--pod-uid=%[1]s/together, --namespace=%[1]s, --trust-keys=/sidestep/trust/keys.pem, --await-keys, --claims=/sidestep/claims, --claim-bytes=%[6]d]
        ports: [{containerPort: 9300}]
        readinessProbe: {httpGet: {path: /.sidestep/readyz, port: 9300}}
        volumeMounts: [{name: trust, mountPath: /sidestep/trust}, {name: claims, mountPath: /sidestep/claims}]
        securityContext: %[4]s%[5]s
      volumes:
      - {name: trust, configMap: {name: sidestep-trust, optional: true}}
      - {name: claims, emptyDir: {medium: Memory, sizeLimit: %[6]d}}
`, namespace, strings.Join(ports, ","), flags.String(), secure, containers.String(), roomInPod)
}

func deployment(b *strings.Builder, namespace, name, args string) {
	fmt.Fprintf(b, `---
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[2]s, namespace: %[1]s}
spec:
  selector: {matchLabels: {app: %[2]s}}
  template:
    metadata: {labels: {app: %[2]s}}
    spec:
      automountServiceAccountToken: false
      containers:
      - name: part
        image: %[3]q
        args: %[4]s
        readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1}
        securityContext: %[5]s
---
apiVersion: v1
kind: Service
metadata: {name: %[2]s, namespace: %[1]s}
spec: {selector: {app: %[2]s}, ports: [{name: http, port: 80, targetPort: 8080}]}
`, namespace, name, image, args, secure)
}
