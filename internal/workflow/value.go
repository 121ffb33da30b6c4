package workflow

import (
	"bytes"
	"encoding/json"
	"errors"
	"math/big"
	"strings"

	"github.com/itchyny/gojq"
)

// value is JSON data in gojq's representation, with its size. Tasks share values by pointer, so each is counted and saved once.
type value struct {
	data    any
	size    int  // estimated bytes as JSON; a shared part counts each time it occurs
	memory  int  // estimated bytes in memory; a shared part counts each time it occurs
	counted bool // already included in the run's total size

	number int // index in saved.Values
	visit  int // number of the last eachValue call that visited this value
}

// extent adds up the size and memory of JSON data, in bytes. It stops at a limit, because jq can cheaply build data that is too
// large to walk: each [., .] doubles the size.
type extent struct {
	nodes, bytes int
	memory       int
	digits       int // digits of long numbers, which size does not include
	limit        int // size at which the walk stops
	unfit        bool
}

// nodeSize is the size counted for each number, string, array or object, in addition to the bytes of strings.
const nodeSize = 8

func (e *extent) size() int { return e.nodes*nodeSize + e.bytes }

// measure returns the size and memory of data. Data that is nested too deeply or has an overlong number counts as larger than limit.
func measure(data any, limit int) extent {
	e := extent{limit: limit}
	if e.add(data, 0); e.unfit {
		e.bytes += limit
	}
	return e
}

func (e *extent) add(data any, depth int) (goOn bool) {
	e.nodes++
	e.unfit = e.unfit || depth > maxDepth
	if e.unfit || e.size() > e.limit {
		return false
	}
	e.addOwn(data)
	switch v := data.(type) {
	case []any:
		for _, item := range v {
			if !e.add(item, depth+1) {
				return false
			}
		}
	case map[string]any:
		for key, member := range v {
			if e.addKey(key); !e.add(member, depth+1) {
				return false
			}
		}
	}
	return !e.unfit
}

// addOwn adds the bytes and the memory of the given node itself, not counting its items, keys and members.
func (e *extent) addOwn(data any) {
	switch v := data.(type) {
	case string:
		e.bytes, e.memory = e.bytes+len(v), e.memory+textBytes(len(v))
	case json.Number: // reject long numbers and large exponents, because exact arithmetic on them can take minutes
		exponent := strings.IndexAny(string(v), "eE")
		e.unfit = len(v) > maxDigits || exponent >= 0 && len(v)-exponent > len("e+308")
		e.memory, e.digits = e.memory+textBytes(len(v)), e.digits+max(len(v)-nodeSize, 0)
	case *big.Int:
		e.unfit, e.memory, e.digits = v.BitLen() > 3*maxDigits, e.memory+textBytes(maxDigits), e.digits+v.BitLen()/3
	case int, float64:
		e.memory += 8
	case []any:
		e.memory += listBytes(min(cap(v), 2*len(v)))
	case map[string]any:
		e.memory += objectBytes(len(v))
	}
}

func (e *extent) addKey(key string) {
	e.bytes, e.memory = e.bytes+len(key), e.memory+keyBytes(len(key))
}

func unfitError(what string) error {
	return LimitError("%s is nested more than %d deep, or has a number of more than %d digits", what, maxDepth, maxDigits)
}

// newValue wraps data in a value, or returns an error if data exceeds a limit. The argument "what" names the data in that error.
func newValue(data any, what string) (*value, error) {
	switch e := measure(data, MaxData); {
	case e.unfit:
		return nil, unfitError(what)
	case e.size() > MaxData:
		return nil, TooLarge(what)
	default:
		return &value{data: data, size: e.size(), memory: e.memory}, nil
	}
}

// emptyList returns a list of n nulls, to be filled in by collect.
func emptyList(n int) *value {
	return &value{data: make([]any, n), size: nodeSize * (1 + n), memory: listBytes(n)}
}

// collect stores item at the given index of a list created by emptyList.
func (r *Run) collect(list *value, at int, item *value) error {
	r.count(list, list.size)
	r.count(item, item.size)
	id, _ := identityOf(list.data)
	delete(r.ledger.totals, id)
	items(list.data)[at] = item.data
	list.size, list.memory = min(list.size+item.size-nodeSize, hugeTotal), min(list.memory+item.memory, hugeTotal)
	return r.checkGrowth()
}

// TooLarge returns the error for data that exceeds MaxData.
func TooLarge(what string) *Error {
	return LimitError("%s is larger than %d MiB%s", what, MaxData>>20, keepHints[what])
}

// keepHints holds the advice that TooLarge appends to its error message: pass the data by reference.
var keepHints = map[string]string{
	"the answer": "; to pass it on unread, give the task metadata: {" + KeepKey + ": reference}",
	"the input":  "; to pass it on unread, give the document metadata: {" + KeepKey + ": reference}",
}

// errTooManyValues rejects JSON that would exceed MaxData, before hundreds of megabytes are spent on decoding it.
var errTooManyValues = errors.New("it has too many values")

// decode parses JSON. Numbers keep their spelling, as json.Number.
func decode(text []byte) (data any, err error) {
	text = bytes.TrimPrefix(text, []byte("\ufeff"))
	if len(text) > MaxData/nodeSize && surveyJSON(text).nodes > MaxData/nodeSize {
		if err := json.Unmarshal(text, new(unread)); err != nil {
			return nil, err
		}
		return nil, errTooManyValues
	}
	return decodeAll(text)
}

// unread is a json.Unmarshaler that discards its input.
type unread struct{}

func (*unread) UnmarshalJSON([]byte) error { return nil }

func encode(data any) []byte {
	text, _ := gojq.Marshal(data) // gojq.Marshal never fails
	return text
}

// scalarText returns a string, number or boolean as text.
func scalarText(data any) (text string, isScalar bool) {
	switch v := data.(type) {
	case string:
		return v, true
	case nil, []any, map[string]any:
		return "", false
	}
	return string(encode(data)), true
}

// kindOf names the type of data, for messages.
func kindOf(data any) string {
	switch data.(type) {
	case nil:
		return "null"
	case []any:
		return "a list"
	case map[string]any:
		return "an object"
	}
	return "a " + gojq.TypeOf(data)
}
