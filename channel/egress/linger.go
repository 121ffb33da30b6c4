package egress

import (
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/socket"
)

// lingerStall is how long a step that has answered may read nothing before the rest of its request is given up.
const lingerStall = 3 * time.Second

// lingeringConn is a connection that stays open until the body of a request is written. net/http closes it soon after
// the answer, but a step may accept an event first and read its data afterwards.
type lingeringConn struct {
	*net.TCPConn
	early *socket.EarlyAnswerConn // the same connection, until net/http has closed it

	mu      sync.Mutex
	writing bool // a body
	closed  bool // by net/http, meanwhile
}

// linger keeps the connection open until end is called, or the attempt's context ends.
func (c *lingeringConn) linger(attempt context.Context) (end func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writing = true
	stop := context.AfterFunc(attempt, func() { _ = c.TCPConn.Close() })
	return func() {
		stop()
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.writing = false; c.closed {
			_ = c.TCPConn.Close() // nobody is left to hear of an error
		}
	}
}

// Close implements net.Conn.
func (c *lingeringConn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.writing {
		return c.TCPConn.Close()
	}
	c.closed = true
	return c.SetWriteDeadline(time.Now()) // a Write that is under way begins again, with lingerStall
}

// Read implements net.Conn.
func (c *lingeringConn) Read(p []byte) (int, error) { return c.early.Read(p) }

// Write implements net.Conn. After Close it goes on for as long as the step keeps reading.
func (c *lingeringConn) Write(p []byte) (n int, err error) {
	for {
		limited := c.limitStall()
		var to net.Conn = c.early
		if limited {
			to = c.TCPConn // no answer is left to read, so a reset ends the request
		}
		k, err := to.Write(p[n:])
		n += k
		if !errors.Is(err, os.ErrDeadlineExceeded) || limited && k == 0 || !c.limitStall() {
			return n, err
		}
	}
}

// limitStall sets the deadline of the next write if the connection lingers, and reports whether it does.
func (c *lingeringConn) limitStall() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closed && c.SetWriteDeadline(time.Now().Add(lingerStall)) == nil
}
