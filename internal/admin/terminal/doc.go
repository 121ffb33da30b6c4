// Package terminal formats output for people, with colour and animated lines on a terminal and as plain text elsewhere. Untrusted
// text must pass through Text, so that it cannot move the cursor or spoof other output.
//
// Goroutines: on a terminal, each Task starts one to animate its line. Task.End waits for it.
package terminal
