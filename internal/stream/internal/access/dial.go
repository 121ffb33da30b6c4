package access

import (
	"context"
	"net"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/stream/driver"
)

// Dial connects to a server ("host:port"), if it is allowed.
func Dial(ctx context.Context, a driver.Access, server string) (net.Conn, error) {
	if err := a.Allow(strings.ToLower(server)); err != nil {
		return nil, err
	}
	return new(net.Dialer).DialContext(ctx, "tcp", server)
}
