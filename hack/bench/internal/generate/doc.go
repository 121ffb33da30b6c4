// Package generate posts events to a contender's ingress.
//
//	Sequential   one event at a time: posted when the one before has both been
//	             answered and reached the last step
//	Closed       a fixed number in flight, counted from the POST until the
//	             arrival at the last step
//	Accept       a fixed number of clients, each posting its next event when
//	             its last was answered
//	Open         on a schedule, whatever comes back
//
//	[ workers ] --POST--> ingress ... last step --> arrivals --> [ reader ] --+
//	     ^                                                                    |
//	     +------------------------------ token ------------------------------+
//
// It uses fasthttp's client to minimize its own CPU use, because it shares the machine with the system under test.
//
// New starts a goroutine that reads arrivals until the steps' process exits. Closed, Accept and Open start workers and wait for them.
package generate
