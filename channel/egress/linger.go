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

// lingerStall is how long an upload may stall after the step has answered, before the upload is abandoned.
const lingerStall = 3 * time.Second

// lingeringConn is a connection that stays open until the request's body is written. net/http calls Close soon after the answer,
// but a step may accept an event first and read its data afterwards.
type lingeringConn struct {
	*net.TCPConn
	early *socket.EarlyAnswerConn // wraps TCPConn; used for writes until net/http calls Close

	mu      sync.Mutex
	writing bool // a request body is being written
	closed  bool // net/http called Close during the write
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
			_ = c.TCPConn.Close() // there is no caller to report an error to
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
	return c.SetWriteDeadline(time.Now()) // interrupt the current Write, which resumes with a lingerStall deadline
}

// Read implements net.Conn.
func (c *lingeringConn) Read(p []byte) (int, error) { return c.early.Read(p) }

// Write implements net.Conn. After Close it keeps writing for as long as the step keeps reading.
func (c *lingeringConn) Write(p []byte) (n int, err error) {
	for {
		limited := c.limitStall()
		var to net.Conn = c.early
		if limited {
			to = c.TCPConn // bypass c.early: the response has been read, so it is fine if a reset fails the write at once
		}
		k, err := to.Write(p[n:])
		n += k
		if !errors.Is(err, os.ErrDeadlineExceeded) || limited && k == 0 || !c.limitStall() {
			return n, err
		}
	}
}

// limitStall keeps an upload from hanging after net/http has called Close, by setting a write deadline. It reports whether it did.
func (c *lingeringConn) limitStall() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closed && c.SetWriteDeadline(time.Now().Add(lingerStall)) == nil
}
