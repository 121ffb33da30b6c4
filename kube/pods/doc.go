// Package pods discovers which steps share a pod, so that the pod's sidecar can call them one after another. It needs no configuration,
// because it looks at the pods that Services select. It also lists the pods behind every Service, so that a dispatcher can call a pod
// directly. servers.go decides when that is allowed.
//
//	Services ----------+
//	EndpointSlices ----+--> informers --> Watcher --> Find (pure) --> Found
//	Pods --------------+    (cache only the                             |-- which steps share a pod (colocate.Map)
//	                        fields that we use)                         |-- which steps take payloads by reference
//	                                                                    '-- which steps are behind a proxy
//
// # Conditions for using a pod
//
// A subscriber's URL is resolved as the cluster would resolve it: the host names a Service, whose EndpointSlices name pods and
// ports. A pod is used if it has the sidecar and all objects agree on its address. When in doubt, the pod is skipped and its
// steps are called through the Service, as they would be without Sidestep.
//
//   - The Service has a selector, is not an ExternalName, and is not annotated with sidestep.dev/colocate: "false". Kubernetes
//     created all its EndpointSlices for that selector, and it is not a global Service of Cilium.
//   - The endpoint is ready, and refers to a Pod in the slice's namespace with a matching UID. No Service lists the Pod as
//     terminating.
//   - The Pod is running, ready and not terminating, does not use the host network, and has the endpoint's address.
//   - The Pod has a native sidecar (an init container with restartPolicy Always) named [Container]. The sidecar has a single
//     port, or a port named [PortName].
//   - The Pod's [CertificateContainer], if any, has published a certificate for the Pod's address. The sidecar is then only
//     called with TLS.
//   - The Pod does not belong to a Knative revision, whose scaling and concurrency limit only count requests to its address.
//
// # Goroutines
//
// The only goroutines are Watcher.Run and the informers of its Cache.
//
// # Decisions
//
// The Watcher watches all Pods in the cluster and keeps only the fields it needs, using at most a tenth of a core. A label
// selector would reduce the watch traffic, but users would have to configure it.
package pods
