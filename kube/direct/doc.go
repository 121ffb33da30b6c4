// Package direct sends events straight to the servers of Knative Services. It routes like the cluster's ingress, but bypasses the
// ingress gateway. It picks a revision by traffic share, and internal/dispatcher/servers picks one of that revision's servers. The
// package also reports which revisions have no pod (scales.go), so that the dispatcher can wake them.
//
//	KIngresses -----------+
//	EndpointSlices of ----+--> informers --> find (pure) --> table of hosts <-- Choose, for each event
//	revisions             |                       |
//	channel.Table --------'                       '--> each server is probed before it is used
//
// # Conditions for a direct call
//
// A KIngress defines how requests to a host are split among revisions, and which headers are added. EndpointSlices list each
// revision's servers: its pods, or activators if Serving puts them in the request path. When in doubt, events are sent to the
// step's URL. A direct call requires all of the following:
//
//   - The current generation of the KIngress is Ready, and uses no field that this package does not know.
//   - The ingress is known not to check authorization (see LookForGuard), and neither it nor the dispatcher is in a mesh.
//     Alternatively, the configuration explicitly allows bypassing the ingress.
//   - The host is cluster-local, belongs to the KIngress's namespace, and appears in no other KIngress. The route uses plain
//     HTTP/1.1.
//   - Every revision that receives traffic has a server that has answered a Knative network probe. Servers behind a mesh proxy or
//     blocked by a policy do not count.
//   - The step is not annotated with sidestep.dev/direct: "false".
//
// # Goroutines
//
// Router.Run starts one probing goroutine per server, and waits for them before it returns.
//
// # Decisions
//
//   - The activator is skipped only if the revision has no concurrency limit and the autoscaler scrapes its pods. With
//     target-burst-capacity -1 the autoscaler sees only the activators' traffic, and would scale down busy pods.
//   - If one revision has no usable server, all events go through the ingress. Sending only that revision's events there would
//     skew the shares, because the ingress splits them among all revisions again.
//   - A server that refuses the connection has not seen the event, so the attempt tries up to three servers and then the URL.
//   - Steps that must not run twice are called by their URLs, because pods terminate more often than a gateway.
//   - Dispatchers watch the servers themselves. Listing them in the channels' status would cost a write per scaling event.
package direct
