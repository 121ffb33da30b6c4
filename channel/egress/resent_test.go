package egress

import (
	"bufio"
	"crypto/tls"
	"io"
	"net"
	"net/url"
	"testing"
	"time"
)

func TestAnAttemptSaysThatItHasSentItsRequestTwice(t *testing.T) {
	t.Parallel()
	for name, attempt := range map[string]func(*testing.T, *Client, *Target) Result{
		"event": func(t *testing.T, c *Client, target *Target) Result { return send(t, c, target) },
		"call": func(t *testing.T, c *Client, target *Target) Result {
			u, _ := url.Parse(target.URL)
			_, res := c.Call(t.Context(), &Call{Method: "POST", URL: u, Body: []byte("body"), Request: Request{IdempotencyKey: "key"}}, time.Minute)
			return res
		},
	} {
		t.Run(name, func(t *testing.T) {
			onBoth(t, func(t *testing.T, tr transport) {
				// Each connection answers one request, and breaks after it has read the next.
				target := tr.raw(t, func(_ int, c net.Conn, r *bufio.Reader) {
					if readRequest(r) {
						_, _ = io.WriteString(c, "HTTP/1.1 409 Conflict\r\nContent-Length: 0\r\n\r\n")
						readRequest(r)
					}
				})
				c := newClient(t, Config{TLS: func(string) (*tls.Config, error) { return systemTLS(target.CACerts) }})
				if res := attempt(t, c, target); res.Status != 409 || res.Resent {
					t.Fatalf("on a new connection: got %+v", res)
				}
				if res := attempt(t, c, target); res.Status != 409 || !res.Resent {
					t.Errorf("on a kept connection: got %+v", res)
				}
			})
		})
	}
}
