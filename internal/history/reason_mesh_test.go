package history_test

import (
	"context"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// If a Kubernetes Service resets the connection, the reason must hint at mTLS. The server imitates a mesh proxy that requires mTLS.
func TestAResetByAServiceNamesTheMesh(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			_, _ = c.Read(make([]byte, 1))
			c.Close()
		}
	}()
	client := egress.New(egress.Config{
		Proxy: func(*http.Request) (*url.URL, error) { return nil, nil },
		Dial:  func(context.Context, string, string) (net.Conn, error) { return net.Dial("tcp", l.Addr().String()) },
	})
	defer client.Close()
	for address, want := range map[string]bool{"http://pay.shop.svc.cluster.local/x": true, "http://pay.shop.svc:8080": true, "http://pay.example": false} {
		res := client.Send(t.Context(), &egress.Request{
			Target: &egress.Target{URL: address}, Event: &event.Event{SpecVersion: "1.0", ID: "1", Source: "/s", Type: "t"},
		}, egress.Binary, time.Minute)
		got := history.Reason(res.Status, res.Err.Error(), string(res.Body))
		if !strings.HasPrefix(got, "it closed the connection without an answer") || strings.Contains(got, "mesh") != want {
			t.Errorf("%s: %s", address, got)
		}
	}
}

func TestEnvoysOwnAnswerIsNotTakenForTheSteps(t *testing.T) {
	t.Parallel()
	const answer = "upstream connect error or disconnect/reset before headers. retried and the latest reset reason: connection termination"
	if got, want := history.Reason(503, "not a success: status 503", answer), "answered 503: its proxy got no answer from it (connection termination)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
