// Command capacity measures the CPU time per event, separately for the dispatcher and the broker. It varies the broker, the mode,
// the number of steps and the event size. docs/administration/capacity.md and "sidestep capacity" are based on its results.
//
//	clients --POST--> [ dispatcher standalone ] --POST--> steps, each of which answers with the event
//	                            |
//	                            v
//	                  [ broker ]: the dispatcher itself, a NATS server, or Kafka
//
// The clients and the steps run in this process. The benchmark reads the other processes' CPU time from /proc, because wall-clock
// time is unreliable on a shared machine.
package main
