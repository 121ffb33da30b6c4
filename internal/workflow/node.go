package workflow

import (
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// node is a location in a definition. On invalid data its methods record a problem and return zero values, so that one pass finds
// all mistakes. They record nothing for an absent field.
type node struct {
	c       *compiler
	data    any
	given   bool
	field   string
	pointer string // JSON pointer (RFC 6901)
	line    int
}

func (n node) problem(format string, args ...any) {
	n.c.problems = append(n.c.problems, Problem{Line: n.line, Field: n.field, Message: fmt.Sprintf(format, args...)})
	if len(n.c.problems) < faults.MaxProblems {
		return
	}
	if n.c.problems = n.c.problems.Distinct(); len(n.c.problems) >= faults.MaxProblems {
		n.c.at = n.place("")
		panic(meter.Abandoned{Why: "there are too many mistakes; the rest was not checked"})
	}
	n.c.Spend(meter.Cost{Steps: 100 * faults.MaxProblems})
}

// refuse records a problem if n is present. It is for fields that the language allows but Sidestep does not support.
func (n node) refuse(instead string) {
	if n.given {
		n.problem("is not supported: %s", instead)
	}
}

func (n node) child(data any, given bool, field, segment string) node {
	child := node{c: n.c, data: data, given: given, field: field, pointer: n.pointer + "/" + segment, line: n.line}
	if line, known := n.c.lines[field]; known {
		child.line = line
	}
	if given {
		n.c.at = child.place("")
	}
	n.c.Spend(meter.Cost{Steps: 4 + len(field)/64})
	return child
}

var pointerEscapes = strings.NewReplacer("~", "~0", "/", "~1")

func (n node) get(key string) node {
	members, _ := n.data.(map[string]any)
	data, given := members[key]
	return n.child(data, given, values.MemberField(n.field, key), pointerEscapes.Replace(key))
}

// need is like get, but records a problem if the field is missing.
func (n node) need(key string) node {
	member := n.get(key)
	if n.isObject() && !member.given && !n.c.misspelt[member.field] {
		member.problem("is required")
	}
	return member
}

func (n node) isObject() bool {
	_, is := n.data.(map[string]any)
	return is
}

func (n node) isString() bool {
	_, is := n.data.(string)
	return is
}

// as returns n's data as a T, or records a problem. want describes T in the message.
func as[T any](n node, want string) T {
	data, is := n.data.(T)
	if n.given && !is {
		n.problem("want %s, got %s", want, values.KindOf(n.data))
	}
	return data
}

func (n node) members() iter.Seq2[string, node] {
	return func(yield func(string, node) bool) {
		for _, key := range slices.Sorted(maps.Keys(as[map[string]any](n, "an object"))) {
			if !yield(key, n.get(key)) {
				return
			}
		}
	}
}

// only returns n, after checking that n is an object with no fields other than the known ones.
func (n node) only(known ...string) node {
	for key, member := range n.members() {
		if slices.Contains(known, key) {
			continue
		}
		if meant := notation.Nearest(key, slices.Values(known)); meant != "" {
			n.c.misspelt[values.MemberField(n.field, meant)] = true
		}
		member.problem("unknown field%s", faults.Hint(key, known))
	}
	return n
}

func (n node) items() []node {
	var items []node
	for i, data := range as[[]any](n, "a list") {
		items = append(items, n.child(data, true, values.ItemField(n.field, i), strconv.Itoa(i)))
	}
	return items
}

// namedItems reads a list of single-key objects, in which the key is the item's name.
func (n node) namedItems() (names []string, items []node) {
	all, used := n.items(), map[string]bool{}
	if _, isList := n.data.([]any); isList && len(all) == 0 {
		n.problem("is empty")
	}
	for _, item := range all {
		members, _ := item.data.(map[string]any)
		if len(members) != 1 {
			item.problem("want one name, with its fields indented beneath it")
			continue
		}
		for name, member := range item.members() {
			if used[name] {
				member.problem("the name is used twice in this list")
			}
			used[name] = true
			names, items = append(names, name), append(items, member)
		}
	}
	return names, items
}

func (n node) text() string  { return as[string](n, "a string") }
func (n node) boolean() bool { return as[bool](n, "true or false") }

// integer reads an integer in the given range. It accepts a quoted number too, because metadata values are often quoted.
func (n node) integer(lo, hi int) int {
	text, _ := values.ScalarText(n.data)
	whole, err := json.Number(text).Int64()
	if n.given && (err != nil || whole < int64(lo) || whole > int64(hi)) {
		n.problem("want a whole number from %d to %d", lo, hi)
		return 0
	}
	return int(whole)
}

func (n node) oneOf(allowed ...string) string {
	word := n.text()
	if n.isString() && !slices.Contains(allowed, word) {
		n.problem("unknown value %.40q%s", word, faults.Hint(word, allowed))
	}
	return word
}

// declared returns the entry use.<section>.<name> of the workflow, where name is n's text. It records a problem if there is none.
func (n node) declared(section string) node {
	all := n.c.root.get("use").get(section)
	entry := all.get(n.text())
	if n.isString() && !entry.given {
		names, _ := all.data.(map[string]any)
		n.problem("use.%s has no %.40q%s", section, n.data, faults.Hint(n.text(), slices.Sorted(maps.Keys(names))))
	}
	return entry
}

// inlineOrDeclared returns the entry use.<section>.<name> if n is a name, and otherwise n itself, which is an inline definition.
func (n node) inlineOrDeclared(section string) node {
	if n.isString() {
		return n.declared(section)
	}
	return n
}
