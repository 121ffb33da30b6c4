//go:build !windows

package terminal

import "os"

// takesEscapes reports whether a terminal reads escape sequences: all do.
func takesEscapes(*os.File) bool { return true }
