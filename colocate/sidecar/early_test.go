package sidecar

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/colocate/wire"
)

// refusingEarly answers 413 without reading the request body, and resets the connection.
func refusingEarly(length string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		c, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			return
		}
		io.WriteString(c, "HTTP/1.1 413 Content Too Large\r\nConnection: close\r\n"+length+"\r\ntoo large")
		c.(*net.TCPConn).SetLinger(0)
		c.Close()
	}
}

// A step refuses a large event while it is still being sent. The failing write races with the answer, so each case is repeated.
func TestAnEarlyRefusalOfALargeEventIsPassedBack(t *testing.T) {
	t.Parallel()
	client := egress.New(egress.Config{})
	defer client.Close()
	e := &event.Event{SpecVersion: "1.0", ID: "1", Source: "/s", Type: "t", Data: make([]byte, 6<<20)}
	for _, length := range []string{"Content-Length: 9\r\n", ""} {
		p := newPod(t, withNames(), newStepServer(t, refusingEarly(length)))
		for i := range 30 {
			r := client.Send(t.Context(), &egress.Request{Target: &egress.Target{URL: p.url + "/a"}, Event: e}, egress.Binary, testTimeout)
			if r.Status != 413 || string(r.Body) != "too large" {
				t.Fatalf("call %d without a slip, %q: status %d, %q, %v", i, length, r.Status, r.Body, r.Err)
			}
			a, err := p.do(p.request(t.Context(), bytes.NewReader(e.Data), noLimits))
			if err != nil {
				t.Fatal(err)
			}
			if o := a.Outcome; o.Reason != wire.Status || o.Seen.Status != 413 {
				t.Fatalf("chain %d, %q: %+v", i, length, o)
			}
		}
	}
}

func TestEveryStepOfAChainGetsEveryLineOfBaggage(t *testing.T) {
	t.Parallel()
	got := make(chan string, 2)
	step := func(w http.ResponseWriter, r *http.Request) {
		got <- strings.Join(r.Header["Baggage"], ",")
		answerer("x")(w, r)
	}
	p := newPod(t, nil, newStepServer(t, step), newStepServer(t, step))
	req := p.request(t.Context(), strings.NewReader("x"), noLimits)
	req.Header["Baggage"] = []string{"a=1", "b=2"}
	a, err := p.do(req)
	if err != nil {
		t.Fatal(err)
	}
	if seen := fmt.Sprintln(<-got, <-got, a.header["Baggage"]); seen != "a=1,b=2 a=1,b=2 [a=1 b=2]\n" {
		t.Errorf("the steps and the dispatcher got %s", seen)
	}
}

func TestInAStepwiseChainNoStepGetsHalfAnAnswer(t *testing.T) {
	t.Parallel()
	second := newReader()
	p := newPod(t, func(c *Config) { c.Memory = 256 << 20 },
		newStepServer(t, inHalves(func() { panic(http.ErrAbortHandler) })), second.step(t, 0, answerer("end")))
	limits := noLimits
	limits.Stepwise = true
	p.post("x", limits).want(t, wire.Spilled, wire.Unreachable, 0, 0, "-")
	if len(second.began) > 0 {
		t.Error("the second step was called")
	}
}

// When the sidecar answers 503 without having reached the step, it must say so. Only then may an at-most-once step be retried.
func TestASidecarSaysWhenItHasNotPassedARequestOn(t *testing.T) {
	t.Parallel()
	busy := newStepServer(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
	gone := newStepServer(t, nil)
	p := newPod(t, withNames(), busy, gone)
	gone.Close()
	client := egress.New(egress.Config{})
	defer client.Close()
	e := &event.Event{SpecVersion: "1.0", ID: "1", Source: "/s", Type: "t"}
	for path, want := range map[string]bool{"/a": false, "/b": true} {
		r := client.Send(t.Context(), &egress.Request{Target: &egress.Target{URL: p.url + path}, Event: e, Once: true}, egress.Binary, testTimeout)
		if r.Status != http.StatusServiceUnavailable || errors.Is(r.Err, egress.ErrNotSent) != want {
			t.Errorf("%s: status %d, %v", path, r.Status, r.Err)
		}
	}
}
