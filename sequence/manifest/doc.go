// Package manifest reads the YAML that would be applied to a cluster and builds a [channel.Table] from it for the standalone
// dispatcher. The same files therefore run both locally and on a cluster.
//
//	pics.yaml ----+
//	              |      documents          objects            Set
//	album.yaml ---+--> [ YAML nodes ] --> [ decode ] --> [ link: every   ] --Table--> channel.Table
//	              |      with lines        check every     reference is              + addresses
//	config.json --+                        field           resolved
//	                          |               |                |
//	                          +---------------+----------------+--> Problems: file:line: field: message
//
// It reads flows.knative.dev/v1 Sequence and Parallel, messaging.knative.dev/v1 Channel and Subscription, eventing.knative.dev/v1
// Broker and Trigger, messaging.sidestep.dev/v1alpha1 SidestepChannel and SidestepWorkflow, v1 and serving.knative.dev/v1
// Service, the ConfigMaps config-sidestep and config-observability, a v1 List of these, and plain workflow files. Fields follow
// the real schemas, and validation follows Knative's webhook (knative.dev/eventing v0.50.0); status is ignored. Package sequence
// expands and names the objects. Other objects, such as a Deployment, are skipped and listed in Set.Notices.
//
// A reference to a Service needs an address that this process can call. The
// Service declares it with an annotation, which a cluster does not look at:
//
//	apiVersion: v1
//	kind: Service
//	metadata:
//	  name: caption
//	  annotations:
//	    sidestep.dev/address: http://127.0.0.1:9102
//
// A sidestep.dev/v1alpha1 LocalPod describes a pod on this machine: the URL of its sidecar, and the ports of the Services that
// run next to the sidecar. A Service annotated with sidestep.dev/colocate: "false" is never called through a sidecar. If a Service is
// annotated with sidestep.dev/repeatable: "false", Sidestep avoids calling it twice for one event wherever it can.
//
// Load reports all problems at once, and returns a Set only if every file is valid. The package starts no goroutines. A Set is
// safe for concurrent use.
package manifest
