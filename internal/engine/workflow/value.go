package workflow

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"math/big"
	"strings"

	"github.com/itchyny/gojq"
)

// value is JSON data as jq has it, with its size. Frames share a value by its address, so that it counts, and is saved, once.
type value struct {
	data   any
	size   int // for MaxData
	memory int // that it takes, if it shares nothing

	number int // its position in a saved run
	visit  int // the last walk that has seen it
}

// extent measures data. Parts of data may be shared, so that [., .] doubles it for nothing: the walk stops at a limit.
type extent struct {
	nodes, bytes int
	memory       int
	limit        int // of size
	unfit        bool
}

// nodeSize is what each number, string, array or object counts for, beside the bytes of texts.
const nodeSize = 8

func (e *extent) size() int { return e.nodes*nodeSize + e.bytes }

// measure returns the extent of data. Its size is beyond limit if the data is too large, too deep, or has too long a number.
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
	switch v := data.(type) {
	case string:
		e.bytes, e.memory = e.bytes+len(v), e.memory+textBytes(len(v))
	case json.Number: // exact arithmetic on a long number, or on its exponent, takes minutes
		exponent := strings.IndexAny(string(v), "eE")
		e.unfit = len(v) > maxDigits || exponent >= 0 && len(v)-exponent > len("e+308")
		e.memory += textBytes(len(v))
	case *big.Int:
		e.unfit, e.memory = v.BitLen() > 3*maxDigits, e.memory+textBytes(maxDigits)
	case int, float64:
		e.memory += 8
	case []any:
		e.memory += listBytes(min(cap(v), 2*len(v)))
		for _, item := range v {
			if !e.add(item, depth+1) {
				return false
			}
		}
	case map[string]any:
		e.memory += objectBytes(len(v))
		for key, member := range v {
			if e.bytes, e.memory = e.bytes+len(key), e.memory+keyBytes(len(key)); !e.add(member, depth+1) {
				return false
			}
		}
	}
	return !e.unfit
}

// newValue returns data as a value, or the limit that it exceeds. what names the data for that error.
func newValue(data any, what string) (*value, error) {
	switch e := measure(data, MaxData); {
	case e.unfit:
		return nil, LimitError("%s is nested more than %d deep, or has a number of more than %d digits", what, maxDepth, maxDigits)
	case e.size() > MaxData:
		return nil, TooLarge(what)
	default:
		return &value{data: data, size: e.size(), memory: e.memory}, nil
	}
}

// emptyList returns a list of n nulls, which its task replaces one by one.
func emptyList(n int) *value {
	return &value{data: make([]any, n), size: nodeSize * (1 + n), memory: listBytes(n)}
}

// grow counts an item that has replaced a null in a list. It reports whether the list is still within MaxData.
func (v *value) grow(item *value) bool {
	v.size, v.memory = v.size+item.size-nodeSize, v.memory+item.memory
	return v.size <= MaxData
}

// TooLarge is the error of data beyond MaxData.
func TooLarge(what string) *Error { return LimitError("%s is larger than %d MiB", what, MaxData>>20) }

// errTooManyValues is the error of JSON whose data would be beyond MaxData, and take hundreds of megabytes to find that out.
var errTooManyValues = errors.New("it has too many values")

// decode reads JSON. Numbers stay as they are written.
func decode(text []byte) (data any, err error) {
	text = bytes.TrimPrefix(text, []byte("\ufeff"))
	if len(text) > MaxData/nodeSize && surveyJSON(text).nodes > MaxData/nodeSize {
		if err := json.Unmarshal(text, new(unread)); err != nil {
			return nil, err
		}
		return nil, errTooManyValues
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	if err := d.Decode(&data); err != nil {
		return nil, err
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return nil, errors.New("there is more after the first value")
	}
	return data, nil
}

// unread takes any JSON, and keeps nothing.
type unread struct{}

// UnmarshalJSON implements json.Unmarshaler.
func (*unread) UnmarshalJSON([]byte) error { return nil }

func encode(data any) []byte {
	text, _ := gojq.Marshal(data) // it has no errors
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
