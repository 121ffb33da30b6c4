package notation

import (
	"fmt"
	"regexp"
	"regexp/syntax"
	"strings"
)

// This file reads a text that is either a value or a regular expression for whole values, as in the event filters
// of a workflow. Nothing marks which it is: com.example.paid has only dots and is a value, and a+b matches "aab" and itself.

// These limits keep a match, which cannot be interrupted, to some milliseconds.
const (
	maxText  = 1 << 10
	maxSize  = 1 << 10 // instructions
	maxValue = 2 << 10
)

// Pattern is a compiled text. Any goroutine may use it.
type Pattern struct {
	// Size is about how many instructions may be at work for each byte of a value.
	Size int

	text string
	re   *regexp.Regexp
}

// IsLiteral reports whether a text has no special characters but dots, and so matches only itself.
func IsLiteral(text string) bool { return !strings.ContainsAny(text, `\+*?()|[]{}^$`) }

// CompilePattern returns nil for a text that matches only itself. Unless that text IsPlain, the error says why.
func CompilePattern(text string) (*Pattern, error) {
	if IsLiteral(text) {
		return nil, nil
	}
	if len(text) > maxText {
		return nil, fmt.Errorf("a regular expression has %d bytes at most here", maxText)
	}
	parsed, err := syntax.Parse(text, syntax.Perl)
	if err != nil {
		return nil, err
	}
	p := &Pattern{Size: sizeOf(parsed), text: text}
	if p.Size > maxSize {
		return nil, fmt.Errorf("a regular expression has %d letters at most here, with its repetitions written out", maxSize)
	}
	if p.re, err = regexp.Compile("(?:)" + text); err != nil { // with a ^ in front, Go would make tables of megabytes
		return nil, err
	}
	p.re.Longest()
	return p, nil
}

func sizeOf(r *syntax.Regexp) int {
	if r.Op == syntax.OpLiteral {
		return len(r.Rune)
	}
	size := 0
	for _, part := range r.Sub {
		size += sizeOf(part)
	}
	return 1 + size*max(r.Min, r.Max, 1)
}

// Matches reports whether the pattern is the value, or matches all of it. "" is no value, and neither is one of over 2 KiB.
func (p *Pattern) Matches(value string) bool {
	return value == p.text || value != "" && len(value) <= maxValue && len(p.re.FindString(value)) == len(value)
}
