package notation

import (
	"fmt"
	"regexp"
	"regexp/syntax"
	"strings"
)

// In a workflow's event filter, a string is either a literal or an anchored regular expression, with no syntax to say which.
// "com.example.paid" is a literal, since its only special characters are dots. "a+b" matches both "aab" and itself.

// These limits keep a match, which cannot be interrupted, to some milliseconds.
const (
	maxText  = 1 << 10
	maxSize  = 1 << 10 // in regexp instructions
	maxValue = 2 << 10
)

// Pattern is a compiled pattern. It is safe for concurrent use.
type Pattern struct {
	// Size estimates the cost of matching, in regexp instructions per input byte.
	Size int

	text string
	re   *regexp.Regexp
}

// IsLiteral reports whether a text has no special characters but dots, and so matches only itself.
func IsLiteral(text string) bool { return !strings.ContainsAny(text, `\+*?()|[]{}^$`) }

// CompilePattern compiles text. It returns nil if text matches only itself, with an error explaining why unless IsLiteral(text).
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
	if p.re, err = regexp.Compile("(?:)" + text); err != nil { // a leading ^ would make Go build megabytes of tables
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

// Matches reports whether value equals the pattern's text or fully matches its regexp. The regexp never matches "" or over 2 KiB.
func (p *Pattern) Matches(value string) bool {
	return value == p.text || value != "" && len(value) <= maxValue && len(p.re.FindString(value)) == len(value)
}
