// Package adopt plans the move of a running flow to another kind of channel or class of Broker. It only reads.
//
// Knative cannot change a flow's channels in place without losing events, so the flow is copied. An old Sequence then forwards to
// its copy, which keeps its address and its position in its first channel:
//
//	senders --> old channel 0 --> the copy --> a --> b --> reply
//	            old channel 1 ---------------------> b --> reply     (drains)
//
// A Parallel or Broker has a position for each branch, so forwarding from one would skip or repeat events of the others. Their
// senders move instead.
package adopt
