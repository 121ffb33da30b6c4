package egress

import (
	"cmp"
	"net"
	"syscall"
	"time"
)

// RoundTrip returns the minimum network round-trip time to a target, as measured by the OS on a currently idle connection. It
// returns 0 if no connection is idle or the OS does not report the time.
func (c *Client) RoundTrip(t *Target) time.Duration {
	c.mu.RLock()
	e := c.endpoints[*t]
	c.mu.RUnlock()
	if e == nil || e.pool == nil {
		return 0
	}
	p := cmp.Or(e.pool.chosen.Load(), e.pool)
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == 0 {
		return 0
	}
	return known(p.idle[len(p.idle)-1].Conn).roundTrip
}

// knowledge is the operating system's information about a connection.
type knowledge struct {
	// roundTrip is the shortest TCP round-trip time of the last few minutes, or 0 if unknown. The minimum is used because a
	// server may delay its ACK until it responds, which adds its processing time to a sample.
	roundTrip time.Duration
	// open is false if either side is known to have closed the connection, and true otherwise.
	open bool
}

func known(c net.Conn) (k knowledge) {
	s, ok := c.(syscall.Conn)
	if !ok {
		return knowledge{open: true}
	}
	raw, err := s.SyscallConn()
	if err != nil {
		return knowledge{}
	}
	if raw.Control(func(fd uintptr) { k = ask(int(fd)) }) != nil {
		return knowledge{} // the connection was closed locally
	}
	return k
}
