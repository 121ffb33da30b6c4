package validation

import (
	"encoding/json"
	"hash/maphash"
	"math/big"
	"strconv"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// AsJSON converts jq's numeric types to json.Number. Other data is returned unchanged.
func AsJSON(data any) any {
	switch data.(type) {
	case int, float64, *big.Int:
		if text := string(values.Encode(data)); text != "null" {
			return json.Number(text)
		}
		return nil // NaN is encoded as null
	}
	return data
}

// decimal is the canonical form of a number: digits times ten to the power of exponent.
type decimal struct {
	Negative bool
	Digits   string // no leading or trailing zeros
	Exponent int
}

func DecimalOf(number json.Number) (d decimal) {
	text, negative := strings.CutPrefix(string(number), "-")
	if e := strings.IndexAny(text, "eE"); e >= 0 {
		d.Exponent, _ = strconv.Atoi(text[e+1:])
		text = text[:e]
	}
	whole, fraction, _ := strings.Cut(text, ".")
	all := strings.TrimLeft(whole+fraction, "0")
	if d.Digits = strings.TrimRight(all, "0"); d.Digits == "" {
		return decimal{}
	}
	d.Negative, d.Exponent = negative, d.Exponent-len(fraction)+len(all)-len(d.Digits)
	return d
}

// equality compares data as JSON Schema does. It counts the nodes and bytes that it visits, so that the work can be limited.
type equality struct{ nodes, bytes int }

func (e *equality) steps() int { return e.nodes/16 + e.bytes/256 }

func (e *equality) equal(a, b any) bool {
	e.nodes++
	switch a := AsJSON(a).(type) {
	case json.Number:
		b, is := AsJSON(b).(json.Number)
		return is && (a == b || DecimalOf(a) == DecimalOf(b))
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
		return a == AsJSON(b)
	}
}

// hashSeed is random, so that no sender can choose items with the same hash.
var hashSeed = maphash.MakeSeed()

// hash returns a hash of data. Equal values have equal hashes.
func (e *equality) hash(data any) (h uint64) {
	mix := func(a, b uint64) uint64 { return maphash.Comparable(hashSeed, [2]uint64{a, b}) }
	e.nodes += 8 // hashing a node costs about eight comparisons
	switch v := AsJSON(data).(type) {
	case json.Number:
		return mix(1, maphash.Comparable(hashSeed, DecimalOf(v)))
	case string:
		e.bytes += len(v)
		return mix(2, maphash.String(hashSeed, v))
	case []any:
		for _, item := range v {
			h = mix(h, e.hash(item))
		}
		return mix(3, h)
	case map[string]any:
		for name, member := range v { // summing makes the hash independent of map order
			e.bytes += len(name)
			h += mix(maphash.String(hashSeed, name), e.hash(member))
		}
		return mix(4, h)
	default:
		return mix(5, maphash.Comparable(hashSeed, v))
	}
}

// duplicates returns the indexes of the first two equal items. It gives up when m exceeds a limit.
func duplicates(items []any, m *meter.Meter) (pair [2]int, found bool) {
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
		if m.Spend(work.steps()-spent, 0) != nil {
			break
		}
		spent = work.steps()
	}
	return pair, false
}
