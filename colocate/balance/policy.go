package balance

import "fmt"

// Policy is how a replica is chosen.
type Policy uint8

const (
	// LeastRequest picks two replicas at random, and chooses the one with fewer chains relative to its weight. It counts this
	// process's chains, and other processes' chains as last reported.
	LeastRequest Policy = iota
	// RoundRobin chooses the replicas in turn.
	RoundRobin
	// Weighted is smooth weighted round robin: replicas get turns in proportion to their weights, evenly interleaved.
	Weighted
	// Maglev is consistent hashing: all processes, in any zone, map a key to the same replica while that replica exists. Weights
	// are ignored. A chain without a key uses LeastRequest.
	Maglev
)

var policies = [...]string{"least-request", "round-robin", "weighted", "maglev"}

func (p Policy) valid() bool { return int(p) < len(policies) }

// String returns the name that [ParsePolicy] takes.
func (p Policy) String() string {
	if !p.valid() {
		return fmt.Sprintf("policy %d", uint8(p))
	}
	return policies[p]
}

// ParsePolicy reads a policy's name, as in a configuration.
func ParsePolicy(name string) (Policy, error) {
	for p, n := range policies {
		if n == name {
			return Policy(p), nil
		}
	}
	return 0, fmt.Errorf("policy %q is unknown, want one of %q", name, policies)
}
