package replica

import (
	"net"
	"net/netip"
	"testing"
)

func TestWhichAddressesAreTheAdminServers(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		listens, to string
		refused     bool
	}{
		{"127.0.0.1:9090", "127.0.0.1:9090", true},
		{"127.0.0.1:9090", "[::ffff:127.0.0.1]:9090", true},
		{"127.0.0.1:9090", "0.0.0.0:9090", true},
		{"127.0.0.1:9090", "127.0.0.1:9091", false},
		{"127.0.0.1:9090", "127.0.0.2:9090", false},
		{"[::]:9090", "127.0.0.2:9090", true},
		{"[::]:9090", "[::1]:9090", true},
		{"[::]:9090", "203.0.113.7:9090", false},
	} {
		err := refuseAdmin(net.TCPAddrFromAddrPort(netip.MustParseAddrPort(c.listens)))(netip.MustParseAddrPort(c.to))
		if (err != nil) != c.refused {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
