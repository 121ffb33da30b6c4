package address

import (
	"net"
	"net/url"
	"strings"
)

// Short abbreviates an address for display. It keeps the path, and reduces the host to the Service name in a cluster, or to the
// port on localhost. A string that is not a URL is returned unchanged.
func Short(address string) string {
	u, err := url.Parse(address)
	if err != nil || u.Host == "" {
		return address
	}
	path := strings.TrimSuffix(u.Path, "/")
	if service, _, ok := strings.Cut(u.Host, "."); ok && strings.Contains(u.Host, ".svc") {
		return service + path
	}
	if ip := net.ParseIP(u.Hostname()); u.Port() != "" && (u.Hostname() == "localhost" || ip != nil && ip.IsLoopback()) {
		return ":" + u.Port() + path
	}
	return strings.TrimSuffix(strings.TrimPrefix(address, "http://"), "/")
}
