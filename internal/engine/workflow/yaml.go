package workflow

import (
	"encoding/json"
	"fmt"
	"math"
	"strconv"

	"go.yaml.in/yaml/v3"
)

// yamlReader turns YAML into JSON data, and notes the line of each field.
type yamlReader struct {
	lines    map[string]int // by field; nil: they are not wanted
	room     int            // bytes that may still come: aliases can make much of a short text
	problems Problems
}

func (y *yamlReader) problem(n *yaml.Node, field, format string, args ...any) {
	y.problems = append(y.problems, Problem{Line: n.Line, Field: field, Message: fmt.Sprintf(format, args...)})
}

func (y *yamlReader) read(n *yaml.Node, field string, depth int) any {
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
		for i, item := range n.Content {
			items[i] = y.readAt(item, item, itemField(field, i), depth)
		}
		return items
	case yaml.MappingNode:
		return y.mapping(n, field, depth)
	}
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
	for i := 0; i < len(n.Content); i += 2 {
		key, member := n.Content[i], n.Content[i+1]
		_, twice := members[key.Value]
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
			if _, given := members[key]; !given {
				members[key] = member
			}
		}
	}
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
