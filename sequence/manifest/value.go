package manifest

import (
	"errors"
	"fmt"
	"iter"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// value is a YAML node with its position. Its methods report problems and continue, so that one pass finds them all.
type value struct {
	doc  *document
	node *yaml.Node // never an alias
	path string
	line int
	// offset converts a node's line to a line of the file. It is needed for YAML inside a string, whose lines start at 1 again.
	offset int
}

// fields maps each key of an object to its decoder. Any other key is a problem.
type fields map[string]func(value)

// ignored is the decoder for fields that are valid on a cluster but have no effect here.
func ignored(value) {}

// problem reports a problem at v.
func (v value) problem(format string, args ...any) {
	v.doc.broken = true
	v.doc.load.add(&Problem{File: v.doc.file, Line: v.line, Field: v.path, Message: fmt.Sprintf(format, args...)})
}

// at returns a value for reporting problems at the named field of v, which need not exist. The result has no node.
func (v value) at(name string) value {
	v.node = nil
	if v.path != "" {
		name = v.path + "." + name
	}
	v.path = name
	return v
}

// of returns a copy of v with its node and line taken from n. If n is an alias, the copy gets the node that the alias refers to.
func (v value) of(n *yaml.Node) value {
	v.node, v.line = n, n.Line+v.offset
	for v.node.Kind == yaml.AliasNode && v.node.Alias != nil {
		v.node = v.node.Alias
	}
	return v
}

// null reports whether v is null or missing, which Kubernetes treats alike.
func (v value) null() bool {
	return v.node == nil || v.node.Kind == 0 || v.node.Kind == yaml.ScalarNode && v.node.ShortTag() == "!!null"
}

// kind describes v's type, for an error message.
func (v value) kind() string {
	switch v.node.Kind {
	case yaml.MappingNode:
		return "an object"
	case yaml.SequenceNode:
		return "a list"
	case yaml.ScalarNode:
	default:
		return "nothing"
	}
	switch v.node.ShortTag() {
	case "!!int", "!!float":
		return "the number " + v.text()
	case "!!bool":
		return "the boolean " + v.text()
	case "!!null":
		return "null"
	}
	if !isString(v.node) {
		return "the boolean " + v.text() // a word such as "yes", which a cluster reads as a boolean
	}
	return "the string " + strconv.Quote(v.text())
}

// text returns the scalar as it was written, truncated for an error message.
func (v value) text() string {
	const maximum = 80
	if s := v.node.Value; len(s) > maximum {
		return strings.ToValidUTF8(s[:maximum], "") + "..."
	}
	return v.node.Value
}

// object calls the decoder for each field of v, in file order, and reports unknown fields.
func (v value) object(known fields) {
	v.eachField(func(key string, field value) {
		set, ok := known[key]
		switch {
		case !ok:
			field.problem("unknown field%s", suggestion(key, known))
		case !field.null():
			set(field)
		}
	})
}

// eachField calls f once for each key of an object, and reports duplicate and non-string keys.
func (v value) eachField(f func(key string, field value)) {
	if v.null() {
		return
	}
	if v.node.Kind != yaml.MappingNode {
		v.problem("want an object, got %s", v.kind())
		return
	}
	pairs := v.pairs(false)
	seen := make(map[string]int, len(pairs)/2)
	for i := 0; i+1 < len(pairs); i += 2 {
		key := v.at("(key)").of(pairs[i])
		if key.node.Kind != yaml.ScalarNode {
			key.problem("want a string as key, got %s", key.kind())
			continue
		}
		name := key.node.Value
		field := v.at(name)
		field.line = key.line
		switch first, twice := seen[name]; {
		case !isString(key.node):
			field.problem("want a string as key, got %s; quote it", key.kind())
		case twice:
			field.problem("is there twice; first on line %d", first)
		default:
			seen[name] = key.line
			f(name, field.of(pairs[i+1]))
		}
	}
}

// eachFieldQuietly is like eachField, but reports no problems. It is for an extra pass over an object that eachField checks.
func (v value) eachFieldQuietly(f func(key string, field value)) {
	if v.null() || v.node.Kind != yaml.MappingNode {
		return
	}
	seen := make(map[string]bool)
	pairs := v.pairs(true)
	for i := 0; i+1 < len(pairs); i += 2 {
		key := v.of(pairs[i])
		name := key.node.Value
		if seen[name] || !isString(key.node) {
			continue
		}
		seen[name] = true
		field := v.at(name)
		field.line = key.line
		f(name, field.of(pairs[i+1]))
	}
}

// within calls f with the named field, unless that is missing or null. It reports no problems.
func (v value) within(name string, f func(field value)) {
	v.eachFieldQuietly(func(key string, field value) {
		if key == name && !field.null() {
			f(field)
		}
	})
}

// has reports whether v has the named field with a non-null value. It also returns true if v is not an object, so that callers do
// not report a missing field on top of the wrong type.
func (v value) has(name string) bool {
	if v.null() || v.node.Kind != yaml.MappingNode {
		return !v.null()
	}
	found := false
	v.within(name, func(value) { found = true })
	return found
}

// require reports the fields that an object lacks.
func (v value) require(names ...string) {
	for _, name := range names {
		if !v.has(name) {
			v.at(name).problem("is required")
		}
	}
}

// list calls f for each item of a list.
func (v value) list(f func(item value)) {
	if v.null() {
		return
	}
	if v.node.Kind != yaml.SequenceNode {
		v.problem("want a list, got %s", v.kind())
		return
	}
	for i, n := range v.node.Content {
		item := v
		item.path = v.path + "[" + strconv.Itoa(i) + "]"
		item = item.of(n)
		if item.null() {
			item.problem("is empty")
			continue
		}
		f(item)
	}
}

// nonEmptyList is like list, but reports an empty list as a problem.
func (v value) nonEmptyList(f func(item value)) {
	if v.node.Kind == yaml.SequenceNode && len(v.node.Content) == 0 {
		v.problem("is empty: want at least one")
	}
	v.list(f)
}

// str returns v as a string. If v is not a string, str returns "" and reports a problem that suggests quoting the value. Use it
// for fields that accept any text.
func (v value) str() string {
	if v.node.Kind == yaml.ScalarNode && !isString(v.node) {
		v.problem("want a string, got %s; quote it", v.kind())
		return ""
	}
	return v.word("a string")
}

// word returns v as a string. If v is not a string, it returns "" and reports a problem that names the expected value, want.
// Unlike str, it does not suggest quoting the value.
func (v value) word(want string) string {
	if !isString(v.node) {
		v.problem("want %s, got %s", want, v.kind())
		return ""
	}
	return v.node.Value
}

// boolean returns v as a bool. If v is not one, it reports a problem and returns false. Like a cluster, it accepts YAML 1.1 words
// such as "yes".
func (v value) boolean() (b bool) {
	if isString(v.node) || v.node.Decode(&b) != nil {
		v.problem("want true or false, got %s", v.kind())
	}
	return b
}

// integer returns v as an integer within the given bounds. If v is invalid, it reports a problem and returns the lower bound.
func (v value) integer(minimum, maximum int64) int64 {
	n, ok := parseInteger(v.node)
	switch {
	case !ok:
		v.problem("want a whole number, got %s%s", v.kind(), numberHint(v.node))
		return minimum
	case n < minimum || n > maximum:
		v.problem("want a whole number from %d to %d, got %s", minimum, maximum, v.text())
		return minimum
	}
	return n
}

// parseInteger parses a node as an integer, as a cluster would. Generated files may write 3 as 3.0, and a million as 1e+06.
func parseInteger(n *yaml.Node) (int64, bool) {
	if n.Kind != yaml.ScalarNode || octal(strings.TrimLeft(n.Value, "+-")) {
		return 0, false
	}
	switch n.ShortTag() {
	case "!!int":
		i, err := strconv.ParseInt(n.Value, 0, 64)
		return i, err == nil || errors.Is(err, strconv.ErrRange) // on overflow, i is clamped and left to the caller's range check
	case "!!float":
		f, err := strconv.ParseFloat(n.Value, 64)
		return int64(f), err == nil && f == math.Trunc(f) && math.Abs(f) < 1<<53
	}
	return 0, false
}

// numberHint says how to correct a node that only looks like a whole number.
func numberHint(n *yaml.Node) string {
	if n.Kind != yaml.ScalarNode || n.Value == "" || strings.Trim(n.Value, "0123456789") != "" {
		return ""
	}
	if octal(n.Value) {
		return ": " + errOctal.Error()
	}
	return "; leave the quotes out"
}

// oneOf returns v as a string if it is one of the allowed values. Otherwise it reports a problem and returns "".
func (v value) oneOf(allowed ...string) string {
	if isString(v.node) && slices.Contains(allowed, v.node.Value) {
		return v.node.Value
	}
	if v.node.Kind != yaml.ScalarNode {
		v.problem("want %s, got %s", orList(allowed), v.kind())
		return ""
	}
	v.problem("want %s, got %q", orList(allowed), v.text())
	return ""
}

// stringMap reads a map of strings, such as labels and annotations.
func (v value) stringMap() map[string]string {
	m := make(map[string]string)
	v.eachField(func(key string, field value) {
		if field.null() {
			m[key] = ""
			return
		}
		m[key] = field.str()
	})
	return m
}

// isString reports whether n is a string. Unquoted words such as yes and off are not, because Kubernetes reads them as booleans.
func isString(n *yaml.Node) bool {
	if n.Kind != yaml.ScalarNode || n.ShortTag() != "!!str" {
		return false
	}
	if n.Style&(yaml.DoubleQuotedStyle|yaml.SingleQuotedStyle|yaml.LiteralStyle|yaml.FoldedStyle|yaml.TaggedStyle) != 0 {
		return true
	}
	switch n.Value {
	case "y", "Y", "yes", "Yes", "YES", "on", "On", "ON", "n", "N", "no", "No", "NO", "off", "Off", "OFF":
		return false
	}
	return true
}

// orList joins words for a reader: a, b or c.
func orList(words []string) string { return wordList(words, "or") }

func wordList(words []string, conjunction string) string {
	if len(words) < 2 {
		return strings.Join(words, "")
	}
	last := len(words) - 1
	return strings.Join(words[:last], ", ") + " " + conjunction + " " + words[last]
}

// suggestion names the known field that key most likely stands for.
func suggestion(key string, known fields) string {
	return didYouMean(strings.TrimSpace(key), maps.Keys(known)) // TrimSpace also removes invisible no-break spaces
}

// didYouMean suggests the nearest known word, ignoring case.
func didYouMean(word string, known iter.Seq[string]) string {
	best := notation.Nearest(word, known)
	for k := range known {
		if strings.EqualFold(k, word) {
			best = k
		}
	}
	if best == "" {
		return ""
	}
	return "; did you mean " + best + "?"
}

// oneEdit reports whether a and b are one typo apart (edit distance 1). Words of one or two letters never match.
func oneEdit(a, b string) bool { return min(len(a), len(b)) > 2 && notation.EditDistance(a, b) == 1 }
