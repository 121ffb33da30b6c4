package workflow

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
)

// jq has values that JSON does not tell apart. A stored run keeps them in two ways:
//
//   - JSON spoils a text that is not UTF-8, such as a file after @base64d, and has no NaN or infinity. In a run with any of
//     these they are escaped, and the run has a format that older releases refuse.
//   - A float without a fraction comes back as an integer, which has other arithmetic beyond 2^53; and a computed 0 as a
//     written one, whose negative is -0. Their kinds are noted beside the value, where older releases pass over them.

// loss is what JSON would lose of some data.
type loss struct{ content, kinds bool }

func (l *loss) add(data any) {
	switch v := data.(type) {
	case string:
		l.content = l.content || !utf8.ValidString(v)
	case []any:
		for _, item := range v {
			l.add(item)
		}
	case map[string]any:
		for key, member := range v {
			l.content = l.content || !utf8.ValidString(key)
			l.add(member)
		}
	default:
		l.content, l.kinds = l.content || isNoJSONNumber(data), l.kinds || kindLetter(data) != asWritten
	}
}

func isNoJSONNumber(data any) bool {
	f, isFloat := data.(float64)
	return isFloat && (math.IsNaN(f) || math.IsInf(f, 0))
}

// rebuild returns a copy of data with each key and each scalar replaced. It visits the members of an object in the order of their keys.
func rebuild(data any, key func(string) string, scalar func(any) any) any {
	switch v := data.(type) {
	case []any:
		items := make([]any, len(v))
		for i, item := range v {
			items[i] = rebuild(item, key, scalar)
		}
		return items
	case map[string]any:
		members := make(map[string]any, len(v))
		for _, name := range slices.Sorted(maps.Keys(v)) {
			members[key(name)] = rebuild(v[name], key, scalar)
		}
		return members
	}
	return scalar(data)
}

// Escaped scalars are texts that begin with these.
const (
	escapeMark    = "\x00"
	escapedBytes  = escapeMark + "b" // and then base64
	escapedNumber = escapeMark + "n"
)

func escape(data any) any {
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
	if utf8.ValidString(text) && !strings.HasPrefix(text, escapeMark) {
		return text
	}
	return escapedBytes + base64.StdEncoding.EncodeToString([]byte(text))
}

func unescape(data any) any {
	return rebuild(data, unescapeText, func(scalar any) any {
		text, isText := scalar.(string)
		if !isText {
			return scalar
		}
		if number, isNumber := strings.CutPrefix(text, escapedNumber); isNumber {
			f, _ := strconv.ParseFloat(number, 64) // escape has written it
			return f
		}
		return unescapeText(text)
	})
}

func unescapeText(text string) string {
	if encoded, isEscaped := strings.CutPrefix(text, escapedBytes); isEscaped {
		decoded, _ := base64.StdEncoding.DecodeString(encoded) // escape has written it
		return string(decoded)
	}
	return text
}

// The letters for the kinds of scalars.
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

// kindsOf returns a letter for each scalar of data.
func kindsOf(data any) string {
	var kinds []byte
	rebuild(data, sameKey, func(scalar any) any {
		kinds = append(kinds, kindLetter(scalar))
		return nil
	})
	return strings.TrimRight(string(kinds), string(asWritten))
}

// withKinds returns decoded data with the result of kindsOf.
func withKinds(data any, kinds string) any {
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

// encodeWhole is encode for data that leaves the run. It refuses a text that JSON would spoil. what names the data for that error.
func encodeWhole(data any, what string) ([]byte, error) {
	text := encode(data)
	if !bytes.Contains(text, []byte(`\ufffd`)) { // encode writes that for each byte that is not UTF-8
		return text, nil
	}
	whole := true
	check := func(text string) string {
		whole = whole && utf8.ValidString(text)
		return text
	}
	rebuild(data, check, func(scalar any) any {
		text, _ := scalar.(string)
		return check(text)
	})
	if !whole {
		return nil, expressionError("%s has a text that is not UTF-8, which JSON cannot carry: leave it in base64, or use @base64", what)
	}
	return text, nil
}
