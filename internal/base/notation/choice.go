package notation

import (
	"fmt"
	"net/url"
	"strings"
	"unicode"
	"unicode/utf8"
)

// This file reads the choices that the link of a late answer takes.

const (
	maxChoiceLength = 64
	// maxChoicesBytes limits a list with its commas, in bytes. It is the length of a text in a join's part.
	maxChoicesBytes = 256

	// ChoiceRule says which choices are Valid.
	ChoiceRule = "up to 64 letters, digits, spaces, and - _ ."
)

// IsChoice reports whether a text may be a choice. The empty one may.
func IsChoice(text string) bool {
	return utf8.RuneCountInString(text) <= maxChoiceLength && !strings.ContainsFunc(text, func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsMark(r) && !unicode.IsDigit(r) && !strings.ContainsRune(" -_.", r)
	})
}

// ParseChoices reads a header with commas between its choices, which may be percent-encoded. It returns nil for "".
func ParseChoices(header string) (all []string, _ error) {
	if header == "" {
		return nil, nil
	}
	for encoded := range strings.SplitSeq(header, ",") {
		one, err := url.PathUnescape(strings.TrimSpace(encoded))
		if err != nil || one == "" || !IsChoice(one) {
			return nil, fmt.Errorf("want commas between choices of %s, got %.64q", ChoiceRule, encoded)
		}
		all = append(all, one)
	}
	if size := len(strings.Join(all, ",")); size > maxChoicesBytes {
		return nil, fmt.Errorf("want choices of up to %d bytes in all, got %d", maxChoicesBytes, size)
	}
	return all, nil
}

// ChoiceAttribute has the choice that a person has made, on the event that then goes on.
const ChoiceAttribute = "answer"
