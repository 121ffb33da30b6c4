package egress

import (
	"bufio"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

func TestAnAttemptThatPanicsGivesBackItsPlaceAndItsConnection(t *testing.T) {
	t.Parallel()
	closed := make(chan struct{}, 1)
	target := transport{}.raw(t, func(n int, c net.Conn, r *bufio.Reader) {
		answers("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")(n, c, r)
		closed <- struct{}{}
	})
	c, buggy := newClient(t, Config{MaxConnsPerHost: 1}), request(target)
	buggy.Before = func([]string) int { panic(panics.Injected{}) }
	err := panics.Contain(slog.New(slog.DiscardHandler), func() error { return c.Send(t.Context(), buggy, Binary, testTimeout).Err })
	if !errors.Is(err, panics.ErrInternal) {
		t.Fatalf("got %v, want the panic", err)
	}
	wait(t, closed, "the connection's end")
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	wantDelivered(t, c.Send(ctx, request(target), Binary, testTimeout))
}

// buggyPayload panics when read. The read happens on a net/http goroutine.
type buggyPayload struct{}

func (buggyPayload) Size() int64                                   { return 100 }
func (p buggyPayload) Open(context.Context) (io.ReadCloser, error) { return io.NopCloser(p), nil }
func (buggyPayload) Read([]byte) (int, error)                      { panic(panics.Injected{}) }

func TestAPanicInAPayloadFailsOnlyItsAttempt(t *testing.T) {
	t.Parallel()
	onBoth(t, func(t *testing.T, tr transport) {
		req := request(tr.serve(t, func(_ http.ResponseWriter, r *http.Request) { io.Copy(io.Discard, r.Body) }))
		req.Event = &event.Event{ID: "1", Source: "/s", Type: "t", Payload: buggyPayload{}}
		if r := newClient(t, Config{}).Send(t.Context(), req, Binary, testTimeout); !errors.Is(r.Err, panics.ErrInternal) || !errors.Is(r.Err, ErrPayload) {
			t.Errorf("status %d, %v", r.Status, r.Err)
		}
	})
}

type buggySender struct{}

func (buggySender) Send(context.Context, *Request, Format, time.Duration) Result {
	panic(panics.Injected{})
}

func TestAnEarlyAttemptThatPanicsIsMadeAgain(t *testing.T) {
	t.Parallel()
	s := newStream(100)
	s.Forward(t.Context(), buggySender{}, &Request{}, testTimeout)
	if r := s.Finish(nil); !r.Again || !errors.Is(r.Err, panics.ErrInternal) {
		t.Errorf("got %+v", r)
	}
}
