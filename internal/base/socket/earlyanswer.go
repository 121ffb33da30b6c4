package socket

import (
	"errors"
	"io"
	"net"
	"sync/atomic"
	"syscall"
	"time"
)

// This file lets net/http's client read an answer that came before the end of the request.
//
// A server that answers early and closes, as gunicorn does with a 413, resets the connection. The client's next write
// fails, and net/http reports that error although the answer is waiting to be read.

// EarlyAnswerConn lets a client read a response that the server sent just before resetting the connection. It hides the reset from Write,
// so that the client goes on to Read, which returns the response or the error.
type EarlyAnswerConn struct {
	net.Conn

	writing chan struct{} // semaphore, held during a Write
	reset   atomic.Pointer[error]
}

// WithEarlyAnswers wraps c in an EarlyAnswerConn.
func WithEarlyAnswers(c net.Conn) *EarlyAnswerConn {
	return &EarlyAnswerConn{Conn: c, writing: make(chan struct{}, 1)}
}

// Write implements net.Conn.
func (c *EarlyAnswerConn) Write(p []byte) (int, error) {
	c.writing <- struct{}{}
	defer func() { <-c.writing }()
	n, err := c.Conn.Write(p)
	switch {
	case IsReset(err):
		reset := err
		c.reset.Store(&reset)
	case !errors.Is(err, syscall.EPIPE):
		return n, err
	}
	return len(p), nil
}

// writeEnds is how long Read delays an EOF while a Write is in progress. The Write may reveal that the connection was reset, not closed.
const writeEnds = 250 * time.Millisecond

// Read implements net.Conn. The OS reports a connection reset only once, so if Write gets it, Read sees a clean EOF. A truncated response
// without Content-Length would then look complete, so Read returns Write's error instead.
func (c *EarlyAnswerConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if !errors.Is(err, io.EOF) {
		return n, err
	}
	select {
	case c.writing <- struct{}{}:
		<-c.writing
	case <-time.After(writeEnds):
	}
	if reset := c.reset.Load(); reset != nil {
		return n, *reset
	}
	return n, err
}

// IsReset reports whether err is a connection reset by the peer.
func IsReset(err error) bool { return errors.Is(err, syscall.ECONNRESET) }
