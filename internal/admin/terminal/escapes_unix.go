//go:build !windows

package terminal

import "os"

// takesEscapes reports whether a terminal interprets escape sequences, which is always true on Unix.
func takesEscapes(*os.File) bool { return true }
