// Package servers tracks the servers behind each address, with their health and load, for the whole dispatcher. colocate/balance
// chooses among them.
//
//	kube/pods (EndpointSlices) ---+
//	Resolver (files and DNS) -----+--> View.Set --> a Group for each Service --+--> egress.Client
//	kube/direct (revisions) ----------------------> a Group for each revision -'
//	                                                        |
//	colocate (chains in pods) ------------------------> Balancer: the load of each pod
//
// # Goroutines
//
// For each pod that has refused a connection, a goroutine redials until it succeeds. View.Close waits for these goroutines.
//
// # Decisions
//
//   - Background dials detect that a pod is back. Probing a blocked pod with events would delay each such event by a second.
//   - A Service's URL may lead to any pod. Under a per-pod limit, the URL is therefore called only while no pod can be reached.
//     It gets the limit of one pod, and its calls count against every pod.
//   - An unready pod's calls stay counted until they end, because a busy pod often fails its readiness probe.
//   - While all pods fail, none is ejected. The fault is then elsewhere, and all pods are needed once it is fixed.
//   - Zones are ignored. Without load reports, nearby pods would get all calls while the others are idle.
package servers
