//go:build nocluster || lean

package main

import "github.com/sidestep-dev/sidestep/internal/standalone/cli"

// clusterCommands: a program that is built with the tag nocluster runs files alone. It
// compiles in half the time.
var clusterCommands []cli.Command
