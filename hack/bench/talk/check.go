package main

import (
	"context"
	"fmt"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/cluster"
)

// howto tells the user how to set up the cluster, from the project's root.
const howto = `make a cluster with all that is needed (as root; minutes the first time):
  hack/cluster up && hack/cluster knative && hack/cluster serving
  eval "$(hack/cluster env)"
  hack/cluster load dispatcher controller sidecar
  hack/release registry.local/sidestep dev | kubectl apply -f -
  kubectl -n knative-eventing rollout status statefulset/sidestep-store deployment/sidestep-controller deployment/sidestep-dispatcher`

// needs lists the Deployments that must be running.
var needs = []struct{ what, namespace, deployment string }{
	{"Knative Eventing", "knative-eventing", "eventing-controller"},
	{"InMemoryChannel", "knative-eventing", "imc-dispatcher"},
	{"Knative Serving", "knative-serving", "controller"},
	{"Sidestep", "knative-eventing", "sidestep-dispatcher"},
}

// check verifies that all required components are running. Its error explains how to install them.
func check(ctx context.Context, mesh bool) error {
	if err := cluster.Run(ctx, nil, nil, "kubectl", "get", "--raw", "/readyz", "--request-timeout=10s"); err != nil {
		return fmt.Errorf("no cluster answers: %w\n%s", err, howto)
	}
	if mesh && !inMesh(ctx, "imc-dispatcher") {
		return errChannelOutside
	}
	for _, n := range needs {
		if mesh && n.namespace == "knative-serving" {
			continue
		}
		if err := cluster.Namespace(n.namespace).Kubectl(ctx, nil, "get", "deployment", n.deployment); err != nil {
			return fmt.Errorf("%s is not installed: %w\n%s", n.what, err, howto)
		}
		err := cluster.Namespace(n.namespace).Kubectl(ctx, nil, "wait", "deployment", n.deployment, "--for=condition=Available", "--timeout=60s")
		if err != nil {
			return fmt.Errorf("%s does not run: %w", n.what, err)
		}
	}
	return nil
}
