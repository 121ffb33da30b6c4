package workflow

import (
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"unicode"
)

// hostAndPort returns the host and port to dial for u. It lowercases only ASCII, since turning İ into i would name another host.
func hostAndPort(u *url.URL) (host, port string) {
	if port = u.Port(); port == "" {
		port = map[string]string{"http": "80", "https": "443"}[u.Scheme]
	}
	return strings.Map(func(c rune) rune {
		if c > unicode.MaxASCII {
			return c
		}
		return unicode.ToLower(c)
	}, u.Hostname()), port
}

// hostOf returns host:port.
func hostOf(u *url.URL) string { return net.JoinHostPort(hostAndPort(u)) }

func sameOrigin(a, b *url.URL) bool { return a.Scheme == b.Scheme && hostOf(a) == hostOf(b) }

// Allows reports whether u's host matches an entry in the given list. An entry is a host name, an IP address or *.domain, with an
// optional port. An entry without a port matches ports 80 and 443.
func Allows(allowed []string, u *url.URL) bool {
	host, port := hostAndPort(u)
	return slices.ContainsFunc(allowed, func(pattern string) bool {
		name, only, err := net.SplitHostPort(pattern)
		if err != nil {
			name = strings.Trim(pattern, "[]")
		}
		domain, isWildcard := strings.CutPrefix(name, "*")
		return (port == only || only == "" && (port == "80" || port == "443")) &&
			(!isWildcard && host == name || isWildcard && strings.HasSuffix(host, domain) && isName(host))
	})
}

// isName reports whether host is a DNS name. Without this check, *.example.com would match the IPv6 address ::1%.example.com.
func isName(host string) bool {
	_, err := netip.ParseAddr(host)
	return err != nil && !strings.ContainsFunc(host, func(c rune) bool {
		return !unicode.In(c, unicode.Letter, unicode.Digit, unicode.Mark) && !strings.ContainsRune("-_.", c)
	})
}

// CheckServer decides whether r may go to the server that an OpenAPI document names. We trust the allowed hosts, which include the
// document's own. A request to any other host must carry no secrets, and the document's URL must be a constant in the workflow. A document
// that was loaded over TLS may name an http server only if that host is allowed and r has no secrets. The error is an *Error.
func CheckServer(allowed []string, document, r *Request) (listed bool, _ error) {
	listed = Allows(allowed, r.URL)
	hasSecret := r.Credentials != nil || r.hasAPIKey || r.Header["authorization"] != ""
	switch losesTLS := r.fromTLS && r.URL.Scheme == "http"; {
	case losesTLS && hasSecret:
		return listed, ConfigurationError("the OpenAPI document has TLS, and names the server %s without, which gets no login or key: "+
			"have it name an https server, or use call: http", r.URL.Host)
	case losesTLS && !listed:
		return false, ConfigurationError("the OpenAPI document has TLS, and names the server %s without: "+
			"if that is meant, add it to sidestep.dev/allow-hosts in document.metadata", r.URL.Host)
	case document.computed && !listed:
		return false, ConfigurationError("the server %s is not allowed, as the URL of its OpenAPI document is computed: "+
			"if you trust it, add to document.metadata: sidestep.dev/allow-hosts: ['%.256s']", r.URL.Host, hostOf(r.URL))
	case !listed && hasSecret:
		return false, ConfigurationError("the OpenAPI document names the server %.256s, which gets no secret unless the workflow names it too: "+
			"if you trust it, add to document.metadata: sidestep.dev/allow-hosts: ['%.256s']", r.URL.Host, hostOf(r.URL))
	}
	return listed, nil
}
