package egress

import (
	"bufio"
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// small starts a server like Python's http.server: it serves one connection at a time, has a short listen backlog, and closes
// each connection after the response.
func small(t *testing.T, each time.Duration) (target *Target, done *atomic.Int64) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	raw, err := l.(*net.TCPListener).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	const backlog = 5
	if err := raw.Control(func(fd uintptr) { err = syscall.Listen(int(fd), backlog) }); err != nil {
		t.Fatal(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	done = new(atomic.Int64)
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			if readRequest(bufio.NewReader(c)) {
				time.Sleep(each)
				done.Add(1)
				_, _ = io.WriteString(c, "HTTP/1.0 202 Accepted\r\n\r\n")
			}
			c.Close()
		}
	})
	t.Cleanup(func() { l.Close(); wg.Wait() })
	return &Target{URL: "http://" + l.Addr().String()}, done
}

// Send a burst of events to a server that handles one at a time, without retries. The client must throttle enough that no event
// fails, but not so much that the server sits idle.
func TestABurstToASmallServer(t *testing.T) {
	t.Parallel()
	const events, each = 256, 10 * time.Millisecond
	target, done := small(t, each)
	c := newClient(t, Config{})
	var wg sync.WaitGroup
	var busy atomic.Int64
	start := time.Now()
	for range events {
		wg.Go(func() {
			for {
				r := c.Send(context.Background(), request(target), Binary, testTimeout)
				if !r.Busy {
					wantDelivered(t, r)
					return
				}
				busy.Add(1)
				time.Sleep(100 * time.Millisecond)
			}
		})
	}
	wg.Wait()
	took := time.Since(start)
	t.Logf("%d events in %v, %d refusals", done.Load(), took, busy.Load())
	if busy.Load() > events/10 {
		t.Errorf("%d refusals of %d events: too many at once", busy.Load(), events)
	}
	if took > 3*events*each+5*time.Second {
		t.Errorf("took %v for %v of work", took, events*each)
	}
}
