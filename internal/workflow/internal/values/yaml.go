package values

import (
	"encoding/json"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
)

// YAMLReader turns YAML into JSON data, and notes the line of each field.
type YAMLReader struct {
	Lines     map[string]int // line of each field; nil if lines are not needed
	Remaining int            // bytes that may still be produced; aliases can expand a short text enormously
	Problems  faults.Problems
	// Anchored caches the data of each YAML anchor (&a), so that its aliases (*a) can reuse it. Leave it nil if you need line numbers,
	// because they are recorded only when an alias is read again in full.
	Anchored map[*yaml.Node]any
	Memory   int // estimated memory of the resulting data
}

// YAMLNodeBytes is the memory of a parsed yaml.Node, including its parent's pointer to it.
const YAMLNodeBytes = 192

// YAMLNodes returns an upper bound on the YAML nodes in text, so that we can check before parsing. Parsing dense YAML such as [0,0] takes
// a hundred times its length in memory.
func YAMLNodes(text []byte) int {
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

// DataOf converts YAML to JSON data in the same way as Parse, and returns each field's line. The error is of type Problems.
func DataOf(document *yaml.Node, maxBytes int) (data any, lines map[string]int, _ error) {
	y := YAMLReader{Lines: map[string]int{"": document.Line}, Remaining: maxBytes}
	if data = y.Read(document, "", 0); len(y.Problems) > 0 {
		return nil, nil, y.Problems
	}
	return data, y.Lines, nil
}

func (y *YAMLReader) problem(n *yaml.Node, field, format string, args ...any) {
	if len(y.Problems) < faults.MaxProblems {
		y.Problems = append(y.Problems, faults.Problem{Line: n.Line, Field: field, Message: fmt.Sprintf(format, args...)})
	}
}

func (y *YAMLReader) Read(n *yaml.Node, field string, depth int) any {
	if y.Anchored == nil || n.Anchor == "" {
		return y.readUncached(n, field, depth)
	}
	data, known := y.Anchored[n]
	if !known {
		data = y.readUncached(n, field, depth)
		y.Anchored[n] = data
	}
	return data
}

func (y *YAMLReader) readUncached(n *yaml.Node, field string, depth int) any {
	if y.Lines == nil {
		field = ""
	}
	if y.Remaining < 0 {
		return nil
	}
	if y.Remaining -= 2 + len(n.Value) + len(field)/16; y.Remaining < 0 || depth > MaxDepth {
		y.problem(n, "", "is too large, or nested too deeply")
		y.Remaining = -1
		return nil
	}
	switch n.Kind {
	case yaml.DocumentNode:
		return y.Read(n.Content[0], field, depth)
	case yaml.AliasNode:
		return y.Read(n.Alias, field, depth+1)
	case yaml.SequenceNode:
		items := make([]any, len(n.Content))
		y.Memory += ListBytes(len(items))
		for i, item := range n.Content {
			if y.Remaining < 0 {
				break
			}
			items[i] = y.readAt(item, item, ItemField(field, i), depth)
		}
		return items
	case yaml.MappingNode:
		return y.mapping(n, field, depth)
	}
	y.Memory += textBytes(len(n.Value))
	return y.scalar(n, field)
}

func (y *YAMLReader) readAt(at, n *yaml.Node, field string, depth int) any {
	if y.Lines != nil {
		y.Lines[field] = at.Line
	}
	return y.Read(n, field, depth+1)
}

func (y *YAMLReader) mapping(n *yaml.Node, field string, depth int) map[string]any {
	members := make(map[string]any, len(n.Content)/2)
	var merged []*yaml.Node
	for i := 0; i < len(n.Content) && y.Remaining >= 0; i += 2 {
		key, member := n.Content[i], n.Content[i+1]
		_, twice := members[key.Value]
		y.Memory += keyBytes(len(key.Value))
		switch y.Remaining -= min(max(y.Remaining, 0), len(key.Value)); {
		case key.Kind != yaml.ScalarNode:
			y.problem(key, field, "want a name before the colon; put quotes around a value that begins with a brace")
		case key.ShortTag() == "!!merge" && member.Kind == yaml.SequenceNode:
			merged = append(merged, member.Content...)
		case key.ShortTag() == "!!merge":
			merged = append(merged, member)
		case twice:
			y.problem(key, MemberField(field, key.Value), "is given twice")
		default:
			members[key.Value] = y.readAt(key, member, MemberField(field, key.Value), depth)
		}
	}
	for _, from := range merged {
		defaults, _ := y.Read(from, field, depth+1).(map[string]any)
		for key, member := range defaults {
			if y.Anchored != nil { // count merged members against the size limit here, because y.read does not count a cached anchor again
				y.Remaining -= NodeSize + len(key)
			}
			if _, given := members[key]; !given {
				members[key] = member
			}
		}
	}
	y.Memory += ObjectBytes(max(len(members), len(n.Content)/2))
	return members
}

// sentAsText matches the fields of a call that can only be texts. There, 004711 and +4930 stay as they are written.
var sentAsText = regexp.MustCompile(`\.with\.(headers|query)\.`)

func (y *YAMLReader) scalar(n *yaml.Node, field string) any {
	switch n.ShortTag() {
	case "!!null":
		return nil
	case "!!str", "!!timestamp":
		return n.Value
	case "!!bool", "!!int", "!!float":
		if data, err := Decode([]byte(n.Value)); err == nil {
			return data
		}
		if n.ShortTag() != "!!bool" && sentAsText.MatchString(field) {
			return n.Value
		}
		if whole, err := strconv.ParseInt(n.Value, 10, 64); err == nil { // force base 10, because 010 is ten in YAML 1.2, not octal
			return json.Number(strconv.FormatInt(whole, 10))
		}
		var data any
		if n.Decode(&data) == nil {
			if f, is := data.(float64); !is || !math.IsInf(f, 0) && !math.IsNaN(f) {
				data, _ = Decode(fmt.Append(nil, data))
				return data
			}
		}
	}
	y.problem(n, field, "%s %.40q has no meaning in JSON; put it in quotes, without a tag", n.ShortTag(), n.Value)
	return nil
}

func ItemField(list string, i int) string { return list + "[" + strconv.Itoa(i) + "]" }

func MemberField(object, key string) string {
	if object == "" {
		return key
	}
	return object + "." + key
}
