// Package direct calls the steps that are Knative Services as the cluster's ingress does, and not
// through its gateway.
//
//	KIngresses -----------+
//	EndpointSlices of ----+--> informers --> find (pure) --> table of hosts <-- Choose, for each event
//	revisions             |                       |
//	channel.Table --------'                       '--> each server is probed, once
//
// # Conditions for a direct call
//
// A KIngress says how the requests to a host are shared out among revisions, and which headers they
// get. Its EndpointSlices say which servers take the requests for a revision: its pods, or
// activators, where Serving wants these in between. In any doubt, events go to the step's URL. A
// direct call needs all of these:
//
//   - The KIngress is Ready as it is now, and has nothing that this package does not know.
//   - The ingress is known to authorize no requests (see LookForGuard), and neither it nor the dispatcher is
//     in a mesh; or somebody has said that it may be gone around.
//   - The host is one within the cluster, of the KIngress' own namespace, and no other KIngress has
//     it. The way is plain HTTP/1.1.
//   - Each revision that gets events has a server that has answered a probe of Serving's own. A
//     server behind a mesh's proxy does not count, nor does a server that a policy blocks.
//   - The step does not say sidestep.dev/direct: "false".
//
// # Goroutines
//
// Router.Run starts and awaits one for each server that it knows.
//
// # Decisions
//
//   - An activator is skipped only if the revision has no concurrency limit, and the autoscaler asks the pods. With
//     target-burst-capacity -1 it asks the activators alone, and would end pods that work for us.
//   - If one revision has no usable server, all events go to the URL: the ingress would divide that revision's part
//     by the shares again.
//   - A server that takes no connection has seen nothing, so the same attempt tries another, and after three the URL.
//   - Steps that must not run twice are called by their URLs, since pods end more often than a gateway.
//   - Dispatchers watch servers themselves: through the channels' status, each change of scale would be a write.
package direct
