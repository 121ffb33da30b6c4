package jq

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"math/bits"
	"slices"
	"strings"

	"github.com/itchyny/gojq"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

func copying(bytes int) meter.Cost { return meter.Cost{Steps: 1 + bytes/256, Bytes: bytes} }

// tooLarge is the cost of data that is too large to measure.
var tooLarge = meter.Cost{Bytes: meter.OperationBytes + 1}

// collectedBytes is the size of one item in a growing list, including its boxed value.
const collectedBytes = 40

// Shallow returns the cost of a shallow copy of data.
func Shallow(data any) meter.Cost {
	switch v := data.(type) {
	case string:
		return copying(len(v))
	case []any:
		return copying(values.ItemBytes * len(v))
	case map[string]any:
		return meter.Cost{Steps: 1 + len(v), Bytes: values.ObjectBytes(len(v))}
	case *big.Int: // reject a huge number, because each multiplication can double its length
		if v.BitLen() > 3*values.MaxDigits {
			return meter.Cost{Steps: meter.OperationSteps + 1}
		}
	}
	return meter.Cost{}
}

// deep is the cost of reading all of data, and writing it in another form.
func deep(data any) meter.Cost {
	e := values.Measure(data, 2*values.MaxData)
	if e.Size() > 2*values.MaxData {
		return tooLarge
	}
	return meter.Cost{Steps: 1 + e.Nodes/2 + e.Bytes/128, Bytes: 3 * e.Size(), Scratch: 2 * e.Digits}
}

// reading is the cost of reading all of data.
func reading(data any) meter.Cost {
	if c := deep(data); c != tooLarge {
		return meter.Cost{Steps: c.Steps}
	}
	return tooLarge
}

func comparing(a, b any) meter.Cost {
	if values.IsContainer(a) && values.IsContainer(b) {
		return reading(a).Plus(reading(b)).Times(2)
	}
	x, _ := a.(string)
	y, _ := b.(string)
	return meter.Cost{Steps: min(len(x), len(y)) / 1024}
}

