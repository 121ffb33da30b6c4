package stream

import (
	"fmt"
	"maps"
	"net"
	"regexp"
	"slices"
	"strings"
)

// Allowed is the operator's list of the servers that sources and sinks may reach, by namespace. The servers under "*" are allowed for
// every namespace. A pattern is HOST:PORT, where HOST may be "*" or begin with "*.", and PORT may be "*". An empty list allows nothing.
type Allowed map[string][]string

var namespaceOrAll = regexp.MustCompile(`^(\*|[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?)$`)

// Validate returns the first mistake in a.
func (a Allowed) Validate() error {
	for _, namespace := range slices.Sorted(maps.Keys(a)) {
		if !namespaceOrAll.MatchString(namespace) {
			return fmt.Errorf(`want the name of a namespace, or "*" for all, got %.80q`, namespace)
		}
		for i, pattern := range a[namespace] {
			host, port, _ := net.SplitHostPort(pattern)
			if host == "*" || strings.HasPrefix(host, "*.") {
				host = "any" + host[1:]
			}
			if port == "*" {
				port = "1"
			}
			// The message does not quote the pattern, because a URL may contain a password.
			if isBadServer(net.JoinHostPort(host, port)) {
				return fmt.Errorf("%s[%d]: want HOST:PORT, such as kafka:9092, *.kafka.svc:9092 or kafka:*", namespace, i)
			}
		}
	}
	return nil
}

// Allows reports whether the namespace may reach the server ("host:port"). Names are compared as they are written, and not resolved.
func (a Allowed) Allows(namespace, server string) bool {
	if isBadServer(server) {
		return false
	}
	host, port, _ := net.SplitHostPort(strings.ToLower(server))
	matches := func(pattern string) bool {
		wantHost, wantPort, _ := net.SplitHostPort(strings.ToLower(pattern))
		suffix, wildcard := strings.CutPrefix(wantHost, "*")
		return (wantPort == "*" || wantPort == port) && (wantHost == host || wildcard && strings.HasSuffix(host, suffix))
	}
	return slices.ContainsFunc(a[namespace], matches) || slices.ContainsFunc(a["*"], matches)
}
