package history_test

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// Malformed responses must get a readable reason. The test uses the real HTTP client, because Reason matches its error texts.
func TestNonsenseIsSaidInWords(t *testing.T) {
	t.Parallel()
	for answer, want := range map[string]string{
		"hello there\r\n\r\n": history.NotHTTP,
		"hello\r\n\r\n":       history.NotHTTP,
		"":                    "it closed the connection without an answer",
	} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				if r, err := http.ReadRequest(bufio.NewReader(c)); err == nil {
					_, _ = io.Copy(io.Discard, r.Body)
					_, _ = io.WriteString(c, answer)
				}
				c.Close()
			}
		}()
		client := egress.New(egress.Config{})
		res := client.Send(t.Context(), &egress.Request{
			Target: &egress.Target{URL: "http://" + l.Addr().String()}, Event: &event.Event{SpecVersion: "1.0", ID: "1", Source: "/s", Type: "t"},
		}, egress.Binary, time.Minute)
		client.Close()
		l.Close()
		if res.Err == nil {
			t.Fatalf("%q is a success", answer)
		}
		if got := history.Reason(res.Status, res.Err.Error(), string(res.Body)); got != want {
			t.Errorf("%q: got %q, want %q", answer, got, want)
		}
	}
}
