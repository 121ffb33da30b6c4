package egress

import (
	"bufio"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"testing"
)

// answeringEarly starts a step that writes text as soon as it has read a request's header, and then resets the connection.
func (tr transport) answeringEarly(t *testing.T, text string) *Target {
	t.Helper()
	return tr.raw(t, func(_ int, c net.Conn, r *bufio.Reader) {
		if _, err := http.ReadRequest(r); err != nil {
			return
		}
		io.WriteString(c, text)
		if secure, ok := c.(*tls.Conn); ok {
			c = secure.NetConn()
		}
		resetOnClose(c)
		c.Close()
	})
}

// The reset makes the client's write fail. That failure races with reading the response, so each case runs repeatedly.
func TestARefusalCountsAlthoughTheStepResetsTheConnection(t *testing.T) {
	t.Parallel()
	const refusal = "HTTP/1.1 413 Content Too Large\r\nConnection: close\r\n"
	data := make([]byte, beyondSockets)
	for name, text := range map[string]string{
		"with a length":    refusal + "Content-Length: 9\r\n\r\ntoo large",
		"without a length": refusal + "\r\ntoo large",
		"cut by the reset": refusal + "Content-Length: 99\r\n\r\ntoo large",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onBoth(t, func(t *testing.T, tr transport) {
				c, req := newClient(t, Config{}), request(tr.answeringEarly(t, text))
				for i := range 60 {
					req.Event.Data, req.Once = data[:[]int{maxLean, len(data), len(data)}[i%3]], i%2 == 0
					if r := c.Send(t.Context(), req, Binary, testTimeout); r.Status != 413 || string(r.Body) != "too large" {
						t.Fatalf("call %d, of %d bytes: status %d, %q, %v", i, len(req.Event.Data), r.Status, r.Body, r.Err)
					}
				}
			})
		})
	}
}

// A response without a length is complete only if the connection is closed cleanly.
func TestAnEarlyReplyThatEndsInAResetIsNoAnswer(t *testing.T) {
	t.Parallel()
	c, req := newClient(t, Config{}), request(transport{}.answeringEarly(t, "HTTP/1.1 200 OK\r\n"+ceHead+"\r\nhalf of the da"))
	data := make([]byte, beyondSockets)
	for i := range 40 {
		req.Event.Data = data[:[]int{maxLean, len(data)}[i%2]]
		wantNoAnswer(t, c.Send(t.Context(), req, Binary, testTimeout))
	}
}

func TestAResetWithoutAnAnswerEndsALargeRequest(t *testing.T) {
	t.Parallel()
	onBoth(t, func(t *testing.T, tr transport) {
		req := request(tr.answeringEarly(t, ""))
		req.Event.Data = make([]byte, beyondSockets)
		if r := newClient(t, Config{}).Send(t.Context(), req, Binary, testTimeout); !errors.Is(r.Err, ErrHungUp) {
			t.Errorf("status %d, %v", r.Status, r.Err)
		}
	})
}
