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

// value is a YAML node with its position. Its methods report problems and go on, so that one run
// finds them all.
type value struct {
	doc  *document
	node *yaml.Node // never an alias
	path string
	line int
	// offset is added to the lines of nodes: YAML within a string counts its lines from 1 again.
	offset int
}

// fields maps each key of an object to its decoder. Any other key is a problem.
type fields map[string]func(value)

// ignored is for fields that mean nothing here, but that a cluster knows.
func ignored(value) {}

// problem reports a problem at v.
func (v value) problem(format string, args ...any) {
	v.doc.broken = true
	v.doc.load.add(&Problem{File: v.doc.file, Line: v.line, Field: v.path, Message: fmt.Sprintf(format, args...)})
}

// at returns the field of that name, whether it is there or not; without a node it serves only to report.
func (v value) at(name string) value {
	v.node = nil
	if v.path != "" {
		name = v.path + "." + name
	}
	v.path = name
	return v
}

// of gives v another node and its line. An alias is resolved; the nodes within its target keep
// their own lines.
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
		return "the boolean " + v.text() // to a cluster
	}
	return "the string " + strconv.Quote(v.text())
}

// text returns the scalar as it was written, shortened for a reader.
func (v value) text() string {
	const most = 80
	if s := v.node.Value; len(s) > most {
		return strings.ToValidUTF8(s[:most], "") + "..."
	}
	return v.node.Value
}

// object hands each field of v to its function, in the order of the file.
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

// eachField calls f for each key of an object once, and reports keys that are
// there twice or are no strings.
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

// eachFieldQuietly is eachField without reports. It is for an extra pass over an object whose keys
// eachField checks.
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

// within calls f for a field that is there, quietly.
func (v value) within(name string, f func(field value)) {
	v.eachFieldQuietly(func(key string, field value) {
		if key == name && !field.null() {
			f(field)
		}
	})
}

// has reports whether an object has a field that is not null. It is true for a value that is no
// object, as that problem was reported already.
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

// nonEmptyList is list, and reports an empty list.
func (v value) nonEmptyList(f func(item value)) {
	if v.node.Kind == yaml.SequenceNode && len(v.node.Content) == 0 {
		v.problem("is empty: want at least one")
	}
	v.list(f)
}

// str returns the string v, or "" after reporting that it is no string. It is for fields that take
// any text, so the report advises quotes.
func (v value) str() string {
	if v.node.Kind == yaml.ScalarNode && !isString(v.node) {
		v.problem("want a string, got %s; quote it", v.kind())
		return ""
	}
	return v.word("a string")
}

// word returns the string v, or "" after reporting that it is no string. want describes the
// expected value, for fields where quotes alone would not help.
func (v value) word(want string) string {
	if !isString(v.node) {
		v.problem("want %s, got %s", want, v.kind())
		return ""
	}
	return v.node.Value
}

// boolean returns the boolean v, or false after a report. Like a cluster, it takes the words of YAML 1.1, such as yes.
func (v value) boolean() (b bool) {
	if isString(v.node) || v.node.Decode(&b) != nil {
		v.problem("want true or false, got %s", v.kind())
	}
	return b
}

// integer returns the whole number v within bounds, or least after a report.
func (v value) integer(least, most int64) int64 {
	n, ok := whole(v.node)
	switch {
	case !ok:
		v.problem("want a whole number, got %s%s", v.kind(), numberHint(v.node))
		return least
	case n < least || n > most:
		v.problem("want a whole number from %d to %d, got %s", least, most, v.text())
		return least
	}
	return n
}

// whole returns a node's whole number, as a cluster would read it. A program that made the file may
// have written 3 as 3.0, and a million as 1e+06.
func whole(n *yaml.Node) (int64, bool) {
	if n.Kind != yaml.ScalarNode || octal(strings.TrimLeft(n.Value, "+-")) {
		return 0, false
	}
	switch n.ShortTag() {
	case "!!int":
		i, err := strconv.ParseInt(n.Value, 0, 64)
		return i, err == nil || errors.Is(err, strconv.ErrRange) // then i is beyond all bounds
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

// oneOf returns the string v if it is allowed, or "" after reporting a problem.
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

// isString reports whether a scalar is a string both here and on a cluster,
// whose YAML 1.1 takes some plain words for booleans.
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
	return didYouMean(strings.TrimSpace(key), maps.Keys(known)) // of no-break spaces, which nobody sees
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

// oneEdit reports whether one letter added, left out or exchanged makes a of b. Words of one or two letters
// are too short to tell.
func oneEdit(a, b string) bool { return min(len(a), len(b)) > 2 && notation.EditDistance(a, b) == 1 }
