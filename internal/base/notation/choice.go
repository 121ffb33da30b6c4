package notation

import (
	"fmt"
	"net/url"
	"strings"
	"unicode"
	"unicode/utf8"
)

// This file parses choices: the options, such as "approve" or "reject", that a person can pick to answer a waiting step.

const (
	maxChoiceLength = 64
	// maxChoicesBytes limits the whole comma-separated list of choices, because it is stored in one size-limited field.
	maxChoicesBytes = 256

	// ChoiceRule describes valid choices in error messages.
	ChoiceRule = "up to 64 letters, digits, spaces, and - _ ."
)

// IsChoice reports whether text is valid as an option that a person can pick, such as "approve". The empty string is valid.
func IsChoice(text string) bool {
	return utf8.RuneCountInString(text) <= maxChoiceLength && !strings.ContainsFunc(text, func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsMark(r) && !unicode.IsDigit(r) && !strings.ContainsRune(" -_.", r)
	})
}

// ParseChoices parses a comma-separated list of choices, which may be percent-encoded. It returns nil for "".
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

// ChoiceAttribute is the event attribute that passes a person's choice on to the next step.
const ChoiceAttribute = "answer"
