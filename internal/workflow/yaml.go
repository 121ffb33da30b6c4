package workflow

import (
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// yamlReader turns YAML into JSON data, and notes the line of each field.
type yamlReader struct {
	lines     map[string]int // line of each field; nil if lines are not needed
	remaining int            // bytes that may still be produced; aliases can expand a short text enormously
	problems  Problems
	// anchored caches the data of each YAML anchor (&a), so that its aliases (*a) can reuse it. Leave it nil if you need line numbers,
	// because they are recorded only when an alias is read again in full.
	anchored map[*yaml.Node]any
	memory   int // estimated memory of the resulting data
}

// yamlNodeBytes is the memory of a parsed yaml.Node, including its parent's pointer to it.
const yamlNodeBytes = 192

// yamlNodes returns an upper bound on the YAML nodes in text, so that we can check before parsing. Parsing dense YAML such as [0,0] takes
// a hundred times its length in memory.
func yamlNodes(text []byte) int {
	nodes := 2
	for i, c := range text {
		switch c {
		case ',', ':', '?', '{': // each of these can imply an empty key and an empty value
			nodes += 2
		case '[':
			nodes++
		case '-':
			if i+1 == len(text) || text[i+1] <= ' ' || text[i+1] >= utf8.RuneSelf {
				nodes++
			}
		}
	}
	return nodes
}

// CheckLength rejects a file that is too large to parse. Any definition that fits in MaxDefinition bytes as JSON passes.
func CheckLength(text []byte) error {
	if yamlNodes(text) > MaxDefinition+MaxDefinition/4 {
		return fmt.Errorf("is larger than %d KiB", MaxDefinition>>10)
	}
	return nil
}

// DataOf converts YAML to JSON data in the same way as Parse, and returns each field's line. The error is of type Problems.
func DataOf(document *yaml.Node, maxBytes int) (data any, lines map[string]int, _ error) {
	y := yamlReader{lines: map[string]int{"": document.Line}, remaining: maxBytes}
	if data = y.read(document, "", 0); len(y.problems) > 0 {
		return nil, nil, y.problems
	}
	return data, y.lines, nil
}

func (y *yamlReader) problem(n *yaml.Node, field, format string, args ...any) {
	if len(y.problems) < maxProblems {
		y.problems = append(y.problems, Problem{Line: n.Line, Field: field, Message: fmt.Sprintf(format, args...)})
	}
}

func (y *yamlReader) read(n *yaml.Node, field string, depth int) any {
	if y.anchored == nil || n.Anchor == "" {
		return y.readUncached(n, field, depth)
	}
	data, known := y.anchored[n]
	if !known {
		data = y.readUncached(n, field, depth)
		y.anchored[n] = data
	}
	return data
}

func (y *yamlReader) readUncached(n *yaml.Node, field string, depth int) any {
	if y.lines == nil {
		field = ""
	}
	if y.remaining < 0 {
		return nil
	}
	if y.remaining -= 2 + len(n.Value) + len(field)/16; y.remaining < 0 || depth > maxDepth {
		y.problem(n, "", "is too large, or nested too deeply")
		y.remaining = -1
		return nil
	}
	switch n.Kind {
	case yaml.DocumentNode:
		return y.read(n.Content[0], field, depth)
	case yaml.AliasNode:
		return y.read(n.Alias, field, depth+1)
	case yaml.SequenceNode:
		items := make([]any, len(n.Content))
		y.memory += listBytes(len(items))
		for i, item := range n.Content {
			if y.remaining < 0 {
				break
			}
			items[i] = y.readAt(item, item, itemField(field, i), depth)
		}
		return items
	case yaml.MappingNode:
		return y.mapping(n, field, depth)
	}
	y.memory += textBytes(len(n.Value))
	return y.scalar(n, field)
}

func (y *yamlReader) readAt(at, n *yaml.Node, field string, depth int) any {
	if y.lines != nil {
		y.lines[field] = at.Line
	}
	return y.read(n, field, depth+1)
}

func (y *yamlReader) mapping(n *yaml.Node, field string, depth int) map[string]any {
	members := make(map[string]any, len(n.Content)/2)
	var merged []*yaml.Node
	for i := 0; i < len(n.Content) && y.remaining >= 0; i += 2 {
		key, member := n.Content[i], n.Content[i+1]
		_, twice := members[key.Value]
		y.memory += keyBytes(len(key.Value))
		switch y.remaining -= min(max(y.remaining, 0), len(key.Value)); {
		case key.Kind != yaml.ScalarNode:
			y.problem(key, field, "want a name before the colon; put quotes around a value that begins with a brace")
		case key.ShortTag() == "!!merge" && member.Kind == yaml.SequenceNode:
			merged = append(merged, member.Content...)
		case key.ShortTag() == "!!merge":
			merged = append(merged, member)
		case twice:
			y.problem(key, memberField(field, key.Value), "is given twice")
		default:
			members[key.Value] = y.readAt(key, member, memberField(field, key.Value), depth)
		}
	}
	for _, from := range merged {
		defaults, _ := y.read(from, field, depth+1).(map[string]any)
		for key, member := range defaults {
			if y.anchored != nil { // count merged members against the size limit here, because y.read does not count a cached anchor again
				y.remaining -= nodeSize + len(key)
			}
			if _, given := members[key]; !given {
				members[key] = member
			}
		}
	}
	y.memory += objectBytes(max(len(members), len(n.Content)/2))
	return members
}

func (y *yamlReader) scalar(n *yaml.Node, field string) any {
	switch n.ShortTag() {
	case "!!null":
		return nil
	case "!!str", "!!timestamp":
		return n.Value
	case "!!bool", "!!int", "!!float":
		if data, err := decode([]byte(n.Value)); err == nil {
			return data
		}
		if whole, err := strconv.ParseInt(n.Value, 10, 64); err == nil { // force base 10, because 010 is ten in YAML 1.2, not octal
			return json.Number(strconv.FormatInt(whole, 10))
		}
		var data any
		if n.Decode(&data) == nil {
			if f, is := data.(float64); !is || !math.IsInf(f, 0) && !math.IsNaN(f) {
				data, _ = decode(fmt.Append(nil, data))
				return data
			}
		}
	}
	y.problem(n, field, "%s %.40q has no meaning in JSON; put it in quotes, without a tag", n.ShortTag(), n.Value)
	return nil
}

func itemField(list string, i int) string { return list + "[" + strconv.Itoa(i) + "]" }

func memberField(object, key string) string {
	if object == "" {
		return key
	}
	return object + "." + key
}
