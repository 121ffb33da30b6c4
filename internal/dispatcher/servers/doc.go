// Package servers tracks the servers behind each address, with their health and load, for the whole dispatcher. colocate/balance
// chooses among them.
//
//	kube/pods (EndpointSlices) ---+
//	Resolver (files and DNS) -----+--> View.Set --> a Group for each Service --+--> egress.Client
//	kube/direct (revisions) ----------------------> a Group for each revision -'
//	                                                        |
//	colocate (calls to sidecars) ---------------------> Balancer: tracks the load of each pod
//
// # Goroutines
//
// For each pod that has refused a connection, a goroutine redials until it succeeds. View.Close waits for these goroutines.
//
// # Decisions
//
//   - We find out that a pod is reachable again by dialing it in the background. Trying it with real events could delay each by a second.
//   - A call to a Service's URL may land on any pod, and so break a per-pod limit. With such a limit, we use the URL only while no pod
//     can be reached directly. We then allow as many calls as for one pod, and count each of them against every pod.
//   - When a pod becomes unready, we keep counting its calls in flight. It may have failed its readiness probe only because it is busy.
//   - If all pods are failing, none is ejected. The fault is then elsewhere, and all pods are needed once it is fixed.
//   - Envoy and Linkerd count failed requests, so the retries of one bad event can eject a pod. We count each event once. We do not wait
//     for another pod to succeed with that event, because a step without retries would never give us that proof.
//   - We do not prefer pods in the same zone. Pods do not report their load, so nearby ones would get all calls while others are idle.
package servers
