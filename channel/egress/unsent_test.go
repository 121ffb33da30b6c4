package egress

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"testing"
)

func TestAFailedHandshakeHasSentNothing(t *testing.T) {
	t.Parallel()
	untrusted := transport{secure: true}.raw(t, answers(""))
	hangsUp := transport{secure: true}.raw(t, func(int, net.Conn, *bufio.Reader) {})
	for _, address := range []string{untrusted.URL, hangsUp.URL} {
		c := newClient(t, Config{})
		u, _ := url.Parse(address)
		_, called := c.Call(t.Context(), &Call{Method: http.MethodGet, URL: u}, testTimeout)
		for _, res := range []Result{called, send(t, c, &Target{URL: address})} {
			if !errors.Is(res.Err, ErrDial) || !errors.Is(res.Err, ErrHandshake) {
				t.Errorf("got %v", res.Err)
			}
		}
	}
}

func TestAFarewellIsNoAnswer(t *testing.T) {
	t.Parallel()
	const farewell = "HTTP/1.1 408 Request Timeout\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
	target := transport{}.raw(t, func(_ int, c net.Conn, r *bufio.Reader) {
		readRequest(r)
		io.WriteString(c, "HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n")
		readRequest(r) // the farewell crosses the next request
		io.WriteString(c, farewell)
	})
	c := newClient(t, Config{})
	wantDelivered(t, send(t, c, target))
	wantDelivered(t, send(t, c, target))
	if res := send(t, c, transport{}.raw(t, answers(farewell))); res.Status != http.StatusRequestTimeout {
		t.Errorf("on a new connection: %+v", res)
	}
}
