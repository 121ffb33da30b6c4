// Command hop compares the cost of a hop from step to step through Sidestep with that of other implementations, called
// contenders. Run it with `make bench-hop`.
//
//	+-------------------- this process --------------------+
//	|  rounds: every contender once, in a shuffled order   |
//	|  generator: fasthttp's client                        |
//	+-------+-------------------------------------^--------+
//	   POST | 1 KiB event                         | ids that reached step 5
//	        v                                     | (a pipe)
//	+--- contender ---+   POST, answer    +--- steps ----+
//	| a process, new  | ----------------> | a process,   |
//	| for every round | <---------------- | new as well  |
//	+-----------------+    five times     +--------------+
//
// The flow benchmark has these contenders: bare net/http and fasthttp loops (both answer 202 first and store nothing), a direct
// chain (each step posts to the next), the data plane of Knative's in-memory channel, a minimal store-and-forward loop on raw
// JetStream, and Sidestep with shortCircuit Always and Never. Sidestep is the real binary in standalone mode, with its embedded
// JetStream server and files on disk. After a warm-up under the throughput load, the benchmark measures:
//
//   - hops: one event at a time; from just before a step writes its answer until
//     the next step's handler is entered, by the clock of the steps' process;
//   - throughput: 32 events in flight, each counted from its POST until step 5
//     has it, and the processor time that was used meanwhile (/proc/PID/stat);
//   - the peak of resident memory (VmHWM), and of Sidestep the number of
//     allocations (its own runtime's count, embedded store included).
//
// In the ingress benchmark, 64 clients post 1 KiB events to a channel whose only step hangs. The baseline is JetStream without
// HTTP: 64 goroutines publish asynchronously on one connection and wait for their acks. They run once in the server's own process
// (no socket), and once over loopback (as many processes and sockets as an ingress has). Two more contenders show the cost of
// HTTP itself: a server that only answers 202, and one that publishes to raw JetStream first.
//
// -disk (disk.go), -tails (tails.go) and -order (order.go) have contenders and tables of their own.
//
// For fairness, all contenders use the same steps, generator, payload and machine. GOMAXPROCS, GOGC and the like are removed from
// the environment, although a program may set them itself, as it would in production. Every step validates its input, and a
// measurement counts only if every event arrives exactly once. Ratios compare values from the same round.
//
// The generator, the contender and the steps share the machine's CPUs, so throughput reflects the cost of all three, not the
// limit of one process. The report shows how much CPU time other programs used. If that is high, CPU time per sequence is the
// most reliable figure.
//
// Goroutines are started by the generator (see its package), signal.NotifyContext and os/exec. The function profile also starts a
// goroutine, which fetches the profile and never outlives the child process. All files are in a temporary directory that is
// removed at the end. Child processes are killed one by one, and never outlive this process.
package main
