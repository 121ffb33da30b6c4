package natsbackend

import (
	"net"
	"sync"
	"time"
)

// sendBuffer gives the pipe to the embedded server a buffer, as a socket has. The client library writes with its lock held, so every
// ack and publish would otherwise wait until the server's goroutine gets a processor.
type sendBuffer struct {
	net.Conn

	mu             sync.Mutex
	changed        sync.Cond
	pending, spare []byte
	sending        bool
	err            error
}

func newSendBuffer(c net.Conn) *sendBuffer {
	s := &sendBuffer{Conn: c}
	s.changed.L = &s.mu
	return s
}

// Write implements net.Conn.
func (s *sendBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.sending && len(s.pending)+len(p) > keepOut {
		s.changed.Wait()
	}
	switch {
	case s.err != nil:
		return 0, s.err
	case len(p) > keepOut:
		return s.Conn.Write(p)
	case !s.sending:
		s.sending = true
		go s.send()
	}
	s.pending = append(s.pending, p...)
	return len(p), nil
}

func (s *sendBuffer) send() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.pending) > 0 && s.err == nil {
		s.pending, s.spare = s.spare[:0], s.pending
		s.changed.Broadcast()
		s.mu.Unlock()
		_, err := s.Conn.Write(s.spare)
		s.mu.Lock()
		if s.err = err; err != nil {
			s.Conn.Close() // makes the library reconnect
		}
	}
	s.sending = false
	s.changed.Broadcast()
}

// Close first sends the pending bytes, which may be a subscriber's last acks.
func (s *sendBuffer) Close() error {
	defer time.AfterFunc(stuckAfter, func() { s.Conn.Close() }).Stop()
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.sending {
		s.changed.Wait()
	}
	s.err = net.ErrClosed
	return s.Conn.Close()
}
