package workflow

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"math/bits"
	"slices"
	"strings"

	"github.com/itchyny/gojq"
)

// cost is an upper estimate of the resources that an operation needs: its steps, the bytes that its result may retain, and the
// scratch bytes that it uses only while it runs.
type cost struct{ steps, bytes, scratch int }

func (c cost) plus(d cost) cost {
	return cost{c.steps + d.steps, c.bytes + d.bytes, c.scratch + d.scratch}
}

// times multiplies c by n. To avoid overflow, the factors are capped at a value far above every limit.
func (c cost) times(n int) cost {
	n = min(max(n, 0), 1<<30)
	return cost{min(c.steps, 1<<30) * n, min(c.bytes, 1<<30) * n, min(c.scratch, 1<<30) * n}
}

func copying(bytes int) cost { return cost{steps: 1 + bytes/256, bytes: bytes} }

// tooLarge is the cost of data that is too large to measure.
var tooLarge = cost{bytes: operationBytes + 1}

// Sizes in memory, in bytes.
const (
	itemBytes   = 16
	memberBytes = 88
	// collectedBytes is the size of one item in a growing list, including its boxed value.
	collectedBytes = 40
)

// shallow returns the cost of a shallow copy of data.
func shallow(data any) cost {
	switch v := data.(type) {
	case string:
		return copying(len(v))
	case []any:
		return copying(itemBytes * len(v))
	case map[string]any:
		return cost{steps: 1 + len(v), bytes: objectBytes(len(v))}
	case *big.Int: // reject a huge number, because each multiplication can double its length
		if v.BitLen() > 3*maxDigits {
			return cost{steps: operationSteps + 1}
		}
	}
	return cost{}
}

// deep is the cost of reading all of data, and writing it in another form.
func deep(data any) cost {
	e := measure(data, 2*MaxData)
	if e.size() > 2*MaxData {
		return tooLarge
	}
	return cost{steps: 1 + e.nodes/2 + e.bytes/128, bytes: 3 * e.size(), scratch: 2 * e.digits}
}

// reading is the cost of reading all of data.
func reading(data any) cost {
	if c := deep(data); c != tooLarge {
		return cost{steps: c.steps}
	}
	return tooLarge
}

func comparing(a, b any) cost {
	if isContainer(a) && isContainer(b) {
		return reading(a).plus(reading(b)).times(2)
	}
	x, _ := a.(string)
	y, _ := b.(string)
	return cost{steps: min(len(x), len(y)) / 1024}
}

// iterating is the cost of .[], which lists the items first, and sorts the keys of an object.
func iterating(data any) cost {
	members := len(object(data))
	return copying(collectedBytes * (len(items(data)) + members)).plus(cost{steps: members * bits.Len(uint(members)) / 4})
}

// looseBytes returns the memory of a number or short string. Such small values count against the memory limit only once they are put in a
// list or object.
func looseBytes(data any) int {
	switch v := data.(type) {
	case string:
		return min(len(v), 32)
	case json.Number:
		return len(v)
	case *big.Int:
		return 64 + v.BitLen()/8
	}
	return 0
}

func isContainer(data any) bool {
	switch data.(type) {
	case []any, map[string]any:
		return true
	}
	return false
}

