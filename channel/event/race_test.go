//go:build race

package event

// raceEnabled lets tests skip allocation counts, which the race detector distorts.
const raceEnabled = true
