package faults

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// Problem is one mistake in a definition.
type Problem struct {
	Line    int    // 1-based; 0 if unknown
	Field   string // such as do[1].charge.with.endpoint
	Message string
}

func (p Problem) String() string {
	return fmt.Sprintf("line %d: %s", p.Line, strings.TrimPrefix(p.Field+": "+p.Message, ": "))
}

// Problems are all mistakes in a definition, in the order of their lines.
type Problems []Problem

func (ps Problems) Error() string {
	lines := make([]string, len(ps))
	for i, p := range ps {
		lines[i] = p.String()
	}
	return strings.Join(lines, "\n")
}

// Distinct sorts the problems and drops duplicates, which arise because a reusable part is compiled at every reference to it.
func (ps Problems) Distinct() Problems {
	slices.SortFunc(ps, func(a, b Problem) int {
		return cmp.Or(a.Line-b.Line, strings.Compare(a.Field, b.Field), strings.Compare(a.Message, b.Message))
	})
	return slices.Compact(ps)
}

// Hint returns a suffix for an error about an unknown word. It suggests a close match if there is one, and else lists the known words.
func Hint(word string, known []string) string {
	if meant := notation.Nearest(word, slices.Values(known)); meant != "" {
		return fmt.Sprintf("; did you mean %q?", meant)
	}
	if len(known) == 0 {
		return ""
	}
	return "; known are " + Shorten(strings.Join(known, ", "))
}

// MaxProblems is the most problems that are reported for one file.
const MaxProblems = 100
