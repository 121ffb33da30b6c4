// Package partitiontest holds the test behind "make test-partitions". For NATS and for Kafka, it runs three servers and two dispatchers
// under a light load, each in a network namespace of its own, and cuts, kills and replaces them.
//
//	SIDESTEP_FAULTS        the number of faults; without it the test is skipped
//	SIDESTEP_SEED          repeats the faults of an earlier run
//	SIDESTEP_FAULT_KINDS   a regular expression that chooses kinds of faults by their names
//	SIDESTEP_DISPATCHER    a dispatcher to use instead of building one; likewise SIDESTEP_NATS_SERVER
package partitiontest
