package main

import (
	"bytes"
	"context"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/cluster"
)

// With config/serving/autoscalers.yaml the figures get a section of their own, so that they cannot pass for the default's.

const autoscalersSection = "bench-talk-autoscalers"

const autoscalersMethod = "`make bench-talk` writes this section where `config/serving/autoscalers.yaml` is applied. Do not edit it.\n\n" +
	`Sidestep then calls the pods of Knative Services without the activator. Restart the dispatchers after applying or deleting the file,
as they do not notice it at once.

`

// readsAutoscalers reports whether dispatchers have that right, from the file or from the chart.
func readsAutoscalers(ctx context.Context) bool {
	var out bytes.Buffer
	// kubectl also fails when its answer is no.
	_ = cluster.Run(ctx, nil, &out, "kubectl", "auth", "can-i", "watch", "podautoscalers.autoscaling.internal.knative.dev",
		"--all-namespaces", "--as=system:serviceaccount:knative-eventing:sidestep-dispatcher")
	return bytes.HasPrefix(out.Bytes(), []byte("yes"))
}
