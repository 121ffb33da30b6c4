package workflow

import (
	"errors"
	"io"
	"regexp"
	"regexp/syntax"
	"strings"
	"unicode/utf8"
)

// maxPattern is the maximum number of instructions in a compiled regular expression.
const maxPattern = 100_000

// pattern holds the estimated cost of a regular expression that is not compiled yet. A short expression can be expensive:
// (?:text){1000} expands to 1,000 copies of text.
type pattern struct {
	// runnable is the expression to give to the regexp package. It may have a prefix that saves memory; see loading.pattern.
	runnable string
	// size is an upper bound on the number of instructions, and groups is the number of capture groups.
	size, groups int
	// memory is the estimated size of the compiled pattern, in bytes.
	memory int
}

// parsingPattern estimates the cost of parsing a regular expression. Two things cost extra: Unicode classes such as \pL, which
// have hundreds of ranges, and ranges in case-insensitive mode, where the parser looks up every character.
func parsingPattern(text string) cost {
	const classBytes, rangeSteps = 16 << 10, 50_000
	classes := strings.Count(text, `\p`) + strings.Count(text, `\P`)
	c := cost{steps: len(text), bytes: 256 * len(text)}.plus(cost{steps: 200, bytes: classBytes}.times(classes))
	if !ignoresCase.MatchString(text) {
		return c
	}
	c = c.plus(cost{steps: 2000}.times(classes))
	for rest := text; ; {
		var found bool
		if _, rest, found = strings.Cut(rest, "-"); !found {
			return c
		}
		last, _ := utf8.DecodeRuneInString(rest)
		if strings.HasPrefix(rest, `\x{`) {
			c.steps += rangeSteps
		} else {
			c.steps += min(int(last)/2, rangeSteps)
		}
	}
}

var ignoresCase = regexp.MustCompile(`\(\?[msU]*i`)

// parsePattern parses a regular expression. The caller must count the cost, parsingPattern(text), against its work limit.
func parsePattern(text string) (*syntax.Regexp, error) {
	parsed, err := syntax.Parse(text, syntax.Perl)
	if wrong := (*syntax.Error)(nil); errors.As(err, &wrong) {
		wrong.Expr = clip(wrong.Expr)
	}
	return parsed, err
}

// pattern validates a regular expression and counts the parsing against l's work limit. flags is a prefix for text, such as (?i).
func (l *loading) pattern(flags, text string) (pattern, error) {
	const tooLarge = "the regular expression is too large: make it shorter, or have it repeat less"
	parsing := parsingPattern(flags + text)
	if parsing.bytes > maxProgram {
		return pattern{}, errors.New(tooLarge)
	}
	l.spend(cost{steps: parsing.steps})
	parsed, err := parsePattern(flags + text)
	if err != nil {
		return pattern{}, err
	}
	size, runes := sizeOfPattern(parsed)
	p := pattern{runnable: text, size: size + 2, groups: parsed.MaxCap()}
	if p.size > maxPattern || p.matchingBytes() > patternBytes {
		return pattern{}, errors.New(tooLarge)
	}
	// Go speeds up a pattern that starts with ^ by building a character table per instruction. For ^\pL{1,400}$, those take megabytes. If
	// they would be large, prepend an empty group, which disables the optimization but matches the same text.
	const maxTables = 16 << 10
	tables := 16 * p.size * runes
	if tables > maxTables {
		p.runnable, tables = "(?:)"+text, 0
	}
	p.memory = 1024 + 88*p.size + 8*runes + tables
	return p, nil
}

// compileWithin compiles before + text + after. text must be a valid regular expression by itself.
func compileWithin(before, text, after string) (*regexp.Regexp, error) {
	if re, err := regexp.Compile(before + text + after); err == nil {
		return re, nil
	}
	return regexp.Compile(before + text + `\E` + after) // text must have left a \Q quote open, so close it with \E
}

// sizeOfPattern estimates how large the regexp r is once compiled. It returns an upper bound on the instructions, and the number of runes
// in its literals and character classes.
func sizeOfPattern(r *syntax.Regexp) (size, runes int) {
	runes = len(r.Rune)
	for _, part := range r.Sub {
		s, n := sizeOfPattern(part)
		size, runes = size+s, runes+n
	}
	switch r.Op {
	case syntax.OpLiteral:
		size = len(r.Rune)
	case syntax.OpConcat:
	case syntax.OpAlternate:
		size += len(r.Sub) - 1
	case syntax.OpCapture:
		size += 2
	case syntax.OpRepeat:
		size = size*max(r.Min, r.Max, 1) + max(r.Max-r.Min, 0)
		if r.Max < 0 {
			size++
		}
	default:
		size++
	}
	return max(size, 1), runes
}

// matchingBytes estimates the memory of one search. Each instruction may hold two copies of all capture positions.
func (p pattern) matchingBytes() int { return 32 * p.size * (1 + p.groups) }

type compiledPattern struct {
	*regexp.Regexp
	text string
	size int
}

// String returns the regular expression as it was written.
func (p *compiledPattern) String() string { return p.text }

// matches reports whether text matches, and counts the work against m's CPU limit. Ignore the result if m has exceeded a limit.
func (p *compiledPattern) matches(text string, m *meter) bool {
	const short = 1 << 16 // a match of up to this much work takes a millisecond at most, so it need not be interruptible
	if work := p.size * len(text); work <= short {
		return m.spend(1+work/matchesPerStep, 0) == nil && p.MatchString(text)
	}
	return p.MatchReader(&meteredText{rest: text, size: p.size, meter: m})
}

// matchesPerStep converts regexp work to jq steps, the unit of the CPU limit. A search costs (regexp instructions * input bytes) /
// matchesPerStep. The divisor is large because few of the instructions run for any one byte.
const matchesPerStep = 64

// meteredText makes a regexp search interruptible. It is an io.RuneReader that returns EOF early once the meter's limit is exceeded.
type meteredText struct {
	rest       string
	size, owed int
	meter      *meter
}

func (t *meteredText) ReadRune() (rune, int, error) {
	const batch = 256 * matchesPerStep
	if t.owed += t.size; t.owed >= batch {
		if t.meter.spend(t.owed/matchesPerStep, 0) != nil {
			t.rest = ""
		}
		t.owed = 0
	}
	if t.rest == "" {
		return 0, 0, io.EOF
	}
	r, width := utf8.DecodeRuneInString(t.rest)
	t.rest = t.rest[width:]
	return r, width, nil
}
