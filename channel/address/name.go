package address

import (
	"net"
	"net/url"
	"strings"
)

// maxCapitals tells names like "sendOrderMail" from random tokens: a path segment with more capital letters is masked.
const maxCapitals = 4

// Name suggests two display names for the step at a URL, and reports whether the URL points to localhost. For
// "http://localhost:8080/sendMail", the names are ":8080/sendMail" and "sendMail".
//
// Path segments that may be secrets are masked. The second name is "" if the path alone would make a poor name.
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
	// A partly masked path is a poor name. And if the host is a Kubernetes Service, the Service's name is better than any path.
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
