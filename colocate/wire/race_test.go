//go:build race

package wire

// raceEnabled lets tests skip allocation checks, because the race detector allocates too.
const raceEnabled = true
