package egress

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func TestAnswerCutShortIsNeverASuccess(t *testing.T) {
	t.Parallel()
	tests := map[string]string{
		"nothing":         "",
		"status line":     "HTTP/1.1 200 OK",
		"header":          "HTTP/1.1 200 OK\r\n" + ceHead,
		"no body":         "HTTP/1.1 200 OK\r\n" + ceHead + "Content-Length: 4\r\n\r\n",
		"half a body":     "HTTP/1.1 200 OK\r\n" + ceHead + "Content-Length: 4\r\n\r\nda",
		"no chunk":        "HTTP/1.1 200 OK\r\n" + ceHead + "Transfer-Encoding: chunked\r\n\r\n",
		"half a chunk":    "HTTP/1.1 200 OK\r\n" + ceHead + "Transfer-Encoding: chunked\r\n\r\n4\r\nda",
		"no last chunk":   "HTTP/1.1 200 OK\r\n" + ceHead + "Transfer-Encoding: chunked\r\n\r\n4\r\ndata\r\n",
		"accepted":        "HTTP/1.1 202 Accepted\r\nContent-Length: 4\r\n\r\nda",
		"informational":   "HTTP/1.1 102 Processing\r\n\r\n",
		"error":           "HTTP/1.1 400 Bad Request\r\nContent-Length: 4\r\n\r\nda",
		"chunk of error":  "HTTP/1.1 400 Bad Request\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nda",
		"not HTTP":        "SSH-2.0-OpenSSH\r\n\r\n",
		"status of 4":     "HTTP/1.1 2000 OK\r\nContent-Length: 0\r\n\r\n",
		"endless heading": "HTTP/1.1 200 OK\r\nX: " + string(bytes.Repeat([]byte("x"), 64<<10)),
	}
	for name, text := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onBoth(t, func(t *testing.T, tr transport) {
				target := tr.raw(t, func(_ int, c net.Conn, r *bufio.Reader) {
					if readRequest(r) {
						io.WriteString(c, text) // ignore the error: the client may have hung up
					}
				})
				wantNoAnswer(t, send(t, newClient(t, Config{}), target))
			})
		})
	}
}

func TestNobodyListening(t *testing.T) {
	t.Parallel()
	addr := unusedAddress(t)
	c := newClient(t, Config{})
	for _, scheme := range []string{"http://", "https://"} {
		wantNoAnswer(t, send(t, c, &Target{URL: scheme + addr}))
	}
}

func TestUntrustedCertificateIsNotSentTo(t *testing.T) {
	t.Parallel()
	var requests atomic.Int64
	target := transport{secure: true}.serve(t, func(http.ResponseWriter, *http.Request) { requests.Add(1) })
	target.CACerts = ""
	wantNoAnswer(t, send(t, newClient(t, Config{}), target))
	if n := requests.Load(); n != 0 {
		t.Errorf("%d requests arrived", n)
	}
}

func TestTargetThatIsNone(t *testing.T) {
	t.Parallel()
	c := newClient(t, Config{})
	for _, target := range []Target{
		{},
		{URL: "/path"},
		{URL: "ftp://x/"},
		{URL: "http://"},
		{URL: "http://a b/"},
		{URL: ":"},
		{URL: "https://127.0.0.1/", CACerts: "no PEM"},
	} {
		for range 2 { // the second error comes from the endpoint cache
			if r := send(t, c, &target); !errors.Is(r.Err, ErrTarget) || r.Status != 0 {
				t.Errorf("%+v: got status %d, error %v, want ErrTarget", target, r.Status, r.Err)
			}
		}
	}
}

// silent starts a server that reads requests but never answers. The channel "gone" is signalled when the client hangs up.
func (tr transport) silent(t *testing.T) (target *Target, arrived, gone <-chan struct{}) {
	t.Helper()
	a, g := make(chan struct{}, 16), make(chan struct{}, 16)
	return tr.raw(t, func(_ int, _ net.Conn, r *bufio.Reader) {
		if readRequest(r) {
			a <- struct{}{}
			r.ReadByte() // blocks until the client hangs up
			g <- struct{}{}
		}
	}), a, g
}

func TestTimeoutEndsTheAttemptAndTheStepsRequest(t *testing.T) {
	t.Parallel()
	onBoth(t, func(t *testing.T, tr transport) {
		target, _, gone := tr.silent(t)
		r := newClient(t, Config{}).Send(context.Background(), request(target), Binary, time.Second)
		wantNoAnswer(t, r)
		var timeout net.Error
		if !errors.As(r.Err, &timeout) || !timeout.Timeout() {
			t.Errorf("error %v is no timeout", r.Err)
		}
		wait(t, gone, "the request to be cancelled")
	})
}

// 1xx responses do not extend an attempt's timeout.
func TestTimeoutIsNotPutOffByInformationalResponses(t *testing.T) {
	t.Parallel()
	onBoth(t, func(t *testing.T, tr transport) {
		target := tr.raw(t, func(_ int, c net.Conn, r *bufio.Reader) {
			for readRequest(r) {
				for {
					if _, err := io.WriteString(c, "HTTP/1.1 102 Processing\r\n\r\n"); err != nil {
						return
					}
					time.Sleep(time.Millisecond) // simulates a slow server
				}
			}
		})
		wantNoAnswer(t, newClient(t, Config{}).Send(context.Background(), request(target), Binary, 100*time.Millisecond))
	})
}

