package egress

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/base/socket"
)

// largeWriter is a connection that speeds up large request bodies, which net/http would copy in costly 32 KiB writes. In-memory
// bodies are written directly, and other bodies are copied in larger chunks.
type largeWriter struct{ *lingeringConn }

// copySize is the chunk size for copying a body that is not in memory.
const copySize = 128 << 10

var copyBuffers = sync.Pool{New: func() any { return new([copySize]byte) }}

// dialFull opens a connection for net/http, and wraps it in a largeWriter. A slow connect lowers the server's concurrency limit.
func (c *Client) dialFull(ctx context.Context, network, addr string) (net.Conn, error) {
	c.mu.RLock()
	p := c.pools[addr] // nil if addr is a proxy
	c.mu.RUnlock()
	if p != nil {
		defer p.limiter.dialing()()
	}
	conn, err := socket.Dial(ctx, c.Dial, network, addr)
	if tcp, ok := conn.(*net.TCPConn); ok {
		socket.CloseWhenLost(tcp)
		return largeWriter{&lingeringConn{TCPConn: tcp, early: socket.WithEarlyAnswers(tcp)}}, err
	}
	return conn, err
}

// dialOnce opens a connection that will carry only one request. Closing it frees the local port immediately.
func (c *Client) dialOnce(ctx context.Context, network, addr string) (net.Conn, error) {
	conn, err := c.dialFull(ctx, network, addr)
	if err == nil {
		resetOnClose(conn)
	}
	return conn, err
}

// ReadFrom implements io.ReaderFrom, which net/http uses where there is no TLS.
func (w largeWriter) ReadFrom(r io.Reader) (n int64, err error) {
	if l, ok := r.(*io.LimitedReader); ok { // net/http wraps the body to enforce Content-Length
		if body, ok := l.R.(attemptBody); ok {
			defer w.linger(body.attempt())()
		}
		if from, ok := l.R.(*sendingChunks); ok && from.coming() {
			return w.passComing(from, &l.N)
		}
		if from, ok := l.R.(event.Chunked); ok {
			return w.pass(from, &l.N)
		}
	}
	buf, _ := copyBuffers.Get().(*[copySize]byte)
	defer copyBuffers.Put(buf)
	return io.CopyBuffer(struct{ io.Writer }{w.lingeringConn}, struct{ io.Reader }{r}, buf[:])
}

// passComing writes a body that is still arriving from the previous step. If the data breaks off, the connection is reset,
// because some servers mistake a truncated body for a complete one after a normal close.
func (w largeWriter) passComing(from event.Chunked, left *int64) (int64, error) {
	resetOnClose(w.TCPConn)
	n, err := w.pass(from, left)
	if *left == 0 {
		_ = w.SetLinger(-1) // the body is complete, so undo resetOnClose; this fails only if already closed
	}
	return n, err
}

// pass writes a body's chunks without copying them. It writes at most *left bytes, and subtracts what it wrote.
func (w largeWriter) pass(from event.Chunked, left *int64) (n int64, err error) {
	for *left > 0 {
		p, err := from.Next(int(min(*left, 1<<30)))
		if errors.Is(err, io.EOF) {
			return n, nil
		}
		if err != nil {
			return n, err
		}
		k, err := w.Write(p)
		n, *left = n+int64(k), *left-int64(k)
		if err != nil {
			return n, err
		}
	}
	return n, nil
}
