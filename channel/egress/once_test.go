package egress

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"encoding/pem"
	"errors"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

const okAnswer = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"

// breaks starts a server that answers the first event and keeps the connection open. For each later event, the server runs the
// callback and drops the connection. The returned counter counts the connections on which at least part of a later event arrived.
func (tr transport) breaks(t *testing.T, at func(c net.Conn, r *bufio.Reader)) (target *Target, came *atomic.Int64) {
	t.Helper()
	came = new(atomic.Int64)
	var first atomic.Bool
	return tr.raw(t, func(_ int, c net.Conn, r *bufio.Reader) {
		if first.CompareAndSwap(false, true) {
			if !readRequest(r) {
				return
			}
			io.WriteString(c, okAnswer)
		}
		if _, err := r.Peek(1); err != nil {
			return
		}
		came.Add(1)
		at(c, r)
	}), came
}

// moments are the points at which a server may crash while handling an event.
var moments = map[string]func(c net.Conn, r *bufio.Reader){
	"as it comes":       func(net.Conn, *bufio.Reader) {},
	"within its header": func(_ net.Conn, r *bufio.Reader) { r.ReadString('\n') },
	"before its answer": func(_ net.Conn, r *bufio.Reader) { readRequest(r) },
	"in its answer":     func(c net.Conn, r *bufio.Reader) { readRequest(r); io.WriteString(c, okAnswer[:20]) },
	"with a reset": func(c net.Conn, r *bufio.Reader) {
		readRequest(r)
		if tcp, ok := c.(*net.TCPConn); ok {
			tcp.SetLinger(0)
		}
	},
}

// A connection may break because its event crashed the server. So two kinds of server must not get the event again within the
// same attempt: a step that must not run twice, and a sidecar that runs a chain.
func TestAnEventIsNotSentAgainWhereThatIsNotAllowed(t *testing.T) {
	t.Parallel()
	kinds := map[string]func(*Request){
		"a step":                func(r *Request) { r.Once = true },
		"a step, no data":       func(r *Request) { r.Once, r.Event.Data = true, nil },
		"a step with a payload": func(r *Request) { r.Once, r.Event.Data, r.Event.Payload = true, nil, &heldPayload{size: 10} },
		"a sidecar":             func(r *Request) { r.Quiet = testTimeout },
		"a sidecar, no data":    func(r *Request) { r.Quiet, r.Event.Data = testTimeout, nil },
		"a sidecar with a payload": func(r *Request) {
			r.Quiet, r.Event.Data, r.Event.Payload = testTimeout, nil, &heldPayload{size: 10}
		},
	}
	for moment, at := range moments {
		for kind, set := range kinds {
			t.Run(kind+" "+moment, func(t *testing.T) {
				onBoth(t, func(t *testing.T, tr transport) {
					target, came := tr.breaks(t, at)
					c := newClient(t, Config{})
					r := request(target)
					set(r)
					before := request(target)
					before.Event.Payload, before.Event.Data = r.Event.Payload, r.Event.Data
					wantDelivered(t, c.Send(t.Context(), before, Binary, testTimeout))
					res := c.Send(t.Context(), r, Binary, testTimeout)
					wantNoAnswer(t, res)
					if errors.Is(res.Err, ErrDial) {
						t.Errorf("%v: that says that nothing was sent", res.Err)
					}
					if n := came.Load(); n != 1 {
						t.Errorf("the event came %d times, want once", n)
					}
				})
			})
		}
	}
}

// A server may close an idle connection, which is no reason for a dead letter.
func TestAnIdleConnectionThatWasClosedCostsNoEvent(t *testing.T) {
	t.Parallel()
	for name, set := range map[string]func(*Request){
		"a step":    func(r *Request) { r.Once = true },
		"a sidecar": func(r *Request) { r.Quiet = testTimeout },
	} {
		t.Run(name, func(t *testing.T) {
			onBoth(t, func(t *testing.T, tr transport) {
				target := tr.raw(t, func(_ int, c net.Conn, r *bufio.Reader) {
					if readRequest(r) {
						io.WriteString(c, okAnswer)
					}
				})
				dialed := make(chan net.Conn, 16)
				c := newClient(t, Config{Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
					conn, err := new(net.Dialer).DialContext(ctx, network, address)
					dialed <- conn
					return conn, err
				}})
				for range 5 {
					r := request(target)
					set(r)
					wantDelivered(t, c.Send(t.Context(), r, Binary, testTimeout))
					tr.awaitHangUp(t, wait(t, dialed, "a new connection"))
					for _, p := range c.pools {
						for _, idle := range p.idle {
							idle.since = idle.since.Add(-2 * trusted)
						}
					}
				}
			})
		})
	}
}

