//go:build linux

package partitiontest

import "slices"

// intake says whether a fault's dispatcher has to accept events during the fault. The other dispatcher always has to.
type intake int

const (
	accepts intake = iota
	acceptsIfRelayed
	mayRefuse
)

// fault is a kind of fault. It gets the servers and dispatchers in a random order, and spares the last of each.
type fault struct {
	name   string
	intake intake
	begin  func(s, d []*machine) (end func())
}

var faults = []fault{
	{"a server is killed", accepts, func(s, _ []*machine) func() { return s[0].crash() }},
	{"a server is replaced", accepts, func(s, _ []*machine) func() { return s[0].vanish() }},
	{"a server falls silent", accepts, func(s, d []*machine) func() { return cut(s[:1], slices.Concat(s[1:], d)) }},
	{"a server loses its peers", accepts, func(s, _ []*machine) func() { return cut(s[:1], s[1:]) }},
	{"a server sends but does not receive", accepts, func(s, d []*machine) func() { return drop(slices.Concat(s[1:], d), s[:1]) }},
	{"two servers lose each other", accepts, func(s, _ []*machine) func() { return cut(s[:1], s[1:2]) }},
	{"a dispatcher is killed", mayRefuse, func(_, d []*machine) func() { return d[0].crash() }},
	{"a dispatcher is replaced", mayRefuse, func(_, d []*machine) func() { return d[0].vanish() }},
	{"a dispatcher loses one server", acceptsIfRelayed, func(s, d []*machine) func() { return cut(d[:1], s[:1]) }},
	{"a dispatcher sends but does not receive", mayRefuse, func(s, d []*machine) func() { return drop(s, d[:1]) }},
	{"a dispatcher receives but cannot send", mayRefuse, func(s, d []*machine) func() { return drop(d[:1], s) }},
	{"a dispatcher and a server lose the rest", mayRefuse, func(s, d []*machine) func() {
		return cut([]*machine{s[0], d[0]}, slices.Concat(s[1:], d[1:]))
	}},
}
