package ingress

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"
)

// A client that is refused in the middle of its request keeps sending. Closing the connection with unread input makes the OS send
// a reset, which can destroy the response before the client has read it (RFC 9112, 9.6).
//
//	answer --> close our half --> discard input until EOF or maxLinger --> close
const (
	maxLinger   = 5 * time.Second
	lingerPause = time.Second // idle timeout while discarding input
)

// lingering counts the connections that we keep open after fasthttp is done with them: to drain a rejected upload, or to wait for a slow
// flow's answer.
type lingering struct{ conns sync.WaitGroup }

// linger makes Close drain the client's input first. It must be called from the goroutine that serves the connection.
func (c *clientConn) linger() {
	if !c.sending {
		c.sending = true
		c.of.conns.Add(1)
	}
}

func (c *clientConn) Close() error {
	if c.sending {
		c.sending = false
		defer c.of.conns.Done()
		_ = c.CloseWrite()
		linger(c, func(t time.Time) { _ = c.SetReadDeadline(t) })
	}
	return c.Conn.Close()
}

// CloseWrite shuts down the writing side, if the connection supports that.
func (c *clientConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// linger reads and discards the client's remaining input.
func linger(from io.Reader, readUntil func(time.Time)) {
	var b [8 << 10]byte
	for end := time.Now().Add(maxLinger); time.Now().Before(end); {
		readUntil(time.Now().Add(lingerPause))
		if _, err := from.Read(b[:]); err != nil {
			return
		}
	}
}

func (l *lingering) wait(ctx context.Context) error {
	done := make(chan struct{})
	go func() {
		l.conns.Wait()
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return errors.New("clients still send, or still read their answers")
	}
}
