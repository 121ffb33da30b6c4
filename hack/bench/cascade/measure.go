package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/cluster"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/stats"
)

const image = "registry.local/sidestep/bench-cascade:dev"

// Names of the two Broker objects.
const (
	ours   = "sidestep"
	theirs = "in-memory"
)

// results holds one value per round, keyed by Broker name.
type results struct {
	options
	hop, way, worst map[string][]float64 // in µs: median step-to-step, median end-to-end and p99 end-to-end latency
}

func measure(ctx context.Context, o *options, progress io.Writer) (_ *results, err error) {
	if err := cluster.Load(ctx, o.load, image); err != nil {
		return nil, err
	}
	n := cluster.Namespace(o.namespace)
	defer func() {
		if gone := n.Delete(context.WithoutCancel(ctx), false); err == nil {
			err = gone
		}
	}()
	fmt.Fprintln(progress, "make the Brokers and their Triggers")
	err = n.Apply(ctx, o.objects(), "deployment/steps --for=condition=Available", "broker --all --for=condition=Ready", "trigger --all --for=condition=Ready")
	if err != nil {
		return nil, err
	}
	r := &results{options: *o, hop: map[string][]float64{}, way: map[string][]float64{}, worst: map[string][]float64{}}
	brokers := []string{ours, theirs}
	for round := range o.rounds {
		rand.Shuffle(len(brokers), func(i, j int) { brokers[i], brokers[j] = brokers[j], brokers[i] })
		for _, broker := range brokers {
			if err := r.round(ctx, n, broker); err != nil {
				return nil, fmt.Errorf("%s: %w", broker, err)
			}
		}
		fmt.Fprintf(progress, "round %d: hop %.0f µs, and %.0f on InMemoryChannel\n", round+1, r.hop[ours][round], r.hop[theirs][round])
	}
	return r, nil
}

func (r *results) round(ctx context.Context, n cluster.Namespace, broker string) error {
	address, err := n.Address(ctx, "broker", broker)
	if err != nil {
		return err
	}
	var all []sample
	if err := n.Ask(ctx, "steps", "round?"+url.Values{"to": {address}, "events": {fmt.Sprint(r.events)}}.Encode(), &all); err != nil {
		return err
	}
	hops, ways := make([]float64, len(all)), make([]float64, len(all))
	for i, one := range all {
		hops[i], ways[i] = one.Hop, one.Way
	}
	slices.Sort(hops)
	slices.Sort(ways)
	r.hop[broker] = append(r.hop[broker], stats.Quantile(hops, 0.5))
	r.way[broker] = append(r.way[broker], stats.Quantile(ways, 0.5))
	r.worst[broker] = append(r.worst[broker], stats.Quantile(ways, 0.99))
	return nil
}

// objects returns the YAML of all Kubernetes objects that the benchmark creates.
func (o *options) objects() string {
	var b strings.Builder
	fmt.Fprintf(&b, `
apiVersion: v1
kind: Namespace
metadata: {name: %[1]s, labels: {pod-security.kubernetes.io/enforce: restricted}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: steps, namespace: %[1]s}
spec:
  selector: {matchLabels: {app: steps}}
  template:
    metadata: {labels: {app: steps}}
    spec:
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, runAsUser: 65532, seccompProfile: {type: RuntimeDefault}}
      containers:
      - name: steps
        image: %[2]s
        imagePullPolicy: IfNotPresent
        args: ["-listen", ":8080"]
        readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1}
        securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
---
apiVersion: v1
kind: Service
metadata: {name: steps, namespace: %[1]s}
spec:
  selector: {app: steps}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: in-memory, namespace: %[1]s}
data:
  channel-template-spec: |
    apiVersion: messaging.knative.dev/v1
    kind: InMemoryChannel
---
apiVersion: eventing.knative.dev/v1
kind: Broker
metadata:
  name: %[3]s
  namespace: %[1]s
  annotations: {eventing.knative.dev/broker.class: Sidestep}
---
apiVersion: eventing.knative.dev/v1
kind: Broker
metadata:
  name: %[4]s
  namespace: %[1]s
  annotations: {eventing.knative.dev/broker.class: MTChannelBasedBroker}
spec:
  config: {apiVersion: v1, kind: ConfigMap, name: in-memory, namespace: %[1]s}
`, o.namespace, image, ours, theirs)
	for _, broker := range []string{ours, theirs} {
		for n := 1; n <= length; n++ {
			fmt.Fprintf(&b, `---
apiVersion: eventing.knative.dev/v1
kind: Trigger
metadata: {name: %[2]s-%[3]d, namespace: %[1]s}
spec:
  broker: %[2]s
  filter: {attributes: {type: %[4]s}}
  subscriber: {ref: {apiVersion: v1, kind: Service, name: steps}, uri: /step/%[3]d}
`, o.namespace, broker, n, typeOf(n))
		}
	}
	return b.String()
}
