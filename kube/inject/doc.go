// Package inject puts sidecars into pods whose template asks for one, and has them
// trust the dispatchers.
//
//	Pod, labelled sidestep.dev/inject: "true"
//	        |
//	        v
//	API server --> Webhook --> Inject (pure): the container, its volumes
//	                  |
//	                  '--> Keeper: ConfigMap sidestep-trust in the pod's namespace
//
//	Secret sidestep-slip-key ------> Keeper --public halves--> each ConfigMap
//	Secret sidestep-injector-tls --> Keeper --certificate----> the webhook's server
//	                                        --caBundle-------> MutatingWebhookConfiguration
//
// # Access to the keys
//
// The private slip key is in one Secret in Knative's own namespace; dispatchers mount it. A pod
// gets the public halves, by a ConfigMap in its own namespace, since a pod can mount no other. A
// user who may edit that ConfigMap can have the namespace's sidecars call its own steps, which that
// user can do anyhow; it is put right again at once. A user who writes the sidecar into a pod by
// hand makes an empty ConfigMap of that name, and it is filled.
//
// While Knative's transport-encryption is on, a pod also gets an init container that makes a key for its
// sidecar's TLS: see pods.CertificateContainer.
//
// # Istio
//
// While a dispatcher has Istio's proxy, each namespace with that ConfigMap also gets the Service sidestep-sidecars. It
// follows the dispatchers and not the webhook, so that pods from before Sidestep joined the mesh are covered too.
//
// # When something is wrong
//
// An annotation that cannot be used, or a pod that cannot have a sidecar, is refused: its author
// has asked for one, and is told at the first roll-out, when the pods of before are still there. A
// warning would go to the ReplicaSet controller, which shows it to nobody. A fault of ours keeps no
// pod from being made: the API server passes by a webhook that does not answer, a pod without its
// ConfigMap starts, and its sidecar waits for keys.
//
// The sidecar has no readiness probe and no startup probe: if it has a fault, its steps
// are called by their addresses, and must not be taken out of service for it.
//
// # Goroutines
//
// Keeper.Start. Each replica of the controller runs one, since each serves the webhook; they all
// write the same content.
//
// # Decisions
//
//   - The ConfigMap is made with a namespace's first sidecar. Publishing it everywhere would put an object into
//     thousands of namespaces that have no use for it.
//   - Files for large events are in memory and count for the container that writes them, so the sidecar's limit has
//     room for them.
//   - The webhook's certificate is its own authority: a separate one would need the same renewal.
package inject
