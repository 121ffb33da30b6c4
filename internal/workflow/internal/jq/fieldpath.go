package jq

import (
	"regexp"
	"strings"
)

// fieldPath is an expression such as .order.id, without the leading dot. Most expressions are this simple, and looking up the
// fields directly is much cheaper than starting the jq interpreter.
type fieldPath string

var plainFields = regexp.MustCompile(`^(\.[a-zA-Z_]\w{0,63}){1,8}$`)

// stepsOfAPath is the CPU cost that is counted for one fieldPath lookup. It is about the number of instructions that jq would need.
const stepsOfAPath = 8

// fieldPathOf returns the expression as a fieldPath, or "" if it is not a plain chain of fields.
func fieldPathOf(text string) fieldPath {
	if !plainFields.MatchString(text) {
		return ""
	}
	return fieldPath(text[1:])
}

// in looks up the path in data. It returns false if the path crosses anything but objects; the caller then falls back to jq.
func (p fieldPath) in(data any) (_ any, found bool) {
	for name := range strings.SplitSeq(string(p), ".") {
		members, isObject := data.(map[string]any)
		if !isObject || name == "" {
			return nil, false
		}
		data = members[name]
	}
	return data, true
}
