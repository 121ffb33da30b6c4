//go:build !race

package channeltest

// RaceEnabled reports whether the race detector is on.
const RaceEnabled = false
