package terminal

import (
	"fmt"
	"io"
	"os"
	"sync"

	"golang.org/x/term"
)

// Screen is an output stream that uses colour where it is supported.
type Screen struct {
	Style
	// Live is set if the output is a terminal whose lines can be redrawn.
	Live bool
	// Terminal is set if the output is a terminal rather than a pipe or file.
	Terminal bool
	// Width is how many columns a line may have.
	Width int

	mu sync.Mutex // guards w
	w  io.Writer
}

// The default and minimum line widths, in columns.
const (
	defaultWidth = 80
	minWidth     = 60
)

// New makes a Screen that suits w and the environment.
func New(w io.Writer, plain bool) *Screen {
	f, isFile := w.(*os.File)
	terminal := isFile && Is(f)
	dumb := os.Getenv("TERM") == "dumb"
	live := terminal && !dumb && !plain && os.Getenv("CI") == "" && takesEscapes(f)
	s := &Screen{
		Style: Style{
			Colour: live && os.Getenv("NO_COLOR") == "",
			ASCII:  plain || dumb,
		},
		Live: live, Terminal: terminal,
		Width: defaultWidth,
		w:     w,
	}
	if terminal {
		if columns, _, err := term.GetSize(int(f.Fd())); err == nil && columns > 0 {
			s.Width = max(minWidth, columns)
		}
	}
	return s
}

// Is reports whether a file is a terminal.
func Is(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }

// Printf writes to the screen.
func (s *Screen) Printf(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	fmt.Fprintf(s.w, format, args...) // nothing to be done about a closed terminal
}
