package sidecar

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// writeTimeout limits one write of an answer.
	writeTimeout = time.Minute
	// lingerFor and lingerBytes limit how much of a refused body is read and discarded.
	lingerFor   = 2 * time.Second
	lingerBytes = 64 << 20
	// heartbeatTimeout limits the write of a 102 response. Such a small write blocks only if the client has stopped reading.
	heartbeatTimeout = time.Second
)

// errGone ends a chain whose client has closed the connection.
var errGone = errors.New("the client has gone")

// conn is a connection from a dispatcher. While a chain runs, fasthttp leaves the connection alone, so a background goroutine
// (see watch) can check for a disconnect and send heartbeats.
type conn struct {
	net.Conn
	raw   syscall.RawConn // nil if disconnects cannot be detected
	watch *watch

	// ctx is cancelled when the connection closes. All requests on the connection share it. A context per request would be slower, because
	// the HTTP client that calls the steps must set up cancellation for each new context.
	ctx    context.Context
	cancel context.CancelCauseFunc

	// linger makes Close drain the connection first. It is set if the client may still be sending a body that nobody will read.
	linger atomic.Bool

	mu         sync.Mutex
	busy       bool      // whether a chain is running
	heartbeats bool      // whether to send heartbeats; the client must support 1xx responses
	began      time.Time // when the chain started
	seen       time.Time // time of the last heartbeat, or of the chain's start
}

// begin starts monitoring the connection for a disconnect, until end is called.
func (c *conn) begin(heartbeats bool) {
	c.mu.Lock()
	c.busy, c.heartbeats, c.began = true, heartbeats, time.Now()
	c.seen = c.began
	c.mu.Unlock()
	c.watch.wake()
}

// end stops the monitoring that begin started. Once it returns, the monitoring goroutine no longer touches the connection.
func (c *conn) end() {
	c.mu.Lock()
	c.busy = false
	c.mu.Unlock()
}

// Close implements net.Conn.
func (c *conn) Close() error {
	c.watch.remove(c)
	c.cancel(errGone)
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok && c.linger.Swap(false) {
		// Drain the request first. Closing with unread data resets the connection, which can lose the response (RFC 9112, 9.6).
		if half.CloseWrite() == nil && c.Conn.SetReadDeadline(time.Now().Add(lingerFor)) == nil {
			_, _ = io.CopyN(io.Discard, c.Conn, lingerBytes)
		}
	}
	return c.Conn.Close()
}

// Write implements net.Conn. The deadline applies to each write, not to the entire answer, which may be large.
func (c *conn) Write(p []byte) (int, error) {
	if err := c.Conn.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}

// poll cancels the chain if the client has disconnected, and otherwise sends a heartbeat if one is due. It reports whether a
// chain is running.
func (c *conn) poll(now time.Time, heartbeatInterval time.Duration) (busy bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.busy {
		return false
	}
	if now.Sub(c.began) < watchInterval {
		return true // skip the checks for a chain this young: most finish before the next poll
	}
	if c.hungUp() {
		c.cancel(errGone)
		return true
	}
	if c.heartbeats && now.Sub(c.seen) >= heartbeatInterval {
		c.seen = now
		if !c.process() {
			c.cancel(errGone)
		}
	}
	return true
}

// hungUp reports whether the client has closed the connection. As with net/http, closing only
// the sending side counts, too.
func (c *conn) hungUp() (gone bool) {
	if c.raw == nil {
		return false
	}
	var b [1]byte
	err := c.raw.Control(func(fd uintptr) {
		n, _, err := syscall.Recvfrom(int(fd), b[:], syscall.MSG_PEEK|syscall.MSG_DONTWAIT)
		switch {
		case err == nil:
			// n == 0 means EOF. With TLS, the peek sees the client's close_notify message instead of the EOF behind it. A waiting client
			// sends nothing else, so any data on a TLS connection means that the client is gone.
			optional, _ := c.Conn.(*optionalTLS)
			gone = n == 0 || optional != nil && optional.encrypted != nil
		case errors.Is(err, syscall.EAGAIN), errors.Is(err, syscall.EINTR):
		default:
			gone = true
		}
	})
	return gone || err != nil
}

var processing = []byte("HTTP/1.1 102 Processing\r\n\r\n")

// process sends a "102 Processing" heartbeat, and reports whether the write succeeded.
func (c *conn) process() bool {
	if c.Conn.SetWriteDeadline(time.Now().Add(heartbeatTimeout)) != nil {
		return false
	}
	_, err := c.Conn.Write(processing)
	return err == nil
}

// listener wraps each accepted connection in a conn, and registers it with the watch.
type listener struct {
	net.Listener
	watch *watch
	base  context.Context // parent context of all connections
	tls   *tls.Config     // nil disables TLS
	once  sync.Once
	err   error
}

func (l *listener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &conn{Conn: nc, watch: l.watch}
	c.ctx, c.cancel = context.WithCancelCause(l.base)
	if s, ok := nc.(syscall.Conn); ok {
		c.raw, _ = s.SyscallConn()
	}
	if l.tls != nil {
		c.Conn = &optionalTLS{Conn: nc, config: l.tls}
	}
	l.watch.add(c)
	return c, nil
}

// Close is idempotent.
func (l *listener) Close() error {
	l.once.Do(func() { l.err = l.Listener.Close() })
	return l.err
}
