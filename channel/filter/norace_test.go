//go:build !race && !lean

package filter

const raceEnabled = false
