package values

import (
	"encoding/binary"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
	"unsafe"
)

// jq copies only the parts that it changes, so the values of a run share most of their lists, objects and strings. This file
// makes sure that a shared part counts only once towards the run's size, and stays shared when the run is copied or stored.

// Identity identifies a list, object or string by its memory address. Holding an identity keeps the data alive.
type Identity struct {
	Address unsafe.Pointer
	length  int // distinguishes a list or string from its prefixes, which have the same address
}

// sharedText is the length from which we detect that two strings share memory. Shorter strings count as separate copies.
const sharedText = 64

// IdentityOf returns the identity of data, and whether data is large enough for sharing to matter.
func IdentityOf(data any) (_ Identity, matters bool) {
	switch v := data.(type) {
	case string:
		return Identity{unsafe.Pointer(unsafe.StringData(v)), len(v)}, len(v) >= sharedText
	case []any:
		return Identity{unsafe.Pointer(unsafe.SliceData(v)), len(v)}, len(v) > 0
	case map[string]any:
		return Identity{reflect.ValueOf(data).UnsafePointer(), -1}, len(v) > 0
	}
	return Identity{}, false
}

// Identical reports whether a and b are the same value in memory, without a deep comparison.
func Identical(a, b any) bool {
	return sameIdentity(a, b) && reflect.TypeOf(a) == reflect.TypeOf(b) && (IsContainer(a) || a == b)
}

func sameIdentity(a, b any) bool {
	x, _ := IdentityOf(a)
	y, _ := IdentityOf(b)
	return x == y
}

// Census adds up the size and memory of JSON data. A list, object or string that is shared counts only once.
type Census struct {
	Extent
	Copies bool
	// IsCompact, if set, reports whether data retains no memory but its own, as after decoding or copying. A copy would free nothing.
	IsCompact func(Identity) bool
	seen      map[Identity]any
}

// Add counts the given data and returns it. If c.Copies is set, Add returns a deep copy, so that the original's memory can be freed. The
// copy shares the compact parts with the original.
func (c *Census) Add(data any) any { return c.add(data, c.Copies) }

func (c *Census) add(data any, copies bool) any {
	id, matters := IdentityOf(data)
	if c.Nodes++; matters {
		if seen, is := c.seen[id]; is {
			return seen
		}
	}
	if copies && matters && c.IsCompact != nil {
		copies = !c.IsCompact(id)
	}
	if copies {
		data = CloneTop(data)
	}
	c.AddOwn(data)
	cloned := copies
	// A part of compact data is replaced only if it was copied for another parent, so that the two still share it.
	visit := func(part any) (result any, replaces bool) {
		result = c.add(part, copies)
		if replaces = copies || c.Copies && !sameIdentity(result, part); replaces && !cloned {
			data, cloned = CloneTop(data), true
		}
		return result, replaces
	}
	switch v := data.(type) {
	case []any:
		for i, item := range v {
			if item, replaces := visit(item); replaces {
				Items(data)[i] = item
			}
		}
	case map[string]any:
		for key, member := range v {
			c.AddKey(key)
			if member, replaces := visit(member); replaces {
				Object(data)[key] = member
			}
		}
	}
	if matters {
		if c.seen == nil {
			c.seen = map[Identity]any{}
		}
		c.seen[id] = data
	}
	return data
}

// DeepCopy returns a copy of data that shares no memory with it. Parts that data refers to twice stay shared within the copy.
func DeepCopy(data any) any { return (&Census{Copies: true}).Add(data) }

// CloneTop returns a shallow copy of data.
func CloneTop(data any) any {
	switch v := data.(type) {
	case string:
		return strings.Clone(v)
	case json.Number:
		return json.Number(strings.Clone(string(v)))
	case []any:
		return append(make([]any, 0, len(v)), v...)
	case map[string]any:
		members := make(map[string]any, len(v))
		for name, member := range v {
			members[strings.Clone(name)] = member
		}
		return members
	}
	return data
}

// A run may refer to the same data twice, which JSON cannot express. So a saved run has a separate list of "repeats": JSON nodes that share
// memory with an earlier node. Nodes are numbered in writing order, skipping the children of a repeat. Each repeat is stored as two
// varints: its number minus the previous repeat's number, and the number of the earlier node.

// Folding is used while saving a run, to find the data that the run refers to more than once.
type Folding struct {
	Omits       bool // replace each repeated part with null
	First       map[Identity]int
	place, last int
	Repeats     []byte
}

// Fold notes the repeats in data. If f.Omits is set, it returns data without them. The result shares all other parts with data, because a
// full copy would double the memory of the largest runs.
func (f *Folding) Fold(data any) any {
	f.place++
	id, matters := IdentityOf(data)
	if !matters {
		return data
	}
	if first, is := f.First[id]; is {
		f.Repeats, f.last = binary.AppendUvarint(binary.AppendUvarint(f.Repeats, uint64(f.place-f.last)), uint64(first)), f.place
		if f.Omits {
			return nil
		}
		return data
	}
	f.First[id] = f.place
	return EachPart(data, f.Fold, false)
}

// Unfold restores memory sharing after a saved run is decoded. It replaces each node listed in repeats by its first occurrence.
func Unfold(values []any, repeats []byte) {
	next := func() int {
		n, length := binary.Uvarint(repeats) // returns 0 when repeats is exhausted
		repeats = repeats[length:]
		return int(n)
	}
	places, repeat := []any{nil}, next()
	var visit func(any) any
	visit = func(data any) any {
		if places = append(places, data); len(places)-1 == repeat {
			data = places[next()]
			repeat += next()
		} else {
			EachPart(data, visit, true)
		}
		return data
	}
	EachPart(values, visit, true)
}

// EachPart visits the items or members of data in order, and returns data with each replaced by the result of its visit. Unless inPlace is
// set, the first replacement makes a shallow copy. A visit may replace only parts that have an Identity, or null by such a part.
func EachPart(data any, visit func(any) any, inPlace bool) any {
	writable := func() any {
		if !inPlace {
			data, inPlace = CloneTop(data), true
		}
		return data
	}
	switch v := data.(type) {
	case []any:
		for i, item := range v {
			if result := visit(item); !sameIdentity(result, item) {
				Items(writable())[i] = result
			}
		}
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(v)) {
			if result := visit(v[key]); !sameIdentity(result, v[key]) {
				Object(writable())[key] = result
			}
		}
	}
	return data
}
