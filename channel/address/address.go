// Package address formats the addresses of steps for display, with possible secrets hidden. It has
// no dependencies, so that programs can use it without importing the engine.
package address

import (
	"net/url"
	"strings"
)

// Hidden replaces a possible secret.
const Hidden = "xxxxx"

// Unreadable replaces a URL that cannot be parsed, since any part of it might be secret.
const Unreadable = "a URL that cannot be parsed"

// Display returns an address with possible secrets hidden. Many webhooks authenticate callers by
// the path alone, so only path segments that read like a name are kept:
//
//	https://user:password@host/services/T0AB/x7Gq?token=1
//	https://xxxxx@host/services/xxxxx/xxxxx?xxxxx
func Display(address string) string {
	if plain(address) {
		return address
	}
	u, err := url.Parse(address)
	if err != nil {
		return Unreadable
	}
	if u.Opaque != "" {
		return u.Scheme + ":" + Hidden
	}
	b := new(strings.Builder)
	if u.Scheme != "" {
		b.WriteString(u.Scheme + "://")
	}
	if u.User != nil {
		b.WriteString(Hidden + "@")
	}
	b.WriteString(u.Host)
	for i, part := range strings.Split(u.EscapedPath(), "/") {
		if i > 0 {
			b.WriteByte('/')
		}
		if !isName(part) {
			part = Hidden
		}
		b.WriteString(part)
	}
	if u.RawQuery != "" {
		b.WriteString("?" + Hidden)
	}
	return b.String()
}

// plain reports whether the address contains nothing to hide. It avoids allocating, because it runs for every delivery attempt.
func plain(address string) bool {
	if strings.ContainsAny(address, "@?#") {
		return false
	}
	if i := strings.Index(address, "://"); i >= 0 {
		address = address[i+len("://"):]
	}
	_, path, _ := strings.Cut(address, "/")
	for more := true; more; {
		var part string
		if part, path, more = strings.Cut(path, "/"); !isName(part) {
			return false
		}
	}
	return true
}

// A URL path segment may be a secret if it has a word of more than longestWord letters, or more than maxDigits digits in total.
const (
	longestWord = 16
	maxDigits   = 3
)

// isName reports whether a path segment looks like a name rather than a token. A name consists of lower-case words, each of which
// may end in a number, as in "resize", "v1" and "step-12". The empty string also passes.
func isName(part string) bool {
	letters, digits, ended := 0, 0, false
	for i := range len(part) {
		switch c := part[i]; {
		case c >= 'a' && c <= 'z' && !ended:
			letters++
		case c >= '0' && c <= '9':
			digits++
			ended = true
		case c == '-' || c == '_' || c == '.':
			letters, ended = 0, false
		default:
			return false
		}
		if letters > longestWord || digits > maxDigits {
			return false
		}
	}
	return true
}
