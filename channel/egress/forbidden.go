package egress

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"
)

// A workflow can send any HTTP request and read the response, so it is barred from some addresses that event deliveries may use. We check
// the address when dialing, after DNS resolution. Reusing an event delivery's connection would bypass that check, so workflow calls have
// their own connections.

// ErrForbidden is wrapped in Result.Err if a Call's address is not allowed. Nothing was sent, and a retry is pointless.
var ErrForbidden = errors.New("the address is forbidden")

// CallHeader is sent with every Call. Sidestep's admin servers reject requests with this header, so that no Call can use an admin API.
const CallHeader = "sidestep-call"

// forCalls is a reserved key that keeps the connections for workflow calls separate from those for events. See Target.LimitKey and
// Client.transports.
const forCalls = "\x00calls"

type forbiddenError struct{ why error }

func (e forbiddenError) Error() string { return e.why.Error() }
func (e forbiddenError) Unwrap() error { return ErrForbidden }

// metadataAddresses are where clouds serve credentials outside of the link-local ranges: AWS, Google and Alibaba.
var metadataAddresses = []netip.Addr{
	netip.MustParseAddr("fd00:ec2::254"), netip.MustParseAddr("fd00:ec2::23"), netip.MustParseAddr("fd20:ce::254"),
	netip.MustParseAddr("100.100.100.200"),
}

// mayCall returns a forbiddenError if Calls must not connect to the address.
func (c *Config) mayCall(to netip.AddrPort) error {
	if ip := to.Addr().Unmap().WithZone(""); ip.IsLinkLocalUnicast() || slices.Contains(metadataAddresses, ip) {
		return forbiddenError{fmt.Errorf("%s is a link-local address, or another at which clouds serve credentials", ip)}
	}
	for _, refuse := range []func(netip.AddrPort) error{c.RefuseCalls, c.Refuse} {
		if refuse == nil {
			continue
		}
		if why := refuse(to); why != nil {
			return forbiddenError{why}
		}
	}
	return nil
}

// dialsForCall is the context key that marks a dial as made for a Call.
type dialsForCall struct{}

func dialForCalls(dial dialFunc) dialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		return dial(context.WithValue(ctx, dialsForCall{}, true), network, address)
	}
}

// mayDial is the net.Dialer.ControlContext hook. It checks each address that a host name resolves to.
func (c *Config) mayDial(ctx context.Context, _, address string, _ syscall.RawConn) error {
	refuse := c.Refuse
	if ctx.Value(dialsForCall{}) != nil {
		refuse = c.mayCall
	}
	if refuse == nil {
		return nil
	}
	to, err := netip.ParseAddrPort(address)
	if err != nil {
		return err
	}
	return refuse(to)
}

// callTransports returns the net/http transports for Calls. c.mu must be held.
func (c *Client) callTransports() (*standard, error) {
	if t := c.transports[forCalls]; t != nil {
		return t, nil
	}
	usual, err := c.transportsFor("")
	if err != nil {
		return nil, err
	}
	t := usual.clone()
	t.kept.DialContext, t.once.DialContext = dialForCalls(c.dialFull), dialForCalls(c.dialOnce)
	c.transports[forCalls] = t
	return t, nil
}
