package terminal

import (
	"fmt"
	"strings"
	"time"
)

// Bar is a progress bar that redraws one line. It prints nothing unless the output is a terminal.
type Bar struct {
	s     *Screen
	began time.Time
	drawn bool
}

// Bar starts a progress bar. The caller must call End.
func (s *Screen) Bar() *Bar { return &Bar{s: s, began: time.Now()} }

const barCells = 20

// Draw redraws the bar with the number of finished items, their total, and a short description.
func (b *Bar) Draw(done, of int64, about string) {
	if !b.s.Live {
		return
	}
	b.drawn = true
	full := int(min(barCells, max(0, done)*barCells/max(1, of)))
	left := ""
	if took := time.Since(b.began); done > 0 && done < of && took > 2*time.Second {
		left = ", " + Brief(time.Duration(float64(took)*float64(of-done)/float64(done))) + " left"
	}
	text := fmt.Sprintf("%d of %d: %s%s", done, of, about, left)
	b.s.Printf("\r\x1b[K  %s%s  %s", b.s.Blue(strings.Repeat("█", full)), b.s.Dim(strings.Repeat("·", barCells-full)),
		b.s.Cut(Text(text), b.s.Width-barCells-5))
}

// End removes the line.
func (b *Bar) End() {
	if b.drawn {
		b.s.Printf("\r\x1b[K")
	}
}
