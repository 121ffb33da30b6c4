package terminal

import (
	"os"

	"golang.org/x/sys/windows"
)

// takesEscapes has a console read escape sequences, which it prints as text unless it is told, and
// reports whether it does.
func takesEscapes(f *os.File) bool {
	console := windows.Handle(f.Fd())
	var mode uint32
	return windows.GetConsoleMode(console, &mode) == nil &&
		windows.SetConsoleMode(console, mode|windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING) == nil
}
