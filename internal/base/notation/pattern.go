package notation

import (
	"fmt"
	"regexp"
	"regexp/syntax"
	"strings"
)

// This file matches the strings in a workflow's event filter. No syntax says whether such a string is a literal or a regexp, so
// it is tried as both: "a+b" matches "a+b" and "aab". If dots are its only special characters, it is only a literal.

// A regexp match cannot be interrupted, so these limits on the pattern and the value keep it to a few milliseconds.
const (
	maxText  = 1 << 10
	maxSize  = 1 << 10 // in regexp instructions
	maxValue = 2 << 10
)

// Pattern is a compiled pattern. It is safe for concurrent use.
type Pattern struct {
	// Size estimates the number of instructions in the compiled regexp. A match may run that many for each byte of input.
	Size int

	text string
	re   *regexp.Regexp
}

// IsLiteral reports whether text is plain text rather than a regular expression. A dot does not count as a special character.
func IsLiteral(text string) bool { return !strings.ContainsAny(text, `\+*?()|[]{}^$`) }

// CompilePattern compiles text as a regular expression. The Pattern is nil for plain text (see IsLiteral), and nil with an error for an
// invalid or oversized expression. In both cases, match the text literally.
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
	// Prepend an empty group. Otherwise package regexp can build megabytes of tables if the pattern starts with ^.
	if p.re, err = regexp.Compile("(?:)" + text); err != nil {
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

// Matches reports whether value equals the pattern's text or fully matches its regexp. The regexp is not tried on a value that is
// empty or longer than 2 KiB.
func (p *Pattern) Matches(value string) bool {
	return value == p.text || value != "" && len(value) <= maxValue && len(p.re.FindString(value)) == len(value)
}
