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
	lines    map[string]int // by field; nil: they are not wanted
	room     int            // bytes that may still come: aliases can make much of a short text
	problems Problems
	// anchored has the data that aliases share. It is nil if each alias is to be read again, for the lines of its fields.
	anchored map[*yaml.Node]any
	memory   int // of the data
}

// yamlNodeBytes is the memory of a parsed node, with its place in the list of its parent.
const yamlNodeBytes = 192

// yamlNodes returns how many nodes the parser can make of a text at most: [0,0] takes a hundred times its length.
func yamlNodes(text []byte) int {
	nodes := 2
	for i, c := range text {
		switch c {
		case ',', ':', '?', '{': // it may stand for a name and its value, both left out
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

// CheckLength refuses the text of a file that is too large to be parsed. Whatever has MaxDefinition bytes as JSON passes.
func CheckLength(text []byte) error {
	if yamlNodes(text) > MaxDefinition+MaxDefinition/4 {
		return fmt.Errorf("is larger than %d KiB", MaxDefinition>>10)
	}
	return nil
}

// DataOf reads any document as that of a definition is read: as JSON data, with the line of each field. The error is of type Problems.
func DataOf(document *yaml.Node, maxBytes int) (data any, lines map[string]int, _ error) {
	y := yamlReader{lines: map[string]int{"": document.Line}, room: maxBytes}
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
		return y.readAnew(n, field, depth)
	}
	data, known := y.anchored[n]
	if !known {
		data = y.readAnew(n, field, depth)
		y.anchored[n] = data
	}
	return data
}

func (y *yamlReader) readAnew(n *yaml.Node, field string, depth int) any {
	if y.lines == nil {
		field = ""
	}
	if y.room < 0 {
		return nil
	}
	if y.room -= 2 + len(n.Value) + len(field)/16; y.room < 0 || depth > maxDepth {
		y.problem(n, "", "is too large, or nested too deeply")
		y.room = -1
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
			if y.room < 0 {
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
	for i := 0; i < len(n.Content) && y.room >= 0; i += 2 {
		key, member := n.Content[i], n.Content[i+1]
		_, twice := members[key.Value]
		y.memory += keyBytes(len(key.Value))
		switch y.room -= min(max(y.room, 0), len(key.Value)); {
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
			if y.anchored != nil { // else it has been charged for being read again
				y.room -= nodeSize + len(key)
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
		if whole, err := strconv.ParseInt(n.Value, 10, 64); err == nil { // in YAML 1.2, 010 is ten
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
