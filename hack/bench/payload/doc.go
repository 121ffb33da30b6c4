// Command payload compares how large payloads travel:
//
//	generator --POST--> relay:    a file ----------------> step    what any relay through a disk must cost
//	          --POST--> Sidestep: a store (file, S3) ----> step    by value
//	          --POST--> Sidestep --> step 1 --its answer--> Sidestep --> step 2, beside a direct call of step 2
//	          --POST--> Sidestep: a store --a URL--------> step 1 --the URL--> step 2 ... by reference
//
// The generator and the steps run in this process; the contender and the S3 server are child processes. In each round, every
// contender transfers payloads of all sizes, in a shuffled order. Ratios compare values from the same round.
//
// When a payload is passed by value, the time runs from the start of the POST until the step has read the whole payload. When it
// is passed by reference, the time covers one hop: from just before a step writes the reply with the reference, until the next
// step's handler is entered.
//
// With -colocate, it compares transfers between steps within a pod:
//
//	step 1 --its answer--> relay: a file ------> step 2    what any relay through a file must cost
//	       --its answer--> sidecar ------------> step 2    by value
//	       --its answer--> sidecar: a file --its path--> step 2 --the path--> step 3 ...
package main
