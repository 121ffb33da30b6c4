package replica

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"

	"github.com/sidestep-dev/sidestep/channel/egress"
)

// refuseAdmin returns an egress.Config.RefuseCalls that keeps workflows from calling the admin server, since that server might
// trust any caller.
func refuseAdmin(listens net.Addr) func(to netip.AddrPort) error {
	admin := listens.(*net.TCPAddr).AddrPort()
	own := admin.Addr().Unmap()
	return func(to netip.AddrPort) error {
		ip := to.Addr().Unmap().WithZone("")
		if to.Port() == admin.Port() && (ip == own || ip.IsUnspecified() || own.IsUnspecified() && isOfThisMachine(ip)) {
			return fmt.Errorf("%s is the dispatcher's admin address", to)
		}
		return nil
	}
}

func isOfThisMachine(ip netip.Addr) bool {
	all, _ := net.InterfaceAddrs() // if this fails, notForWorkflows still rejects the request
	return ip.IsLoopback() || slices.ContainsFunc(all, func(a net.Addr) bool {
		network, is := a.(*net.IPNet)
		return is && network.IP.Equal(ip.AsSlice())
	})
}

// notForWorkflows rejects calls from workflows, which it recognizes by a header. This catches the calls that refuseAdmin cannot
// recognize by address: calls from other dispatchers, and calls through a Service or a proxy.
func notForWorkflows(admin http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Values(egress.CallHeader) != nil {
			http.Error(w, "workflows may not call a dispatcher's admin address", http.StatusForbidden)
			return
		}
		admin.ServeHTTP(w, r)
	})
}
