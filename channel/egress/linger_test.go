package egress

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"testing"
	"testing/iotest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// beyondSockets is a size that exceeds the socket buffers of both ends.
const beyondSockets = 32 << 20

// acceptingFirst starts a step that answers 202 right after the request header, and afterwards passes the body to the callback.
func acceptingFirst(t *testing.T, then func(body io.Reader)) *Target {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	t.Cleanup(func() { l.Close(); <-done })
	go func() {
		defer close(done)
		c, err := l.Accept()
		if err != nil {
			return
		}
		defer c.Close()
		r, err := http.ReadRequest(bufio.NewReader(c))
		if err == nil {
			_, err = io.WriteString(c, "HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n")
		}
		if err != nil {
			t.Error(err)
			return
		}
		then(r.Body)
	}()
	return &Target{URL: "http://" + l.Addr().String()}
}

func TestAStepThatAcceptsFirstAndReadsLaterGetsAllTheData(t *testing.T) {
	t.Parallel()
	for name, e := range map[string]*event.Event{
		"in memory": {ID: "1", Source: "/s", Type: "t", Data: make([]byte, beyondSockets)},
		"stored":    {ID: "1", Source: "/s", Type: "t", Payload: &heldPayload{size: beyondSockets}},
	} {
		read := make(chan int64, 1)
		target := acceptingFirst(t, func(body io.Reader) {
			time.Sleep(200 * time.Millisecond) // net/http waits 50 ms for the end of the request
			n, _ := io.Copy(io.Discard, body)
			read <- n
		})
		res := newClient(t, Config{}).Send(t.Context(), &Request{Target: target, Event: e}, Binary, testTimeout)
		if n := <-read; res.Err != nil || n != beyondSockets {
			t.Errorf("%s: the step read %d of %d bytes: %v", name, n, beyondSockets, res.Err)
		}
	}
}

func TestAStepThatAcceptsAndNeverReadsHasAccepted(t *testing.T) {
	t.Parallel()
	stay := func(io.Reader) { <-t.Context().Done() }
	for name, c := range map[string]struct {
		then    func(io.Reader)
		timeout time.Duration
	}{
		"it hangs up":           {func(io.Reader) { time.Sleep(lingerStall / 2) }, time.Hour},
		"it stays":              {stay, time.Hour},
		"its timeout is sooner": {stay, lingerStall},
	} {
		e := &event.Event{ID: "1", Source: "/s", Type: "t", Data: make([]byte, beyondSockets)}
		res := newClient(t, Config{}).Send(t.Context(), &Request{Target: acceptingFirst(t, c.then), Event: e}, Binary, c.timeout)
		if res.Err != nil || res.Status != http.StatusAccepted {
			t.Errorf("%s: status %d, %v", name, res.Status, res.Err)
		}
	}
}

// corruptAtEnd is a payload whose last byte cannot be read.
type corruptAtEnd int64

func (p corruptAtEnd) Size() int64 { return int64(p) }

func (p corruptAtEnd) Open(context.Context) (io.ReadCloser, error) {
	return io.NopCloser(io.MultiReader(bytes.NewReader(make([]byte, p-1)), iotest.ErrReader(errors.New("wrong checksum")))), nil
}

func TestAStepThatAcceptsFirstHasNotGotDataThatCannotBeRead(t *testing.T) {
	t.Parallel()
	target := acceptingFirst(t, func(body io.Reader) {
		time.Sleep(200 * time.Millisecond)
		_, _ = io.Copy(io.Discard, body)
	})
	e := &event.Event{ID: "1", Source: "/s", Type: "t", Payload: corruptAtEnd(beyondSockets)}
	if res := newClient(t, Config{}).Send(t.Context(), &Request{Target: target, Event: e}, Binary, testTimeout); !errors.Is(res.Err, ErrPayload) {
		t.Errorf("status %d, %v", res.Status, res.Err)
	}
}

func TestAStepThatStillReadsWhenItsAttemptIsEndedHasNotGotTheEvent(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	target := acceptingFirst(t, func(io.Reader) {
		time.Sleep(200 * time.Millisecond)
		cancel()
		<-t.Context().Done()
	})
	e := &event.Event{ID: "1", Source: "/s", Type: "t", Data: make([]byte, beyondSockets)}
	if res := newClient(t, Config{}).Send(ctx, &Request{Target: target, Event: e}, Binary, testTimeout); !errors.Is(res.Err, context.Canceled) {
		t.Errorf("status %d, %v", res.Status, res.Err)
	}
}

// The step blocks while echoing its input, because the client does not read a body that is not an event. Send must still return early.
func TestAStepThatEchoesDataAsNoEventDoesNotUseUpItsTimeout(t *testing.T) {
	t.Parallel()
	onBoth(t, func(t *testing.T, tr transport) {
		target := tr.serve(t, func(w http.ResponseWriter, r *http.Request) {
			_ = http.NewResponseController(w).EnableFullDuplex()
			w.WriteHeader(http.StatusAccepted)
			_, _ = io.Copy(struct{ io.Writer }{w}, r.Body)
		})
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()
		e := &event.Event{ID: "1", Source: "/s", Type: "t", Data: make([]byte, beyondSockets)}
		if res := newClient(t, Config{}).Send(ctx, &Request{Target: target, Event: e}, Binary, time.Hour); res.Err != nil || ctx.Err() != nil {
			t.Errorf("status %d, %v, %v", res.Status, res.Err, ctx.Err())
		}
	})
}
