package main

import (
	"bytes"
	"context"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/cluster"
)

// autoscalersSection names the report section for runs with config/serving/autoscalers.yaml applied. It is separate, so that
// nobody mistakes these results for those of a default installation.

const autoscalersSection = "bench-talk-autoscalers"

const autoscalersMethod = "`make bench-talk` writes this section where `config/serving/autoscalers.yaml` is applied. Do not edit it.\n\n" +
	`Sidestep then calls the pods of Knative Services without the activator. Restart the dispatchers after applying or deleting the file,
as they do not notice it at once.

`

// readsAutoscalers reports whether dispatchers may watch PodAutoscalers, a right that autoscalers.yaml or the Helm chart grants.
func readsAutoscalers(ctx context.Context) bool {
	var out bytes.Buffer
	// Ignore the error: kubectl also exits with a failure when the answer is "no".
	_ = cluster.Run(ctx, nil, &out, "kubectl", "auth", "can-i", "watch", "podautoscalers.autoscaling.internal.knative.dev",
		"--all-namespaces", "--as=system:serviceaccount:knative-eventing:sidestep-dispatcher")
	return bytes.HasPrefix(out.Bytes(), []byte("yes"))
}
