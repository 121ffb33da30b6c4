package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/cluster"
)

// meshSection names the report section for runs in Istio, where all steps use STRICT mutual TLS. Those runs use plain pods only,
// because Knative Services would need Istio as their ingress.

const meshSection = "bench-talk-mesh"

// meshLargest is the largest payload that is measured in a mesh, in MiB.
const meshLargest = 128

const meshMethod = "`make bench-talk` writes this section where Sidestep is in Istio. Do not edit it.\n\n" +
	`The steps, Sidestep and InMemoryChannel's dispatcher have Istio's sidecar, and the steps take mutual TLS alone. So a direct call passes two
proxies. *All in one*: the steps are containers of one pod, beside Sidestep's sidecar.

`

var errChannelOutside = errors.New(`the dispatcher of InMemoryChannel is not in Istio, as Sidestep is; put it there:
  kubectl -n knative-eventing patch deployment/imc-dispatcher -p '{"spec": {"template": {"metadata": {"labels": {"sidecar.istio.io/inject": "true"}}}}}'`)

// inMesh reports whether a Deployment of Knative Eventing's namespace asks for Istio's sidecar.
func inMesh(ctx context.Context, deployment string) bool {
	var out bytes.Buffer
	err := cluster.Namespace("knative-eventing").Kubectl(ctx, &out, "get", "deployment", deployment,
		"-o", `jsonpath={.spec.template.metadata.labels.sidecar\.istio\.io/inject}`)
	return err == nil && out.String() == "true"
}

func meshWays() []way {
	return []way{{services, calls}, {services, inMemory}, {services, sidestep}, {services, inOne}}
}

// meshObjects returns the benchmark's YAML for a mesh. The namespace is privileged, because Istio's init container needs
// NET_ADMIN. The client must accept plain HTTP, because the API server that calls it has no proxy.
func meshObjects(namespace string) string {
	var b strings.Builder
	fmt.Fprintf(&b, `
apiVersion: v1
kind: Namespace
metadata: {name: %[1]s, labels: {pod-security.kubernetes.io/enforce: privileged, istio-injection: enabled}}
---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: default, namespace: %[1]s}
spec: {mtls: {mode: STRICT}}
---
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: client, namespace: %[1]s}
spec: {selector: {matchLabels: {app: client}}, mtls: {mode: PERMISSIVE}}
`, namespace)
	report := clientAndSteps(&b, namespace, services)
	onePod(&b, namespace, report)
	sequences(&b, namespace, meshWays())
	return b.String()
}

// onePod writes a Deployment that holds all steps and gets Sidestep's sidecar, and a Service for each step.
func onePod(b *strings.Builder, namespace, report string) {
	var containers strings.Builder
	for n := 1; n <= length; n++ {
		fmt.Fprintf(&containers, `
      - name: step-%[1]d
        image: %[2]q
        args: ["-listen", ":%[3]d", "-step", "%[1]d", "-next", %[4]q]
        ports: [{containerPort: %[3]d}]
        readinessProbe: {httpGet: {path: /healthz, port: %[3]d}, periodSeconds: 1}
        securityContext: %[5]s`, n, image, 9100+n, report, secure)
		fmt.Fprintf(b, `---
apiVersion: v1
kind: Service
metadata: {name: together-%d, namespace: %s}
spec: {selector: {app: together}, ports: [{name: http, port: 80, targetPort: %d}]}
`, n, namespace, 9100+n)
	}
	fmt.Fprintf(b, `---
apiVersion: apps/v1
kind: Deployment
metadata: {name: together, namespace: %s}
spec:
  selector: {matchLabels: {app: together}}
  template:
    metadata: {labels: {app: together, sidestep.dev/inject: "true"}}
    spec:
      automountServiceAccountToken: false
      containers:%s
`, namespace, containers.String())
}
