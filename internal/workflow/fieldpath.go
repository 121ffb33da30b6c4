package workflow

import (
	"regexp"
	"strings"
)

// fieldPath is an expression such as .order.id, without its first dot. Most expressions are of this kind, and to start jq's
// machine costs far more than to look the fields up.
type fieldPath string

var plainFields = regexp.MustCompile(`^(\.[a-zA-Z_]\w{0,63}){1,8}$`)

// stepsOfAPath is about what jq would take for it.
const stepsOfAPath = 8

// fieldPathOf returns "" for any other expression.
func fieldPathOf(text string) fieldPath {
	if !plainFields.MatchString(text) {
		return ""
	}
	return fieldPath(text[1:])
}

// in returns the field in data. It reports false unless the path leads through objects alone: the rest is left to jq.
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
