package address

import (
	"bytes"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// apiWord matches URL words that are unlikely to be secrets, such as "v1beta", "postMessage" and "1042". To exclude one-time codes, it
// allows at most five digits. To exclude random strings like "aXkqZt", it requires a vowel near the start of each capitalized word.
var apiWord = regexp.MustCompile(`^(?:\d{1,5}|v\d{1,2}(?:(?:alpha|beta)\d?)?|(?:[a-z]{2,16})?` +
	`(?:[AEIOU][a-z]{2,14}|[A-Z][a-z]{0,2}[aeiouy][a-z]{1,12}|By|Id|To|Of)*)$`)

// serialNumber matches IDs that are safe to show, like "ORD-2026-0001" or "inv_00012345.pdf". Secrets rarely have a year or zero padding.
var serialNumber = regexp.MustCompile(`^(?:[A-Za-z]{1,12}[-_]){1,2}(?:20\d\d(?:\d{4})?(?:[-_]\d{1,6}){1,2}|00\d{1,8})(?:\.[a-z]{2,4})?$`)

// IsAPIName reports whether a URL path segment is safe to show, like "1042", "v1beta" or "chat.postMessage". It is less strict than
// Display, because users could not tell a workflow's HTTP calls apart if such segments were masked.
func IsAPIName(segment string) bool {
	const longest, maxDigits = 64, 6
	digits := 0
	for word := range strings.FieldsFuncSeq(segment, func(c rune) bool { return strings.ContainsRune("-_.:", c) }) {
		digits += len(word) - len(strings.TrimRight(word, "0123456789"))
		if len(segment) > longest || digits > maxDigits || !apiWord.MatchString(word) {
			return serialNumber.MatchString(segment)
		}
	}
	return true
}

// Tokens are the possibly secret parts of a URL, to be masked if a server echoes them. Parts too short to recognize reliably are left out.
type Tokens []string

// TokensOf returns the tokens in the path and query of an address, in both escaped and unescaped form.
func TokensOf(address string) (tokens Tokens) {
	const shortest = 12
	u, err := url.Parse(address)
	if err != nil {
		return nil
	}
	for part := range strings.FieldsFuncSeq(u.RequestURI(), func(c rune) bool { return strings.ContainsRune("/?&=", c) }) {
		if len(part) >= shortest && !isName(part) && !IsAPIName(part) {
			// Add the query-escaped form too, because a server may echo the URL in a parameter, such as a login page's "next".
			if tokens = append(tokens, part); url.QueryEscape(part) != part {
				tokens = append(tokens, url.QueryEscape(part))
			}
			if text, _ := url.PathUnescape(part); text != part && len(text) >= shortest {
				tokens = append(tokens, text)
			}
		}
	}
	return tokens
}

// Hide returns data with each token replaced by "xxx...". A number becomes "999...", so that JSON stays valid. The input is not modified.
func (t Tokens) Hide(data []byte) []byte {
	const shortestStart = 6
	for _, token := range t {
		secret, filler := []byte(token), []byte("x")
		if strings.Trim(token, "0123456789") == "" {
			filler = []byte("9")
		}
		if bytes.Contains(data, secret) {
			data = bytes.ReplaceAll(data, secret, bytes.Repeat(filler, len(secret)))
		}
		for n := len(secret) - 1; n >= shortestStart; n-- { // also mask a partial token at the end of truncated data
			if before, found := bytes.CutSuffix(data, secret[:n]); found {
				data = slices.Concat(before, bytes.Repeat(filler, n))
			}
		}
	}
	return data
}