// costOf estimates the CPU and memory that a jq operation needs. The arguments are as in "a + b" or "input | f(a)".
func costOf(name string, input, a, b any) (cost, error) {
	text, _ := input.(string)
	list, members := items(input), object(input)
	switch name {
	case "item":
		return cost{bytes: collectedBytes + looseBytes(input)}, nil
	case "object":
		c := shallow(input)
		for _, member := range members {
			c.bytes += itemBytes + looseBytes(member)
		}
		return c, nil
	case "each":
		return iterating(input), nil
	case "shallow":
		return shallow(input), nil
	case "deep":
		return deep(input), nil
	case "read":
		return reading(input), nil
	case "add":
		return summing(input), nil
	case "entries":
		return iterating(input).plus(cost{bytes: objectBytes(2)}.times(len(list) + len(members))), nil
	case "members":
		n := len(list) + len(members)
		return cost{steps: n, bytes: objectBytes(n), scratch: n * (objectBytes(1) + collectedBytes)}, nil
	case "transpose":
		longest := 0
		for _, row := range list {
			longest = max(longest, len(items(row)))
		}
		return copying(listBytes(len(list)) + collectedBytes).times(1 + longest), nil
	case "time":
		return cost{steps: 8 + len(text)/16, bytes: listBytes(12)}, nil
	case "pieces":
		return copying(2 * itemBytes * len(text)), nil
	case "parse":
		return parsing(text)
	case "split":
		return splitting(input, a), nil
	case "join":
		return deep(input).plus(shallow(a).times(len(list) + len(members))), nil
	case "search":
		return searching(input, a), nil
	case "strftime": // allow 256 times the format's size, because each field can be padded
		return shallow(a).times(256), nil
	case "indices": // add the cost of building a list of all characters or positions
		return searching(input, a).plus(copying(itemBytes*len(text) + collectedBytes*len(list))), nil
	case "path":
		return copying(collectedBytes + listBytes(2*len(list))), nil
	case "leaf":
		return copying(collectedBytes + listBytes(2*len(items(list[0])))), nil
	case "key":
		return cost{}, checkKeys(input)
	case "getpath":
		path, _ := a.([]any)
		return cost{steps: len(path)}, checkKeys(path...)
	case "placed":
		return placing(input, a.(int)), nil
	case "assign":
		return assigning(input, a)
	}
	return operating(name, a, b), nil
}

func operating(operator string, a, b any) cost {
	switch operator {
	case "%":
		return shallow(a).plus(shallow(b))
	case "/":
		return splitting(a, b).plus(shallow(b))
	case "*":
		if isContainer(a) {
			var c cost
			c.addMerge(object(a), object(b), 0)
			return c
		}
		for _, pair := range [][2]any{{a, b}, {b, a}} {
			text, isText := pair[0].(string)
			if count, isNumber := gojq.ToFloat64(pair[1]); isText && isNumber && count > 0 {
				return copying(len(text) * int(min(count, 1<<30)))
			}
		}
		return shallow(a).plus(shallow(b))
	}
	return comparing(a, b)
}

func adding(a, b any) cost {
	if n := len(object(a)) + len(object(b)); n > 0 {
		return cost{steps: 1 + n, bytes: objectBytes(n)}
	}
	return shallow(a).plus(shallow(b))
}

// summing returns the cost of jq's add, which grows its result in place.
func summing(data any) cost {
	c := cost{steps: iterating(data).steps}
	add := func(part any) {
		if members, is := part.(map[string]any); is {
			c.steps, c.bytes = c.steps+len(members), max(c.bytes, objectBytes(1))+memberBytes*len(members)
		} else {
			c = c.plus(shallow(part).times(2))
		}
		c.steps++
	}
	for _, item := range items(data) {
		add(item)
	}
	for _, member := range object(data) {
		add(member)
	}
	return c
}

// addMerge adds the cost of the recursive merge a * b, which copies every object present on both sides. a and b may be nil.
func (c *cost) addMerge(a, b map[string]any, depth int) {
	switch {
	case a == nil || b == nil || c.bytes > operationBytes:
	case depth > maxDepth:
		*c = tooLarge
	default:
		*c = c.plus(adding(a, b))
		for key, member := range b {
			c.addMerge(object(a[key]), object(member), depth+1)
		}
	}
}

func parsing(text string) (cost, error) {
	digits := 0
	for i := range len(text) {
		if digits++; text[i] < '0' || text[i] > '9' {
			digits = 0
		} else if digits > maxDigits {
			return cost{}, fmt.Errorf("a number has more than %d digits", maxDigits)
		}
	}
	return cost{steps: len(text) / 4, bytes: max(3*len(text), surveyJSON([]byte(text)).memory), scratch: 4 * len(text)}, nil
}

