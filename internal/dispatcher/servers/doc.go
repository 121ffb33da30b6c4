// Package servers is a dispatcher's one view of the servers behind each address: which there are, which are well, and how busy
// each is. colocate/balance chooses among them.
//
//	kube/pods (EndpointSlices) ---+
//	Resolver (files and DNS) -----+--> View.Set --> a Group for each Service --+--> egress.Client
//	kube/direct (revisions) ----------------------> a Group for each revision -'
//	                                                        |
//	colocate (chains in pods) ------------------------> Balancer: the load of each pod
//
// # Goroutines
//
// Each pod that has refused a connection has a goroutine that dials it until it accepts one. View.Close waits for them.
//
// # Decisions
//
//   - Dials, not events, find out that a pod is back. A blocked pod would otherwise delay an event by a second again and again.
//   - Under a limit for each pod, the URL may lead to any pod. So it is called only while no pod can be reached, it counts as one
//     pod, and its calls count against every pod.
//   - A pod that turns unready keeps its count until its calls have ended, because a busy pod often fails its readiness probe.
//   - While all pods fail, none is ejected. The fault is then elsewhere, and all pods are needed once it is mended.
//   - Zones are ignored. Without load reports, nearby pods would get all calls while the others are idle.
package servers
