package ingress

import (
	"net"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/socket"
)

// clientConn is a Server connection that applies read deadlines lazily, only when a read begins. fasthttp sets four deadlines per
// request, but most requests arrive complete and need no further read.
type clientConn struct {
	net.Conn
	of      *lingering
	sending bool // the client may still be sending a body that nobody will read

	mu          sync.Mutex
	reading     bool
	readUntil   time.Time // the requested read deadline, which may not be applied yet
	read, write socket.Deadline
}

// Read implements net.Conn.
func (c *clientConn) Read(b []byte) (int, error) {
	c.mu.Lock()
	err := c.limitRead()
	c.reading = err == nil
	c.mu.Unlock()
	if err != nil {
		return 0, err
	}
	n, err := c.Conn.Read(b)
	c.mu.Lock()
	c.reading = false
	c.mu.Unlock()
	return n, err
}

// limitRead applies the requested read deadline. c.mu must be held.
func (c *clientConn) limitRead() error {
	if t, set := c.read.Move(c.readUntil); set {
		return c.Conn.SetReadDeadline(t)
	}
	return nil
}

// SetReadDeadline implements net.Conn.
func (c *clientConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.readUntil = t; c.reading {
		return c.limitRead()
	}
	return nil
}

// SetWriteDeadline implements net.Conn.
func (c *clientConn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t, set := c.write.Move(t); set {
		return c.Conn.SetWriteDeadline(t)
	}
	return nil
}

// SetDeadline implements net.Conn.
func (c *clientConn) SetDeadline(t time.Time) error {
	if err := c.SetReadDeadline(t); err != nil {
		return err
	}
	return c.SetWriteDeadline(t)
}
