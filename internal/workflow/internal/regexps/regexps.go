package regexps

import (
	"errors"
	"io"
	"regexp"
	"regexp/syntax"
	"strings"
	"unicode/utf8"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
)

// maxPattern is the maximum number of instructions in a compiled regular expression.
const maxPattern = 100_000

// Pattern holds the estimated cost of a regular expression that is not compiled yet. A short expression can be expensive:
// (?:text){1000} expands to 1,000 copies of text.
type Pattern struct {
	// Runnable is the expression to give to the regexp package. It may have a prefix that saves memory; see Check.
	Runnable string
	// Size is an upper bound on the number of instructions, and groups is the number of capture groups.
	Size, Groups int
	// Memory is the estimated size of the compiled pattern, in bytes.
	Memory int
}

// ParsingCost estimates the cost of parsing a regular expression. Two things cost extra: Unicode classes such as \pL, which
// have hundreds of ranges, and ranges in case-insensitive mode, where the parser looks up every character.
func ParsingCost(text string) meter.Cost {
	const classBytes, rangeSteps = 16 << 10, 50_000
	classes := strings.Count(text, `\p`) + strings.Count(text, `\P`)
	c := meter.Cost{Steps: len(text), Bytes: 256 * len(text)}.Plus(meter.Cost{Steps: 200, Bytes: classBytes}.Times(classes))
	if !ignoresCase.MatchString(text) {
		return c
	}
	c = c.Plus(meter.Cost{Steps: 2000}.Times(classes))
	for rest := text; ; {
		var found bool
		if _, rest, found = strings.Cut(rest, "-"); !found {
			return c
		}
		last, _ := utf8.DecodeRuneInString(rest)
		if strings.HasPrefix(rest, `\x{`) {
			c.Steps += rangeSteps
		} else {
			c.Steps += min(int(last)/2, rangeSteps)
		}
	}
}

var ignoresCase = regexp.MustCompile(`\(\?[msU]*i`)

// Parse parses a regular expression. The caller must count the cost, ParsingCost(text), against its work limit.
func Parse(text string) (*syntax.Regexp, error) {
	parsed, err := syntax.Parse(text, syntax.Perl)
	if wrong := (*syntax.Error)(nil); errors.As(err, &wrong) {
		wrong.Expr = faults.Clip(wrong.Expr)
	}
	return parsed, err
}

// Check validates a regular expression and counts the parsing against l's work limit. flags is a prefix for text, such as (?i).
func Check(l *meter.Loading, flags, text string) (Pattern, error) {
	const tooLarge = "the regular expression is too large: make it shorter, or have it repeat less"
	parsing := ParsingCost(flags + text)
	if parsing.Bytes > meter.MaxProgram {
		return Pattern{}, errors.New(tooLarge)
	}
	l.Spend(meter.Cost{Steps: parsing.Steps})
	parsed, err := Parse(flags + text)
	if err != nil {
		return Pattern{}, err
	}
	size, runes := sizeOfPattern(parsed)
	p := Pattern{Runnable: text, Size: size + 2, Groups: parsed.MaxCap()}
	if p.Size > maxPattern || p.MatchingBytes() > meter.PatternBytes {
		return Pattern{}, errors.New(tooLarge)
	}
	// Go speeds up a pattern that starts with ^ by building a character table per instruction. For ^\pL{1,400}$, those take megabytes. If
	// they would be large, prepend an empty group, which disables the optimization but matches the same text.
	const maxTables = 16 << 10
	tables := 16 * p.Size * runes
	if tables > maxTables {
		p.Runnable, tables = "(?:)"+text, 0
	}
	p.Memory = 1024 + 88*p.Size + 8*runes + tables
	return p, nil
}

// CompileWithin compiles before + text + after. text must be a valid regular expression by itself.
func CompileWithin(before, text, after string) (*regexp.Regexp, error) {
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

// MatchingBytes estimates the memory of one search. Each instruction may hold two copies of all capture positions.
func (p Pattern) MatchingBytes() int { return 32 * p.Size * (1 + p.Groups) }

type Compiled struct {
	*regexp.Regexp
	text string
	size int
}

// Compile compiles a regular expression, and counts the work against l's limits.
func Compile(l *meter.Loading, text string) (*Compiled, error) {
	p, err := Check(l, "", text)
	if err != nil {
		return nil, err
	}
	l.Spend(meter.Cost{Steps: ParsingCost(text).Steps + p.Size, Bytes: p.Memory})
	compiled, err := regexp.Compile(p.Runnable)
	if err != nil {
		return nil, err
	}
	return &Compiled{compiled, text, p.Size}, nil
}

// String returns the regular expression as it was written.
func (p *Compiled) String() string { return p.text }

// Matches reports whether text matches, and counts the work against m's CPU limit. Ignore the result if m has exceeded a limit.
func (p *Compiled) Matches(text string, m *meter.Meter) bool {
	const short = 1 << 16 // a match of up to this much work takes a millisecond at most, so it need not be interruptible
	if work := p.size * len(text); work <= short {
		return m.Spend(1+work/MatchesPerStep, 0) == nil && p.MatchString(text)
	}
	return p.MatchReader(&MeteredText{Rest: text, Size: p.size, Meter: m})
}

// MatchesPerStep converts regexp work to jq steps, the unit of the CPU limit. A search costs (regexp instructions * input bytes) /
// MatchesPerStep. The divisor is large because few of the instructions run for any one byte.
const MatchesPerStep = 64

// MeteredText makes a regexp search interruptible. It is an io.RuneReader that returns EOF early once the meter's limit is exceeded.
type MeteredText struct {
	Rest       string
	Size, Owed int
	Meter      *meter.Meter
}

func (t *MeteredText) ReadRune() (rune, int, error) {
	const batch = 256 * MatchesPerStep
	if t.Owed += t.Size; t.Owed >= batch {
		if t.Meter.Spend(t.Owed/MatchesPerStep, 0) != nil {
			t.Rest = ""
		}
		t.Owed = 0
	}
	if t.Rest == "" {
		return 0, 0, io.EOF
	}
	r, width := utf8.DecodeRuneInString(t.Rest)
	t.Rest = t.Rest[width:]
	return r, width, nil
}
