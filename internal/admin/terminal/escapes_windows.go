package terminal

import (
	"os"

	"golang.org/x/sys/windows"
)

// takesEscapes enables escape sequences on a Windows console, which by default prints them as text. It reports whether that worked.
func takesEscapes(f *os.File) bool {
	console := windows.Handle(f.Fd())
	var mode uint32
	return windows.GetConsoleMode(console, &mode) == nil &&
		windows.SetConsoleMode(console, mode|windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING) == nil
}
