// Package choice reads the choices that the link of a late answer takes.
package choice

import (
	"fmt"
	"net/url"
	"strings"
	"unicode"
	"unicode/utf8"
)

const (
	maxCharacters = 64
	// maxList limits a list with its commas, in bytes. It is the length of a text in a join's part.
	maxList = 256

	// Rule says which choices are Valid.
	Rule = "up to 64 letters, digits, spaces, and - _ ."
)

// Valid reports whether a text may be a choice. The empty one may.
func Valid(text string) bool {
	return utf8.RuneCountInString(text) <= maxCharacters && !strings.ContainsFunc(text, func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsMark(r) && !unicode.IsDigit(r) && !strings.ContainsRune(" -_.", r)
	})
}

// ParseList reads a header with commas between its choices, which may be percent-encoded. It returns nil for "".
func ParseList(header string) (all []string, _ error) {
	if header == "" {
		return nil, nil
	}
	for encoded := range strings.SplitSeq(header, ",") {
		one, err := url.PathUnescape(strings.TrimSpace(encoded))
		if err != nil || one == "" || !Valid(one) {
			return nil, fmt.Errorf("want commas between choices of %s, got %.64q", Rule, encoded)
		}
		all = append(all, one)
	}
	if size := len(strings.Join(all, ",")); size > maxList {
		return nil, fmt.Errorf("want choices of up to %d bytes in all, got %d", maxList, size)
	}
	return all, nil
}

// Attribute has the choice that a person has made, on the event that then goes on.
const Attribute = "answer"
