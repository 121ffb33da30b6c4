package jq

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/itchyny/gojq"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/regexps"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// gojq finds all matches in one call, which may scan the rest of the text once per match. That worst case cannot be predicted, so
// this file reimplements jq's regular expression functions and charges them for the text that they actually read.

// patternFlags lists the regular expression flags that gojq supports.
const patternFlags = "gim"

// patterns holds the regular expressions of one jq expression, keyed by source and flags.
type patterns map[[2]any]*jqPattern

// jqPattern is a regular expression that is compiled on first use.
type jqPattern struct {
	regexps.Pattern
	// first returns the regexp for the first match, and next the regexp for later matches. A later search starts one byte early, because ^
	// and \b depend on the previous byte. Its regexp skips that byte and captures the real match as group 1.
	first, next func() (*regexp.Regexp, error)
}

// checkPattern requires f's regular expression and flags to be literals, so that their cost is known at load time.
func (g *guard) checkPattern(f *gojq.Func) {
	constants := f.Args
	if strings.HasSuffix(f.Name, "sub") {
		constants = slices.Delete(slices.Clone(f.Args), 1, 2)
	}
	var written [2]any
	for i, arg := range constants {
		switch t := arg.Term; {
		case t == nil || t.SuffixList != nil || t.Type != gojq.TermTypeNull && (t.Str == nil || t.Str.Queries != nil):
			g.err = fmt.Errorf("%s: want a regular expression and flags that are written out, not computed", f.Name)
			return
		case t.Str != nil:
			written[i] = t.Str.Str
		}
	}
	text, isText := written[0].(string)
	flags, _ := written[1].(string)
	if err := checkFlags(flags); err != nil && !g.stored {
		g.err = fmt.Errorf("%s: %w", f.Name, err)
		return
	}
	if !isText || g.patterns[written] != nil {
		return
	}
	modes := ""
	if strings.Contains(flags, "i") {
		modes += "(?i)"
	}
	if strings.Contains(flags, "m") {
		modes += "(?s)"
	}
	p, err := regexps.Check(g.loading, modes, text)
	if err != nil {
		g.err = fmt.Errorf("%s: %w", f.Name, err)
		return
	}
	g.loading.Spend(meter.Cost{Steps: regexps.ParsingCost(modes+text).Steps + p.Size, Bytes: p.Memory}.Times(2))
	g.patterns[written] = &jqPattern{
		Pattern: p,
		first:   sync.OnceValues(func() (*regexp.Regexp, error) { return regexp.Compile(modes + p.Runnable) }),
		next:    sync.OnceValues(func() (*regexp.Regexp, error) { return regexps.CompileWithin(`(?s:.)(`, modes+text, `)`) }),
	}
}

func checkFlags(flags string) error {
	for _, flag := range flags {
		if !strings.ContainsRune(patternFlags, flag) {
			return fmt.Errorf("the flag %q is not supported: there are g (all matches), i (ignore case) and m (a dot matches line breaks)", flag)
		}
	}
	return nil
}

// search iterates over the matches of a pattern in a string.
type search struct {
	*jqPattern
	meter *Meter
	text  string
	all   bool
	names []string // names of the capture groups

	from  int   // where the next match may begin
	found []int // offsets of the current match and its groups
	after int   // end of the previous match

	results  []*strings.Builder // outputs of sub, one per value that the replacement yields
	replaced int                // number of replacement values seen for the current match
}

// search implements the jq function _search(meter; function; pattern; flags). It returns a *search or an error.
func (ps patterns) search(input any, args []any) any {
	function, p := args[1].(string), ps[[2]any{args[2], args[3]}]
	text, isText := input.(string)
	flags, _ := args[3].(string)
	if !isText || p == nil {
		return fmt.Errorf("%s(%s; %s) cannot be applied to: %s", function, gojq.Preview(args[2]), gojq.Preview(args[3]), preview(input))
	}
	if err := checkFlags(flags); err != nil {
		return err
	}
	re, err := p.first()
	if err != nil {
		return err
	}
	all := strings.Contains(flags, "g") || slices.Contains([]string{"gsub", "scan", "splits"}, function)
	return &search{jqPattern: p, meter: args[0].(*Meter), text: text, all: all, names: re.SubexpNames()}
}

// preview formats data the way gojq's error messages do.
func preview(data any) string {
	if data == nil {
		return "null"
	}
	return gojq.TypeOf(data) + " (" + gojq.Preview(data) + ")"
}

// advance finds the next match.
func (s *search) advance() (found bool) {
	if s.found != nil {
		s.after, s.found, s.replaced = s.found[1], nil, 0
	}
	if s.from > len(s.text) {
		return false
	}
	if s.found = s.find(); s.found == nil || !s.all {
		s.from = len(s.text) + 1
	} else if s.from = s.found[1]; s.from == s.found[0] {
		_, width := utf8.DecodeRuneInString(s.text[s.from:])
		s.from += max(width, 1)
	}
	return s.found != nil && s.meter.Exceeded == nil
}

