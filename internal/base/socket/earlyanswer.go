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

// EarlyAnswerConn discards writes after the server has reset the connection, so that reads alone decide the outcome: they return
// the answer, or the error.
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

// writeEnds is how long Read waits at EOF for a concurrent Write to return, in case that Write has hit a connection reset.
const writeEnds = 250 * time.Millisecond

// Read implements net.Conn. If Write has hit a connection reset, Read returns that error in place of io.EOF. The OS reports a
// reset only once, so without this a truncated response with no Content-Length would look complete.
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
