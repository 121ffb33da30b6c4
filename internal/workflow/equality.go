package workflow

import (
	"encoding/json"
	"hash/maphash"
	"math/big"
	"strconv"
	"strings"
)

// asJSON turns jq's kinds of numbers into what JSON makes of them.
func asJSON(data any) any {
	switch data.(type) {
	case int, float64, *big.Int:
		if text := string(encode(data)); text != "null" {
			return json.Number(text)
		}
		return nil // it is not a number
	}
	return data
}

// decimal is a number in the one form that all its spellings share: digits times ten to the exponent.
type decimal struct {
	negative bool
	digits   string // without a zero at either end
	exponent int
}

func decimalOf(number json.Number) (d decimal) {
	text, negative := strings.CutPrefix(string(number), "-")
	if e := strings.IndexAny(text, "eE"); e >= 0 {
		d.exponent, _ = strconv.Atoi(text[e+1:])
		text = text[:e]
	}
	whole, fraction, _ := strings.Cut(text, ".")
	all := strings.TrimLeft(whole+fraction, "0")
	if d.digits = strings.TrimRight(all, "0"); d.digits == "" {
		return decimal{}
	}
	d.negative, d.exponent = negative, d.exponent-len(fraction)+len(all)-len(d.digits)
	return d
}

// equality compares data as JSON Schema does, and counts its work.
type equality struct{ nodes, bytes int }

func (e *equality) steps() int { return e.nodes/16 + e.bytes/256 }

func (e *equality) equal(a, b any) bool {
	e.nodes++
	switch a := asJSON(a).(type) {
	case json.Number:
		b, is := asJSON(b).(json.Number)
		return is && (a == b || decimalOf(a) == decimalOf(b))
	case string:
		b, is := b.(string)
		if is && len(a) == len(b) {
			e.bytes += len(a)
		}
		return is && a == b
	case []any:
		b, is := b.([]any)
		if !is || len(a) != len(b) {
			return false
		}
		for i := range a {
			if !e.equal(a[i], b[i]) {
				return false
			}
		}
		return true
	case map[string]any:
		b, is := b.(map[string]any)
		if !is || len(a) != len(b) {
			return false
		}
		for name, member := range b {
			e.bytes += len(name)
			if own, has := a[name]; !has || !e.equal(own, member) {
				return false
			}
		}
		return true
	default:
		return a == asJSON(b)
	}
}

// hashSeed is random, so that no sender can choose items with the same hash.
var hashSeed = maphash.MakeSeed()

// hash is the same for data that is equal.
func (e *equality) hash(data any) (h uint64) {
	mix := func(a, b uint64) uint64 { return maphash.Comparable(hashSeed, [2]uint64{a, b}) }
	e.nodes += 8 // it is that much dearer than a comparison
	switch v := asJSON(data).(type) {
	case json.Number:
		return mix(1, maphash.Comparable(hashSeed, decimalOf(v)))
	case string:
		e.bytes += len(v)
		return mix(2, maphash.String(hashSeed, v))
	case []any:
		for _, item := range v {
			h = mix(h, e.hash(item))
		}
		return mix(3, h)
	case map[string]any:
		for name, member := range v { // a sum has no order
			e.bytes += len(name)
			h += mix(maphash.String(hashSeed, name), e.hash(member))
		}
		return mix(4, h)
	default:
		return mix(5, maphash.Comparable(hashSeed, v))
	}
}

// duplicates returns the positions of the first two items that are equal. It gives up when the meter has met a limit.
func duplicates(items []any, m *meter) (pair [2]int, found bool) {
	var work equality
	first, spent := map[uint64]int{}, 0
	for i, item := range items {
		for h := work.hash(item); ; h++ {
			j, taken := first[h]
			if !taken {
				first[h] = i
				break
			}
			if work.equal(items[j], item) {
				return [2]int{j, i}, true
			}
		}
		if m.spend(work.steps()-spent, 0) != nil {
			break
		}
		spent = work.steps()
	}
	return pair, false
}