func (s *search) find() []int {
	compile, begin := s.first, 0
	if s.from > 0 {
		compile, begin = s.next, s.from-1
	}
	re, err := compile()
	if err != nil { // s.next wraps the pattern in a group, which can exceed regexp's nesting limit
		s.meter.Exceeded = faults.LimitError("a regular expression is too large to find all its matches")
	}
	// Estimate the CPU cost in jq steps. Assume the worst case, in which every regexp instruction runs for every character. Eight regexp
	// instructions cost one step, or more if there are many capture groups.
	rate, steps := (8+s.Size*(1+s.Groups/16))*regexps.MatchesPerStep/8, 8
	isShort := s.from == 0 && s.Size*len(s.text) <= 1<<14 // search short text as a string, which is much faster than a metered reader
	if isShort {
		steps += rate * len(s.text) / regexps.MatchesPerStep
	}
	if s.meter.Charge(meter.Cost{Steps: steps, Scratch: s.MatchingBytes()}) != nil {
		return nil
	}
	if isShort {
		return re.FindStringSubmatchIndex(s.text)
	}
	text := regexps.MeteredText{Rest: s.text[begin:], Size: rate, Meter: &s.meter.Meter}
	s.meter.Bytes += s.MatchingBytes() // count the search's memory while it runs, because it may pause midway
	found := re.FindReaderSubmatchIndex(&text)
	if s.meter.Spend(text.Owed/regexps.MatchesPerStep, -s.MatchingBytes()) != nil || found == nil || s.from == 0 {
		return found
	}
	for i := range found {
		if found[i] >= 0 {
			found[i] += begin
		}
	}
	return found[2:]
}

// group returns the text of group i in the current match, or nil if the group did not match.
func (s *search) group(i int) any {
	if s.found[2*i] < 0 {
		return nil
	}
	return s.text[s.found[2*i]:s.found[2*i+1]]
}

// results adapts a function to gojq.Iter.
type results func() (any, bool)

func (r results) Next() (any, bool) { return r() }

// each returns an iterator that yields result() for each match. Each result counts as the given number of bytes against the memory limit.
func (s *search) each(bytes int, result func() any) gojq.Iter {
	return results(func() (any, bool) {
		if !s.advance() || s.meter.Spend(bytes/64, bytes) != nil {
			return nil, false
		}
		return result(), true
	})
}

// matches implements jq's match. Offsets count characters, not bytes.
func (s *search) matches() gojq.Iter {
	counted, offset := 0, 0
	describe := func(i int) map[string]any {
		text, matched := s.group(i).(string)
		if !matched {
			return map[string]any{"offset": -1, "length": 0, "string": nil}
		}
		return map[string]any{"offset": offset + utf8.RuneCountInString(s.text[counted:s.found[2*i]]), "length": utf8.RuneCountInString(text), "string": text}
	}
	return s.each((values.ObjectBytes(4)+64)*len(s.names), func() any {
		offset, counted = offset+utf8.RuneCountInString(s.text[counted:s.found[0]]), s.found[0]
		match, captures := describe(0), make([]any, s.Groups)
		for i, name := range s.names[1:] {
			capture := describe(i + 1)
			if capture["name"], captures[i] = nil, capture; name != "" {
				capture["name"] = name
			}
		}
		match["captures"] = captures
		return match
	})
}

// captures implements jq's capture.
func (s *search) captures() gojq.Iter {
	bytes := values.ObjectBytes(0)
	if slices.Max(s.names) != "" {
		bytes = values.ObjectBytes(s.Groups) + values.ItemBytes*s.Groups
	}
	return s.each(bytes, func() any {
		named := map[string]any{}
		for i, name := range s.names {
			if name != "" && (s.found[2*i] >= 0 || named[name] == nil) {
				named[name] = s.group(i)
			}
		}
		return named
	})
}

// scanned implements jq's scan.
func (s *search) scanned() gojq.Iter {
	return s.each(values.ListBytes(2*s.Groups), func() any {
		if s.Groups == 0 {
			return s.group(0)
		}
		groups := make([]any, s.Groups)
		for i := range groups {
			groups[i] = s.group(i + 1)
		}
		return groups
	})
}

// pieces implements jq's splits.
func (s *search) pieces() gojq.Iter {
	ended := false
	return results(func() (any, bool) {
		if ended {
			return nil, false
		}
		if ended = !s.advance(); ended {
			return s.text[s.after:], true
		}
		return s.text[s.after:s.found[0]], true
	})
}

// replace handles one match for jq's sub. It appends the unmatched text before the match to the output, and then the replacement.
func (s *search) replace(by any) error {
	before := s.text[s.after:s.found[0]]
	text, isText := by.(string)
	if !isText && by != nil {
		return fmt.Errorf("cannot add: %s and %s", preview(before), preview(by))
	}
	c := copying(2 * (len(before) + len(text)))
	if s.replaced++; s.replaced > len(s.results) {
		s.results, c.Bytes = append(s.results, new(strings.Builder)), c.Bytes+64
	}
	if err := s.meter.Charge(c); err != nil {
		return err
	}
	s.results[s.replaced-1].WriteString(before)
	s.results[s.replaced-1].WriteString(text)
	return nil
}

// substituted finishes jq's sub: it appends the text after the last match to each output, and yields the outputs.
func (s *search) substituted() gojq.Iter {
	if len(s.results) == 0 || s.meter.Charge(copying(len(s.text)-s.after).Times(len(s.results))) != nil {
		return gojq.NewIter(s.text)
	}
	texts := make([]string, len(s.results))
	for i, result := range s.results {
		result.WriteString(s.text[s.after:])
		texts[i] = result.String()
	}
	return gojq.NewIter(texts...)
}
