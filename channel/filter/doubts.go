package filter

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/antlr/antlr4/runtime/Go/antlr"
	"github.com/cloudevents/sdk-go/sql/v2/gen"
	"github.com/cloudevents/sdk-go/sql/v2/runtime"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// Doubts returns warnings about parts of a Spec that compile but can never match, because they use an invalid attribute name or
// call an unknown function.
func (s *Spec) Doubts() []string { return s.doubts(s.ReplyKeys) }

func (s *Spec) doubts(keys *ReplyKeys) (doubts []string) {
	for _, m := range [...]struct {
		dialect string
		values  map[string]string
	}{{"attributes", s.Attributes}, {"exact", s.Exact}, {"prefix", s.Prefix}, {"suffix", s.Suffix}} {
		for _, name := range slices.Sorted(maps.Keys(m.values)) {
			if event.ValidName(name) != nil {
				doubts = append(doubts, m.dialect+": "+noAttribute(name))
			}
		}
	}
	for _, l := range [...]struct {
		dialect string
		specs   []Spec
	}{{"all", s.All}, {"any", s.Any}} {
		for i := range l.specs {
			for _, d := range l.specs[i].doubts(keys) {
				doubts = append(doubts, fmt.Sprintf("%s[%d]: %s", l.dialect, i, d))
			}
		}
	}
	if s.Not != nil {
		for _, d := range s.Not.doubts(keys) {
			doubts = append(doubts, "not: "+d)
		}
	}
	if s.CESQL != "" {
		for _, d := range doubtsOfSQL(s.CESQL, keys) {
			doubts = append(doubts, "cesql: "+d)
		}
	}
	return doubts
}

func noAttribute(name string) string {
	if name == "data" {
		return "data is no attribute: a filter sees an event's attributes alone"
	}
	return fmt.Sprintf("no event has an attribute %q: their names consist of lower-case letters a-z and digits", name)
}

// doubtsOfSQL reports the unknown functions and impossible attribute names in an expression.
// Compiling does not find them: functions are looked up only on evaluation.
func doubtsOfSQL(text string, keys *ReplyKeys) (doubts []string) {
	tree, err := syntaxTree(text)
	if err != nil {
		return nil // New reports syntax errors
	}
	var walk func(antlr.Tree)
	walk = func(t antlr.Tree) {
		switch t := t.(type) {
		case *gen.FunctionInvocationExpressionContext:
			name, n := t.FunctionIdentifier().GetText(), len(t.FunctionParameterList().(*gen.FunctionParameterListContext).AllExpression())
			if runtime.ResolveFunction(name, n) == nil {
				doubts = append(doubts, fmt.Sprintf("there is no function %s that takes %d arguments", name, n))
			} else if keys == nil && strings.EqualFold(name, verifyFunction) {
				doubts = append(doubts, "there is no function "+verifyFunction+" outside a cluster; to get an answer, send Prefer: wait to a Sequence")
			}
		case *gen.IdentifierContext:
			if name := strings.ToLower(t.GetText()); event.ValidName(name) != nil {
				doubts = append(doubts, noAttribute(name))
			}
		}
		for _, child := range t.GetChildren() {
			walk(child)
		}
	}
	walk(tree)
	return doubts
}
