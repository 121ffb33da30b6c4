package values

import (
	"encoding/json"
	"math/big"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
)

// Limits of JSON data.
const (
	// MaxData is the maximum size in bytes of all data that a run holds at once, and therefore of each input and response.
	MaxData = 4 << 20

	MaxDepth  = 128 // nesting depth of arrays and objects
	MaxDigits = 128 // digits in a number
)

// Extent adds up the size and memory of JSON data, in bytes. It stops at a limit, because jq can cheaply build data that is too
// large to walk: each [., .] doubles the size.
type Extent struct {
	Nodes, Bytes int
	Memory       int
	Digits       int // digits of long numbers, which size does not include
	limit        int // size at which the walk stops
	Unfit        bool
}

// NodeSize is the size counted for each number, string, array or object, in addition to the bytes of strings.
const NodeSize = 8

func (e *Extent) Size() int { return e.Nodes*NodeSize + e.Bytes }

// Measure returns the size and memory of data. Data that is nested too deeply or has an overlong number counts as larger than limit.
func Measure(data any, limit int) Extent {
	e := Extent{limit: limit}
	if e.add(data, 0); e.Unfit {
		e.Bytes += limit
	}
	return e
}

func (e *Extent) add(data any, depth int) (goOn bool) {
	e.Nodes++
	e.Unfit = e.Unfit || depth > MaxDepth
	if e.Unfit || e.Size() > e.limit {
		return false
	}
	e.AddOwn(data)
	switch v := data.(type) {
	case []any:
		for _, item := range v {
			if !e.add(item, depth+1) {
				return false
			}
		}
	case map[string]any:
		for key, member := range v {
			if e.AddKey(key); !e.add(member, depth+1) {
				return false
			}
		}
	}
	return !e.Unfit
}

// AddOwn adds the bytes and the memory of the given node itself, not counting its items, keys and members.
func (e *Extent) AddOwn(data any) {
	switch v := data.(type) {
	case string:
		e.Bytes, e.Memory = e.Bytes+len(v), e.Memory+textBytes(len(v))
	case json.Number: // reject long numbers and large exponents, because exact arithmetic on them can take minutes
		exponent := strings.IndexAny(string(v), "eE")
		e.Unfit = len(v) > MaxDigits || exponent >= 0 && len(v)-exponent > len("e+308")
		e.Memory, e.Digits = e.Memory+textBytes(len(v)), e.Digits+max(len(v)-NodeSize, 0)
	case *big.Int:
		e.Unfit, e.Memory, e.Digits = v.BitLen() > 3*MaxDigits, e.Memory+textBytes(MaxDigits), e.Digits+v.BitLen()/3
	case int, float64:
		e.Memory += 8
	case []any:
		e.Memory += ListBytes(min(cap(v), 2*len(v)))
	case map[string]any:
		e.Memory += ObjectBytes(len(v))
	}
}

func (e *Extent) AddKey(key string) {
	e.Bytes, e.Memory = e.Bytes+len(key), e.Memory+keyBytes(len(key))
}

func UnfitError(what string) error {
	return faults.LimitError("%s is nested more than %d deep, or has a number of more than %d digits", what, MaxDepth, MaxDigits)
}

// Check measures data, and returns an error if data exceeds a limit. The argument "what" names the data in that error.
func Check(data any, what string) (Extent, error) {
	e := Measure(data, MaxData)
	switch {
	case e.Unfit:
		return e, UnfitError(what)
	case e.Size() > MaxData:
		return e, TooLarge(what)
	}
	return e, nil
}

// TooLarge returns the error for data that exceeds MaxData.
func TooLarge(what string) *faults.Error {
	return faults.LimitError("%s is larger than %d MiB%s", what, MaxData>>20, keepHints[what])
}

// keepHints holds the advice that TooLarge appends to its error message: pass the data by reference.
var keepHints = map[string]string{
	"the answer": "; to pass it on unread, give the task metadata: {" + KeepKey + ": reference}",
	"the input":  "; to pass it on unread, give the document metadata: {" + KeepKey + ": reference}",
}

// KeepKey is the metadata key for passing data by reference, as a File. On a call it applies to the response, and on the document
// to the run's input.
const KeepKey = "sidestep.dev/keep"