func splitting(input, separator any) cost {
	text, isText := input.(string)
	by, _ := separator.(string)
	if !isText {
		return shallow(input)
	}
	return copying(3 * itemBytes * (1 + strings.Count(text, by))).plus(cost{steps: len(text) / 256})
}

// searching is the cost of comparing each part of a with each part of b.
func searching(a, b any) cost {
	_, inText := a.(string)
	if !inText && !isContainer(a) {
		return cost{}
	}
	x, y := reading(a), reading(b)
	return x.plus(y).plus(cost{steps: x.steps}.times(y.steps))
}

func checkKeys(keys ...any) error {
	for _, key := range keys {
		if _, isList := key.([]any); isList {
			return errors.New("cannot index with a list; use indices")
		}
	}
	return nil
}

// assigning is the cost of setting the paths in data. Each container on a path is copied once, and a list grows to any index.
func assigning(data, paths any) (c cost, err error) {
	const callBytes = 512 // stack space per key in a path
	var copies cost
	var last []any
	all := items(paths)
	for _, one := range all {
		path, isList := one.([]any)
		if !isList { // fail early: delpaths would first compare this value with the other paths, which is unbounded work
			return c, fmt.Errorf("a path is %s, want a list", kindOf(one))
		}
		if c.steps, c.scratch = c.steps+len(path), max(c.scratch, callBytes*len(path)); c.steps > operationSteps {
			break
		}
		if err := checkKeys(path...); err != nil {
			return c, err
		}
		at, copied := data, true // "copied" is true if this container's copy was already counted for the previous path
		for level, key := range path {
			list, members := items(at), object(at)
			if copied = copied && level < len(last) && (level == 0 || identical(path[level-1], last[level-1])); !copied {
				copies = copies.plus(shallow(at))
				c.bytes += itemBytes * (cap(list) - len(list)) // count spare capacity too, because the copy keeps it
			}
			switch at = nil; key := key.(type) {
			case string:
				if at, c = members[key], c.plus(cost{steps: len(key) / 256}); len(members) == 0 && !copied {
					c.bytes += objectBytes(1)
				} else if at == nil {
					c.bytes += memberBytes
				}
			case map[string]any:
				if len(all) > 1 {
					return c, errors.New("cannot assign to several slices at once")
				}
			default:
				if i, _ := gojq.ToInt(key); i >= len(list) {
					c = c.plus(copying(2 * itemBytes).times(min(i, 1<<30) - len(list) + 1))
				} else if i >= -len(list) {
					at = list[(i+len(list))%len(list)]
				}
			}
		}
		last = path
	}
	// For paths such as .a.x, .b.x, .a.y, the loop above counts two copies of .a, although jq makes only one. So cap the estimate at one
	// copy of all the data.
	if len(all) > 1 && copies.bytes > MaxData {
		if e := measure(data, 2*MaxData); e.size() <= 2*MaxData {
			copies = cost{steps: e.nodes, bytes: min(copies.bytes, e.memory)}
		}
	}
	return c.plus(copies), nil
}

// copiesAssigned reports whether a jq assignment to these paths may have to copy the assigned value too. That happens with a slice, or
// when a path extends an earlier path, as in (.a, .a.b) = x.
func copiesAssigned(paths []any) bool {
	for i, path := range paths {
		if slices.ContainsFunc(items(path), isContainer) || i > 0 && len(items(path)) > len(items(paths[i-1])) {
			return true
		}
	}
	return false
}

// placing returns the cost of assigning data to the given number of paths, if each path needs its own copy of all lists and objects.
func placing(data any, paths int) cost {
	if !isContainer(data) {
		return cost{}
	}
	e := measure(data, 2*MaxData)
	if e.size() > 2*MaxData {
		return tooLarge
	}
	return cost{steps: e.nodes / 2}.plus(cost{bytes: e.memory - e.bytes}.times(paths))
}
