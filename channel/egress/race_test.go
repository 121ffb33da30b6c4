//go:build race

package egress

// raceEnabled lets tests skip allocation counts, which the race detector distorts.
const raceEnabled = true
