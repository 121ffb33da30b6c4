package values

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"maps"
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
)

// Some jq values do not survive a round trip through JSON. A saved run preserves them in two ways:
//
//   - JSON cannot hold NaN, infinity or invalid UTF-8 (such as a file after @base64d). These values are escaped, and the run is
//     saved in a format that older releases reject.
//   - A float without a fraction is read back as an integer, whose arithmetic differs beyond 2^53. A computed 0 is read back as a
//     literal 0, whose negation is -0. The kinds of these numbers are stored in a field that older releases ignore.

// Loss records what a round trip through JSON would lose: content (NaN, infinity, invalid UTF-8), or the Go types of numbers.
type Loss struct{ Content, Kinds bool }

func (l *Loss) Add(data any) {
	switch v := data.(type) {
	case string:
		l.Content = l.Content || !utf8.ValidString(v)
	case []any:
		for _, item := range v {
			l.Add(item)
		}
	case map[string]any:
		for key, member := range v {
			l.Content = l.Content || !utf8.ValidString(key)
			l.Add(member)
		}
	default:
		l.Content, l.Kinds = l.Content || isNoJSONNumber(data), l.Kinds || kindLetter(data) != asWritten
	}
}

func isNoJSONNumber(data any) bool {
	f, isFloat := data.(float64)
	return isFloat && (math.IsNaN(f) || math.IsInf(f, 0))
}

// rebuild returns data with every key and scalar mapped by the given functions. It visits object members in key order. The result shares
// its unchanged parts with data, because a full copy of a large run would double its memory.
func rebuild(data any, key func(string) string, scalar func(any) any) any {
	changed := false
	switch v := data.(type) {
	case []any:
		for i, item := range v {
			if mapped := rebuild(item, key, scalar); !Identical(mapped, item) {
				if !changed {
					v, changed = slices.Clone(v), true
				}
				v[i] = mapped
			}
		}
		if changed {
			return v
		}
	case map[string]any:
		members := make(map[string]any, len(v))
		for _, name := range slices.Sorted(maps.Keys(v)) {
			mappedName, mapped := key(name), rebuild(v[name], key, scalar)
			members[mappedName], changed = mapped, changed || mappedName != name || !Identical(mapped, v[name])
		}
		if changed {
			return members
		}
	default:
		return scalar(data)
	}
	return data
}

// A value that JSON cannot hold, such as NaN or invalid UTF-8, is saved as a string with one of these prefixes.
const (
	escapeMarker  = "\x00"
	escapedBytes  = escapeMarker + "b" // followed by the bytes in base64
	escapedNumber = escapeMarker + "n"
)

func Escape(data any) any {
	return rebuild(data, escapeText, func(scalar any) any {
		if text, isText := scalar.(string); isText {
			return escapeText(text)
		}
		if isNoJSONNumber(scalar) {
			return escapedNumber + strconv.FormatFloat(scalar.(float64), 'g', -1, 64)
		}
		return scalar
	})
}

func escapeText(text string) string {
	if utf8.ValidString(text) && !strings.HasPrefix(text, escapeMarker) {
		return text
	}
	return escapedBytes + base64.StdEncoding.EncodeToString([]byte(text))
}

func Unescape(data any) any {
	return rebuild(data, unescapeText, func(scalar any) any {
		text, isText := scalar.(string)
		if !isText {
			return scalar
		}
		if number, isNumber := strings.CutPrefix(text, escapedNumber); isNumber {
			f, _ := strconv.ParseFloat(number, 64) // escape only writes valid numbers
			return f
		}
		return unescapeText(text)
	})
}

func unescapeText(text string) string {
	if encoded, isEscaped := strings.CutPrefix(text, escapedBytes); isEscaped {
		decoded, _ := base64.StdEncoding.DecodeString(encoded) // escapeText only writes valid base64
		return string(decoded)
	}
	return text
}

// JSON loses a number's Go type: the float 2.0 is read back as an integer. To restore it, a saved run has one such letter per scalar.
const (
	asWritten    = '.'
	wholeFloat   = 'f'
	computedZero = '0'
)

func kindLetter(scalar any) byte {
	switch v := scalar.(type) {
	case float64:
		if v == math.Trunc(v) {
			return wholeFloat
		}
	case int:
		if v == 0 {
			return computedZero
		}
	case *big.Int:
		if v.Sign() == 0 {
			return computedZero
		}
	}
	return asWritten
}

func sameKey(key string) string { return key }

// KindsOf records the Go types of the numbers in data, which JSON would lose, so that WithKinds can restore them. The result has one
// letter per scalar. Trailing default letters (asWritten) are left out.
func KindsOf(data any) string {
	var kinds []byte
	rebuild(data, sameKey, func(scalar any) any {
		kinds = append(kinds, kindLetter(scalar))
		return scalar
	})
	return strings.TrimRight(string(kinds), string(asWritten))
}

// WithKinds gives the numbers in decoded data the Go types that they had before encoding. kinds is the result of KindsOf.
func WithKinds(data any, kinds string) any {
	return rebuild(data, sameKey, func(scalar any) any {
		if kinds == "" {
			return scalar
		}
		switch number, _ := scalar.(json.Number); kinds[0] {
		case wholeFloat:
			scalar, _ = number.Float64()
		case computedZero:
			scalar = 0
		}
		kinds = kinds[1:]
		return scalar
	})
}

// EncodeWhole encodes outgoing data as JSON. It fails on invalid UTF-8, which JSON would corrupt. The string argument describes
// the data in the error message.
func EncodeWhole(data any, what string) ([]byte, error) {
	text := Encode(data)
	if !bytes.Contains(text, []byte(`\ufffd`)) { // all valid: encode would have written this escape for invalid UTF-8
		return text, nil
	}
	whole := true
	check := func(text string) string {
		whole = whole && utf8.ValidString(text)
		return text
	}
	rebuild(data, check, func(scalar any) any {
		text, _ := scalar.(string)
		check(text)
		return scalar
	})
	if !whole {
		return nil, faults.ExpressionError("%s has a text that is not UTF-8, which JSON cannot carry: leave it in base64, or use @base64", what)
	}
	return text, nil
}
