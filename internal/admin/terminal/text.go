package terminal

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/width"
)

// Text escapes the control and invisible characters in s. For example, ESC becomes "\x1b" and a right-to-left override "\u202e".
func Text(s string) string {
	if plain(s) {
		return s
	}
	var b strings.Builder
	for len(s) > 0 {
		r, n := utf8.DecodeRuneInString(s)
		switch {
		case r == utf8.RuneError && n == 1:
			fmt.Fprintf(&b, `\x%02x`, s[0])
		case r == '\n':
			b.WriteString(`\n`)
		case r == '\t':
			b.WriteString(`\t`)
		case unicode.IsGraphic(r):
			b.WriteRune(r)
		case r < 0x100:
			fmt.Fprintf(&b, `\x%02x`, r)
		case r < 0x10000:
			fmt.Fprintf(&b, `\u%04x`, r)
		default:
			fmt.Fprintf(&b, `\U%08x`, r)
		}
		s = s[n:]
	}
	return b.String()
}

// Lines is like Text, but keeps line breaks.
func Lines(s string) string {
	lines := strings.Split(s, "\n")
	for i := range lines {
		lines[i] = Text(lines[i])
	}
	return strings.Join(lines, "\n")
}

func plain(s string) bool {
	for i := range len(s) {
		if s[i] < ' ' || s[i] > '~' {
			return false
		}
	}
	return true
}

// Columns returns the display width of s, which must already be escaped by Text and contain no colour codes.
func Columns(s string) (n int) {
	if plain(s) {
		return len(s)
	}
	for _, r := range s {
		n += columns(r)
	}
	return n
}

func columns(r rune) int {
	if unicode.In(r, unicode.Mn, unicode.Me) {
		return 0 // combining marks have no width
	}
	switch width.LookupRune(r).Kind() {
	case width.EastAsianWide, width.EastAsianFullwidth:
		return 2
	case width.Neutral, width.EastAsianAmbiguous, width.EastAsianNarrow, width.EastAsianHalfwidth:
	}
	return 1
}

// Cut truncates text to at most n columns. Truncated text ends with an ellipsis.
func (s Style) Cut(text string, n int) string {
	if Columns(text) <= n {
		return text
	}
	end := s.Sign("…", "~")
	used := 1
	for i, r := range text {
		if used += columns(r); used > n {
			return text[:i] + end
		}
	}
	return text
}

// Pad truncates or right-pads text to exactly n columns.
func (s Style) Pad(text string, n int) string {
	text = s.Cut(text, n)
	return text + strings.Repeat(" ", max(0, n-Columns(text)))
}
