package main

// Constants for the report of -against, which compares two builds of Sidestep.
const (
	againstSection = "bench-against"
	againstCommand = "go run ./hop -against PROGRAM -write FILE"
)

const againstMethod = `The same events, steps, generator and measurements as those of ` + "`make bench-hop`" + `, with this build of the
dispatcher and with one of before, each in every round.
`