// iterating is the cost of .[], which lists the items first, and sorts the keys of an object.
func iterating(data any) meter.Cost {
	members := len(values.Object(data))
	return copying(collectedBytes * (len(values.Items(data)) + members)).Plus(meter.Cost{Steps: members * bits.Len(uint(members)) / 4})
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

// costOf estimates the CPU and memory that a jq operation needs. The arguments are as in "a + b" or "input | f(a)".
func costOf(name string, input, a, b any) (meter.Cost, error) {
	text, _ := input.(string)
	list, members := values.Items(input), values.Object(input)
	switch name {
	case "item":
		return meter.Cost{Bytes: collectedBytes + looseBytes(input)}, nil
	case "object":
		c := Shallow(input)
		for _, member := range members {
			c.Bytes += values.ItemBytes + looseBytes(member)
		}
		return c, nil
	case "each":
		return iterating(input), nil
	case "shallow":
		return Shallow(input), nil
	case "deep":
		return deep(input), nil
	case "read":
		return reading(input), nil
	case "add":
		return summing(input), nil
	case "entries":
		return iterating(input).Plus(meter.Cost{Bytes: values.ObjectBytes(2)}.Times(len(list) + len(members))), nil
	case "members":
		n := len(list) + len(members)
		return meter.Cost{Steps: n, Bytes: values.ObjectBytes(n), Scratch: n * (values.ObjectBytes(1) + collectedBytes)}, nil
	case "transpose":
		longest := 0
		for _, row := range list {
			longest = max(longest, len(values.Items(row)))
		}
		return copying(values.ListBytes(len(list)) + collectedBytes).Times(1 + longest), nil
	case "time":
		return meter.Cost{Steps: 8 + len(text)/16, Bytes: values.ListBytes(12)}, nil
	case "pieces":
		return copying(2 * values.ItemBytes * len(text)), nil
	case "parse":
		return parsing(text)
	case "split":
		return splitting(input, a), nil
	case "join":
		return deep(input).Plus(Shallow(a).Times(len(list) + len(members))), nil
	case "search":
		return searching(input, a), nil
	case "strftime": // allow 256 times the format's size, because each field can be padded
		return Shallow(a).Times(256), nil
	case "indices": // add the cost of building a list of all characters or positions
		return searching(input, a).Plus(copying(values.ItemBytes*len(text) + collectedBytes*len(list))), nil
	case "path":
		return copying(collectedBytes + values.ListBytes(2*len(list))), nil
	case "leaf":
		return copying(collectedBytes + values.ListBytes(2*len(values.Items(list[0])))), nil
	case "key":
		return meter.Cost{}, checkKeys(input)
	case "getpath":
		path, _ := a.([]any)
		return meter.Cost{Steps: len(path)}, checkKeys(path...)
	case "placed":
		return placing(input, a.(int)), nil
	case "assign":
		return assigning(input, a)
	}
	return operating(name, a, b), nil
}

func operating(operator string, a, b any) meter.Cost {
	switch operator {
	case "%":
		return Shallow(a).Plus(Shallow(b))
	case "/":
		return splitting(a, b).Plus(Shallow(b))
	case "*":
		if values.IsContainer(a) {
			var c meter.Cost
			addMerge(&c, values.Object(a), values.Object(b), 0)
			return c
		}
		for _, pair := range [][2]any{{a, b}, {b, a}} {
			text, isText := pair[0].(string)
			if count, isNumber := gojq.ToFloat64(pair[1]); isText && isNumber && count > 0 {
				return copying(len(text) * int(min(count, 1<<30)))
			}
		}
		return Shallow(a).Plus(Shallow(b))
	}
	return comparing(a, b)
}

func adding(a, b any) meter.Cost {
	if n := len(values.Object(a)) + len(values.Object(b)); n > 0 {
		return meter.Cost{Steps: 1 + n, Bytes: values.ObjectBytes(n)}
	}
	return Shallow(a).Plus(Shallow(b))
}

// summing returns the cost of jq's add, which grows its result in place.
func summing(data any) meter.Cost {
	c := meter.Cost{Steps: iterating(data).Steps}
	add := func(part any) {
		if members, is := part.(map[string]any); is {
			c.Steps, c.Bytes = c.Steps+len(members), max(c.Bytes, values.ObjectBytes(1))+values.MemberBytes*len(members)
		} else {
			c = c.Plus(Shallow(part).Times(2))
		}
		c.Steps++
	}
	for _, item := range values.Items(data) {
		add(item)
	}
	for _, member := range values.Object(data) {
		add(member)
	}
	return c
}

// addMerge adds to c the cost of the recursive merge a * b, which copies every object present on both sides. a and b may be nil.
func addMerge(c *meter.Cost, a, b map[string]any, depth int) {
	switch {
	case a == nil || b == nil || c.Bytes > meter.OperationBytes:
	case depth > values.MaxDepth:
		*c = tooLarge
	default:
		*c = c.Plus(adding(a, b))
		for key, member := range b {
			addMerge(c, values.Object(a[key]), values.Object(member), depth+1)
		}
	}
}

func parsing(text string) (meter.Cost, error) {
	digits := 0
	for i := range len(text) {
		if digits++; text[i] < '0' || text[i] > '9' {
			digits = 0
		} else if digits > values.MaxDigits {
			return meter.Cost{}, fmt.Errorf("a number has more than %d digits", values.MaxDigits)
		}
	}
	return meter.Cost{Steps: len(text) / 4, Bytes: max(3*len(text), values.SurveyJSON([]byte(text)).Memory), Scratch: 4 * len(text)}, nil
}

func splitting(input, separator any) meter.Cost {
	text, isText := input.(string)
	by, _ := separator.(string)
	if !isText {
		return Shallow(input)
	}
	return copying(3 * values.ItemBytes * (1 + strings.Count(text, by))).Plus(meter.Cost{Steps: len(text) / 256})
}

// searching is the cost of comparing each part of a with each part of b.
func searching(a, b any) meter.Cost {
	_, inText := a.(string)
	if !inText && !values.IsContainer(a) {
		return meter.Cost{}
	}
	x, y := reading(a), reading(b)
	return x.Plus(y).Plus(meter.Cost{Steps: x.Steps}.Times(y.Steps))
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
func assigning(data, paths any) (c meter.Cost, err error) {
	const callBytes = 512 // stack space per key in a path
	var copies meter.Cost
	var last []any
	all := values.Items(paths)
	for _, one := range all {
		path, isList := one.([]any)
		if !isList { // fail early: delpaths would first compare this value with the other paths, which is unbounded work
			return c, fmt.Errorf("a path is %s, want a list", values.KindOf(one))
		}
		if c.Steps, c.Scratch = c.Steps+len(path), max(c.Scratch, callBytes*len(path)); c.Steps > meter.OperationSteps {
			break
		}
		if err := checkKeys(path...); err != nil {
			return c, err
		}
		at, copied := data, true // "copied" is true if this container's copy was already counted for the previous path
		for level, key := range path {
			list, members := values.Items(at), values.Object(at)
			if copied = copied && level < len(last) && (level == 0 || values.Identical(path[level-1], last[level-1])); !copied {
				copies = copies.Plus(Shallow(at))
				c.Bytes += values.ItemBytes * (cap(list) - len(list)) // count spare capacity too, because the copy keeps it
			}
			switch at = nil; key := key.(type) {
			case string:
				if at, c = members[key], c.Plus(meter.Cost{Steps: len(key) / 256}); len(members) == 0 && !copied {
					c.Bytes += values.ObjectBytes(1)
				} else if at == nil {
					c.Bytes += values.MemberBytes
				}
			case map[string]any:
				if len(all) > 1 {
					return c, errors.New("cannot assign to several slices at once")
				}
			default:
				if i, _ := gojq.ToInt(key); i >= len(list) {
					c = c.Plus(copying(2 * values.ItemBytes).Times(min(i, 1<<30) - len(list) + 1))
				} else if i >= -len(list) {
					at = list[(i+len(list))%len(list)]
				}
			}
		}
		last = path
	}
	// For paths such as .a.x, .b.x, .a.y, the loop above counts two copies of .a, although jq makes only one. So cap the estimate at one
	// copy of all the data.
	if len(all) > 1 && copies.Bytes > values.MaxData {
		if e := values.Measure(data, 2*values.MaxData); e.Size() <= 2*values.MaxData {
			copies = meter.Cost{Steps: e.Nodes, Bytes: min(copies.Bytes, e.Memory)}
		}
	}
	return c.Plus(copies), nil
}

// copiesAssigned reports whether a jq assignment to these paths may have to copy the assigned value too. That happens with a slice, or
// when a path extends an earlier path, as in (.a, .a.b) = x.
func copiesAssigned(paths []any) bool {
	for i, path := range paths {
		if slices.ContainsFunc(values.Items(path), values.IsContainer) || i > 0 && len(values.Items(path)) > len(values.Items(paths[i-1])) {
			return true
		}
	}
	return false
}

// placing returns the cost of assigning data to the given number of paths, if each path needs its own copy of all lists and objects.
func placing(data any, paths int) meter.Cost {
	if !values.IsContainer(data) {
		return meter.Cost{}
	}
	e := values.Measure(data, 2*values.MaxData)
	if e.Size() > 2*values.MaxData {
		return tooLarge
	}
	return meter.Cost{Steps: e.Nodes / 2}.Plus(meter.Cost{Bytes: e.Memory - e.Bytes}.Times(paths))
}
