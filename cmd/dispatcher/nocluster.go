//go:build nocluster || lean

package main

import "github.com/sidestep-dev/sidestep/internal/standalone/cli"

// clusterCommands is empty with the build tag nocluster or lean. Such a build only runs flows from files, and compiles in half
// the time.
var clusterCommands []cli.Command