// awaitHangUp waits until the client can see that the server has closed a connection. An event sent earlier would race with the
// close, and appear to have crashed the server.
func (tr transport) awaitHangUp(t *testing.T, c net.Conn) {
	t.Helper()
	open := func() bool { return known(c).open } // the lean client checks with the OS
	if tr.secure {
		open = func() bool { return c.SetWriteDeadline(time.Time{}) == nil } // net/http closes its end
	}
	await.For(t, "the client to notice that the server has closed the connection", func() bool { return !open() })
}

// The dedicated connection of a Once request must be closed afterwards, and must not replace a pooled connection.
func TestAConnectionOfItsOwnIsClosedAfterwards(t *testing.T) {
	t.Parallel()
	onBoth(t, func(t *testing.T, tr transport) {
		var conns counter
		target := tr.serve(t, func(_ http.ResponseWriter, r *http.Request) { conns.see(r.RemoteAddr) })
		c, k := newClient(t, Config{}), keeping{transport: tr}
		for range 3 {
			r := request(target)
			r.Once = true
			wantDelivered(t, c.Send(t.Context(), r, Binary, testTimeout))
			wantDelivered(t, k.send(t, c, target))
		}
		if n := conns.count(); n < 4 || n > 4+k.dropped {
			t.Errorf("%d connections, want one that is kept and 3 others", n)
		}
		for _, p := range c.pools {
			if n := len(p.idle); n > 1 {
				t.Errorf("%d connections are idle, want 1", n)
			}
		}
	})
}

// Go's HTTP/2 client repeats requests after some errors, up to seven times.
func TestHTTP2DoesNotRepeatWhatMustNotComeTwice(t *testing.T) {
	t.Parallel()
	const settings, headers, reset, goAway = 4, 1, 3, 7
	frame := func(kind byte, stream uint32, payload ...uint32) []byte {
		b := []byte{0, 0, byte(4 * len(payload)), kind, 0}
		b = binary.BigEndian.AppendUint32(b, stream)
		for _, p := range payload {
			b = binary.BigEndian.AppendUint32(b, p)
		}
		return b
	}
	for name, answer := range map[string][]byte{
		"a reset for a wrong protocol": frame(reset, 1, 1),
		"a refusal":                    frame(reset, 1, 7),
		"the connection's end":         frame(goAway, 0, 0, 0),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var came atomic.Int64
			cert := certificate()
			l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{cert}, NextProtos: []string{"h2"}})
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			go func() {
				for {
					c, err := l.Accept()
					if err != nil {
						return
					}
					go func() {
						defer c.Close()
						defer context.AfterFunc(t.Context(), func() { c.Close() })() // also close a connection that net/http dialed but never used
						r := bufio.NewReader(c)
						r.Discard(len("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"))
						c.Write(frame(settings, 0))
						for {
							head := make([]byte, 9)
							if _, err := io.ReadFull(r, head); err != nil {
								return
							}
							r.Discard(int(head[0])<<16 | int(head[1])<<8 | int(head[2]))
							if head[3] == headers {
								came.Add(1)
								c.Write(answer)
							}
						}
					}()
				}
			}()
			target := &Target{
				URL:     "https://" + l.Addr().String(),
				CACerts: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Certificate[0]})),
			}
			for _, data := range [][]byte{nil, []byte("data")} {
				came.Store(0)
				r := request(target)
				r.Once, r.Event.Data = true, data
				res := newClient(t, Config{}).Send(context.Background(), r, Binary, testTimeout)
				wantNoAnswer(t, res)
				if n := came.Load(); n != 1 || errors.Is(res.Err, ErrDial) {
					t.Errorf("%d bytes: the event came %d times, want once; %v", len(data), n, res.Err)
				}
			}
		})
	}
}
