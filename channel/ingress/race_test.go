//go:build race

package ingress_test

// raceEnabled lets tests skip allocation counts, which the race detector distorts.
const raceEnabled = true
