package jq

import (
	"hash/maphash"
	"slices"
	"unsafe"

	"github.com/itchyny/gojq"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// The functions in this file replace gojq builtins that take quadratic time in common use, or that cannot be interrupted. They
// return the same results.

// shortList is the length below which caching anything about a list is not worthwhile.
const shortList = 16

// weight estimates the CPU cost, in steps, of comparing data with another value. It counts that cost against the limits and returns it.
func (m *Meter) weight(data any) (int, error) {
	c := reading(data)
	return c.Steps, m.Charge(c)
}

// sorted implements sort_by, group_by and unique_by. keys holds the sort key of each item.
func (m *Meter) sorted(list, keys []any, function any) any {
	type entry struct{ at, weight int }
	if err := m.Spend(0, 4*values.ItemBytes*len(list)); err != nil {
		return err
	}
	entries := make([]entry, len(list))
	for i, key := range keys {
		weight, err := m.weight(key)
		if err != nil {
			return err
		}
		entries[i] = entry{i, weight}
	}
	compare := func(a, b entry) int {
		if m.Spend(a.weight+b.weight, 0) != nil {
			return 0
		}
		return gojq.Compare(keys[a.at], keys[b.at])
	}
	slices.SortStableFunc(entries, compare)
	all := make([]any, len(list))
	for i, e := range entries {
		all[i] = list[e.at]
	}
	if function == "sort" {
		return all
	}
	groups := []any{}
	for first, next := 0, 1; first < len(all); next++ {
		switch {
		case next < len(all) && compare(entries[first], entries[next]) == 0:
		case function == "unique":
			groups, first = append(groups, all[first]), next
		default:
			groups, first = append(groups, all[first:next:next]), next
		}
	}
	return groups
}

// lookups caches indexes that speed up list searches while one expression runs.
type lookups struct {
	tables map[values.Identity]table // nil for a list that has been searched only once
	lists  map[any]candidateList     // the values that each call of jq's IN searches, keyed by call number
}

// table maps the hash of a list item to the index of its first occurrence. On a collision, the next free key is used.
type table map[uint64]int

var tableSeed = maphash.MakeSeed()

// position returns the index of the first item that equals the wanted value, or nil if there is none. It may also return an error.
func (m *Meter) position(list []any, wanted any) any {
	weight, err := m.weight(wanted)
	if err != nil {
		return err
	}
	if t := m.tableOf(list); t != nil {
		if i, found := t[m.slot(t, list, wanted, weight)]; found {
			return i
		}
		return nil
	}
	for i, item := range list {
		if err := m.Spend(weight, 0); err != nil {
			return err
		}
		if gojq.Compare(item, wanted) == 0 {
			return i
		}
	}
	return nil
}

// tableOf returns a hash table for searching list. It returns nil if building one would not pay off: the list is short, or this is its
// first search.
func (m *Meter) tableOf(list []any) table {
	const entryBytes = 48
	if len(list) < shortList {
		return nil
	}
	if m.lookups.tables == nil {
		m.lookups.tables = map[values.Identity]table{}
	}
	id, _ := values.IdentityOf(list)
	t, searched := m.lookups.tables[id]
	if searched && t == nil && m.Spend(0, entryBytes*len(list)) == nil {
		t = make(table, len(list))
		for i, item := range slices.Backward(list) {
			weight, err := m.weight(item)
			if err != nil {
				return nil
			}
			t[m.slot(t, list, item, weight)] = i
		}
	} else if !searched && m.Spend(0, 2*entryBytes) != nil {
		return nil
	}
	m.lookups.tables[id] = t
	return t
}

// slot looks up data in the hash table t. It returns the key of the matching entry, or else the free key at which to insert data.
func (m *Meter) slot(t table, list []any, data any, weight int) uint64 {
	for h := hashOf(data); ; h++ {
		if i, taken := t[h]; m.Spend(2*weight, 0) != nil || !taken || gojq.Compare(list[i], data) == 0 {
			return h
		}
	}
}

// hashOf returns the same hash for values that jq considers equal. jq compares fractions as float64, so they are hashed as float64.
func hashOf(data any) (h uint64) {
	mix := func(a, b uint64) uint64 { return maphash.Comparable(tableSeed, [2]uint64{a, b}) }
	switch v := data.(type) {
	case nil, bool, string:
		return maphash.Comparable(tableSeed, v)
	case []any:
		for _, item := range v {
			h = mix(h, hashOf(item))
		}
	case map[string]any:
		for name, member := range v { // summing makes the hash independent of map order
			h += mix(maphash.String(tableSeed, name), hashOf(member))
		}
	default:
		rounded, _ := gojq.ToFloat64(v)
		whole, _ := gojq.ToInt(v) // hash the integer too, since distinct 64-bit IDs can round to the same float64
		h = mix(maphash.Comparable(tableSeed, rounded), uint64(whole))
	}
	return h
}

// minus implements jq's a - b for lists. For other types it only counts the cost and returns nil, which tells jq to subtract.
func (m *Meter) minus(a, b any) any {
	list, isList := a.([]any)
	others, areList := b.([]any)
	if err := m.Charge(Shallow(a)); err != nil || !isList || !areList {
		return err
	}
	return slices.DeleteFunc(slices.Clone(list), func(item any) bool { return m.Exceeded != nil || m.position(others, item) != nil })
}

// Tails holds the buffers that jq's + has allocated, keyed by start address. A later + can append to a buffer's spare capacity, which
// changes no existing value. So a loop that builds a list or string does not copy it in each iteration.
type Tails struct {
	lists map[*any][]any
	texts map[*byte][]byte
}

// plus speeds up jq's a + b for long lists and strings. For other values it counts the cost and returns nil, which tells jq to do the
// addition itself.
func (m *Meter) plus(a, b any) any {
	list, more := values.Items(a), values.Items(b)
	text, _ := a.(string)
	rest, _ := b.(string)
	areLists, areTexts := len(list) >= shortList && len(more) > 0, len(text) >= shortList*values.ItemBytes && rest != ""
	if !areLists && !areTexts {
		return m.Charge(adding(a, b))
	}
	if m.Tails == nil {
		m.Tails = new(Tails)
	}
	if areLists {
		return extend(m, &m.Tails.lists, list, more, values.ItemBytes)
	}
	bytesOf := func(s string) []byte { return unsafe.Slice(unsafe.StringData(s), len(s)) } // safe: the bytes are only read
	whole := extend(m, &m.Tails.texts, bytesOf(text), bytesOf(rest), 1)
	return unsafe.String(unsafe.SliceData(whole), len(whole)) // safe: these bytes are never written again
}

// extend returns a followed by b. If a is one of the known buffers and has spare capacity, it appends without copying a. The argument
// "each" is the element size in bytes. The result is nil if m exceeds a limit.
func extend[T any](m *Meter, known *map[*T][]T, a, b []T, each int) []T {
	const entryBytes = 96
	whole, length := (*known)[&a[0]], len(a)+len(b)
	if isTail := len(whole) == len(a); !isTail || length > cap(whole) {
		if isTail {
			length += length / 2
			delete(*known, &a[0])
		}
		if m.Charge(copying(entryBytes+each*length)) != nil {
			return nil
		}
		whole = append(make([]T, 0, length), a...)
	}
	if *known == nil {
		*known = map[*T][]T{}
	}
	whole = append(whole, b...)
	(*known)[&whole[0]] = whole
	return slices.Clip(whole)
}
