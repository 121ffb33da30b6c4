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

// A Call chooses its method and header, and reads the whole answer, so it may reach fewer addresses than an event. They are
// checked as each connection is made, when names are resolved. So calls use no connection that was made for events.

// ErrForbidden is in Result.Err of a Call whose address is refused. Nothing was sent, and another attempt is of no use.
var ErrForbidden = errors.New("the address is forbidden")

// CallHeader is a header of every Call. By it an admin server refuses the calls of other processes, too.
const CallHeader = "sidestep-call"

// forCalls is the Target.LimitKey of calls, and the key of their transports. No table has such a key.
const forCalls = "\x00calls"

type forbiddenError struct{ why error }

func (e forbiddenError) Error() string { return e.why.Error() }
func (e forbiddenError) Unwrap() error { return ErrForbidden }

// metadataAddresses are where clouds serve credentials outside of the link-local ranges: AWS, Google and Alibaba.
var metadataAddresses = []netip.Addr{
	netip.MustParseAddr("fd00:ec2::254"), netip.MustParseAddr("fd00:ec2::23"), netip.MustParseAddr("fd20:ce::254"),
	netip.MustParseAddr("100.100.100.200"),
}

// mayCall returns a forbiddenError if no Call may go to an address.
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

// dialsForCall is the key of a value in the context of such a dial.
type dialsForCall struct{}

func dialForCalls(dial dialFunc) dialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		return dial(context.WithValue(ctx, dialsForCall{}, true), network, address)
	}
}

// mayDial is net.Dialer.ControlContext, which is called for each address that a host name has.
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

// callTransports is called with c.mu held.
func (c *Client) callTransports() (*standard, error) {
	if t := c.transports[forCalls]; t != nil {
		return t, nil
	}
	usual, err := c.transportsFor("")
	if err != nil {
		return nil, err
	}
	t := &standard{usual.kept.Clone(), usual.once.Clone()}
	t.kept.DialContext, t.once.DialContext = dialForCalls(c.dialFull), dialForCalls(c.dialOnce)
	c.transports[forCalls] = t
	return t, nil
}
