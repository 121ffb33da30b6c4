// Command scale measures the startup time and idle resource use of dispatchers with many channels.
//
//	go -C hack/bench run ./scale [-backend embedded|nats|kafka] [-replicas 1,3] [-channels 5000]
//	                             [-dispatcher PATH] [-write FILE]
//
//	              Sequences of five steps (YAML)
//	                          |
//	                          v
//	scale --- POST ---> dispatcher standalone, 1 or 3 --- POST --> the step, in scale
//	  |                       | each on a --data of its own, the key in common
//	  |                       v
//	  |                   [broker]  NATS or Kafka, as a process
//	  +-- /readyz, /proc/PID, /debug/pprof
//
// It starts all dispatchers twice. The first start creates the logs and groups; the second finds them, and shows the cost of a
// restart. Each time it measures how long /readyz takes to succeed, and then the idle cost: goroutines, stable resident memory,
// and CPU time over 30 s. One event per channel proves that all channels work. With several dispatchers it reports the worst
// value, and finally kills one and immediately sends an event to every channel.
//
// With -quiet it only measures starts with 5,000 and 20,000 Sequences.
//
// On an external broker, a dispatcher with few channels runs first, as a baseline. A dispatcher with 5,000 channels should need
// no more connections than that.
//
// Goroutines: one runs the step's HTTP server. For each child process, one waits for it and one reads its stdout. All end when
// the function run returns.
package main
