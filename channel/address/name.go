package address

import (
	"net"
	"net/url"
	"strings"
)

// maxCapitals limits the capital letters in a path segment that counts as a name, such as "sendOrderMail".
const maxCapitals = 4

// Name derives two display names from a step's URL. The first is the abbreviated URL. The second is the path alone, or "" if that makes a
// poor name. Both mask possible secrets as Display does, but keep camel-case words. For a URL on localhost, local is true and the first
// name shows the port instead of the host.
func Name(address string) (short, path string, local bool) {
	u, err := url.Parse(address)
	if err != nil || u.Host == "" {
		return Short(Display(address)), "", false
	}
	parts, hidden := strings.Split(strings.Trim(u.EscapedPath(), "/"), "/"), false
	for i, part := range parts {
		if !isCapitalizedName(part) {
			parts[i], hidden = Hidden, true
		}
	}
	path = strings.Join(parts, "/")
	ip := net.ParseIP(u.Hostname())
	short, local = Short(u.Scheme+"://"+u.Host+"/"+path), u.Hostname() == "localhost" || ip != nil && ip.IsLoopback()
	// Do not offer the path as a name if part of it is masked, or if the host is a Kubernetes Service, which makes a better name.
	if hidden || strings.Contains(u.Host, ".svc") {
		path = ""
	}
	return short, path, local
}

func isCapitalizedName(part string) bool {
	var words strings.Builder
	capitals := 0
	for i := range len(part) {
		c := part[i]
		if c >= 'A' && c <= 'Z' {
			if capitals++; i > 0 && part[i-1] >= 'a' && part[i-1] <= 'z' {
				words.WriteByte('-')
			}
			c += 'a' - 'A'
		}
		words.WriteByte(c)
	}
	return capitals <= maxCapitals && isName(words.String())
}
