// Package inject adds the sidecar to pods that request it, and publishes the keys with which sidecars verify dispatchers.
//
//	Pod, labelled sidestep.dev/inject: "true"
//	        |
//	        v
//	API server --> Webhook --> Inject (pure): adds the sidecar's container and volumes
//	                  |
//	                  '--> Keeper: creates the ConfigMap sidestep-trust in the pod's namespace
//
//	Secret sidestep-slip-key ------> Keeper --public keys----> each sidestep-trust ConfigMap
//	Secret sidestep-injector-tls --> Keeper --certificate----> the webhook's server
//	                                        --caBundle-------> MutatingWebhookConfiguration
//
// # Access to the keys
//
// The private key that signs routing slips is in a Secret in Knative's namespace, which dispatchers mount. Pods get the public
// keys from a ConfigMap in their own namespace, because a pod cannot mount from other namespaces. A user who edits that ConfigMap
// can only make the namespace's sidecars call the namespace's steps, which the user can do anyway, and the edit is reverted at
// once. To add the sidecar by hand, create an empty ConfigMap with that name, and the Keeper fills it in.
//
// While Knative's transport-encryption is on, a pod also gets an init container that makes a key for its
// sidecar's TLS: see pods.CertificateContainer.
//
// # Istio
//
// While any dispatcher has an Istio proxy, each namespace with the trust ConfigMap also gets the Service sidestep-sidecars. The
// Service does not depend on the webhook, so it also covers pods created before Sidestep joined the mesh.
//
// # When something is wrong
//
// The webhook rejects a pod that has an invalid annotation or cannot run a sidecar. The author then finds out at the first
// rollout, while the old pods still run. A warning would only reach the ReplicaSet controller, which shows it to nobody. A
// failure in Sidestep never blocks pod creation: the API server skips a webhook that does not respond, and a pod without its
// ConfigMap starts with a sidecar that waits for keys.
//
// The sidecar has no readiness or startup probe. If it fails, the pod must stay in service so that its steps can be called by
// their addresses.
//
// # Goroutines
//
// Every controller replica runs Keeper.Start, because every replica serves the webhook. They all write the same content.
//
// # Decisions
//
//   - The ConfigMap is made with a namespace's first sidecar. Publishing it everywhere would put an object into
//     thousands of namespaces that have no use for it.
//   - Files for large events are in memory and are charged to the container that writes them, so the sidecar's memory limit
//     includes them.
//   - The webhook's certificate is self-signed, because a separate CA would need renewing just the same.
package inject