func TestCancelEndsTheAttemptAndTheStepsRequest(t *testing.T) {
	t.Parallel()
	cause := errors.New("subscription removed")
	onBoth(t, func(t *testing.T, tr transport) {
		target, arrived, gone := tr.silent(t)
		ctx, cancel := context.WithCancelCause(context.Background())
		results := make(chan Result, 1)
		c := newClient(t, Config{})
		go func() { results <- c.Send(ctx, request(target), Binary, time.Hour) }()
		wait(t, arrived, "the request")
		cancel(cause)
		r := wait(t, results, "the result")
		wantNoAnswer(t, r)
		if !errors.Is(r.Err, cause) {
			t.Errorf("error %v does not say why", r.Err)
		}
		wait(t, gone, "the request to be cancelled")
		if r := c.Send(ctx, request(target), Binary, time.Hour); !errors.Is(r.Err, cause) {
			t.Errorf("after the end of the context: error %v", r.Err)
		}
	})
}

// Cancelling an attempt must not affect the next attempt on the same connection.
func TestCancelDoesNotTouchOtherAttempts(t *testing.T) {
	t.Parallel()
	onBoth(t, func(t *testing.T, tr transport) {
		target := tr.serve(t, func(w http.ResponseWriter, _ *http.Request) { reply(w, 200, "data") })
		c := newClient(t, Config{})
		for range 50 {
			ctx, cancel := context.WithCancel(context.Background())
			if r := c.Send(ctx, request(target), Binary, testTimeout); r.Err != nil {
				t.Fatal(r.Err)
			}
			var wg sync.WaitGroup
			wg.Go(cancel)
			if r := send(t, c, target); r.Err != nil {
				t.Errorf("the next attempt: %v", r.Err)
			}
			wg.Wait()
		}
	})
}

// The server may close a pooled connection before or while the second request arrives. Neither is the event's fault, and counting
// it as a failure would dead-letter an event that has no retries left.
func TestKeptConnectionClosedByTheServerIsNotAFailure(t *testing.T) {
	t.Parallel()
	const ok = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
	ways := map[string]func(r *bufio.Reader){
		"idle":      func(*bufio.Reader) {},
		"in use":    func(r *bufio.Reader) { r.ReadByte() },   // close after the request's first byte
		"after all": func(r *bufio.Reader) { readRequest(r) }, // close after the whole request, without answering
	}
	for name, second := range ways {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onBoth(t, func(t *testing.T, tr transport) {
				closed := make(chan struct{})
				target := tr.raw(t, func(n int, c net.Conn, r *bufio.Reader) {
					if n > 1 {
						answers(ok)(n, c, r)
						return
					}
					if !readRequest(r) {
						return
					}
					io.WriteString(c, ok)
					if name == "idle" {
						c.Close()
						close(closed)
						return
					}
					second(r)
				})
				c := newClient(t, Config{})
				wantDelivered(t, send(t, c, target))
				if name == "idle" {
					<-closed
				}
				wantDelivered(t, send(t, c, target))
			})
		})
	}
}

// An event is resent only once after its connection is closed. If that fails too, the attempt fails.
func TestServerThatClosesEveryConnectionIsAFailure(t *testing.T) {
	t.Parallel()
	onBoth(t, func(t *testing.T, tr transport) {
		var requests atomic.Int64
		target := tr.raw(t, func(n int, c net.Conn, r *bufio.Reader) {
			if readRequest(r) && n == 1 {
				io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
				readRequest(r)
			}
			requests.Add(1)
		})
		c := newClient(t, Config{})
		wantDelivered(t, send(t, c, target))
		wantNoAnswer(t, send(t, c, target))
		if n := requests.Load(); n > 2 {
			t.Errorf("%d connections were closed on us, want at most 2", n)
		}
	})
}

// A server may send 413 or 401 before it has read the body, and then close the connection.
func TestEarlyAnswerToALargeEventCounts(t *testing.T) {
	t.Parallel()
	onBoth(t, func(t *testing.T, tr transport) {
		target := tr.serve(t, func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "too large", http.StatusRequestEntityTooLarge)
		})
		req := request(target)
		req.Event.Data = make([]byte, 32<<20)
		r := newClient(t, Config{}).Send(context.Background(), req, Binary, testTimeout)
		if r.Status != 413 || Retryable(r) {
			t.Errorf("got status %d, error %v, want 413", r.Status, r.Err)
		}
	})
}

// Stray bytes after a response must not be taken for the next response. Padding aligns them with the client's next read.
func TestBytesBehindAnAnswerAreNotTheNextAnswer(t *testing.T) {
	t.Parallel()
	const one = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
	const forged = "HTTP/1.1 500 Forged\r\nContent-Length: 0\r\n\r\n"
	filling := strings.Repeat("x", readerSize-len(one))
	// Test only the lean client. net/http detects stray bytes only on an idle connection, which races with the next request.
	lean := transports[0]
	target := lean.raw(t, func(n int, c net.Conn, r *bufio.Reader) {
		if n == 1 {
			answers(one+filling+forged)(n, c, r)
			return
		}
		answers(one)(n, c, r)
	})
	c := newClient(t, Config{})
	wantDelivered(t, send(t, c, target))
	wantDelivered(t, send(t, c, target))
}
