package serve

import (
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/kube/direct"
)

// A dispatcher must never deliver an event to a loopback address, however it is spelled. Such a request could reach its own admin
// server, which trusts loopback callers on the assumption that they came through kubectl port-forward.
func TestADispatcherInAPodCallsNobodyOnLoopback(t *testing.T) {
	var calls atomic.Int64
	step := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		calls.Add(1)
		w.WriteHeader(http.StatusAccepted)
	}))
	defer step.Close()
	elsewhere := httptest.NewServer(http.RedirectHandler(step.URL, http.StatusTemporaryRedirect))
	defer elsewhere.Close()
	_, port, err := net.SplitHostPort(step.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	client := func(pod string) *egress.Client {
		p := &process{Config: Config{Pod: pod}, router: direct.New("", slog.New(slog.DiscardHandler))}
		c := p.egress()
		c.TLS = nil // the test has no trust bundles
		out := egress.New(c)
		t.Cleanup(out.Close)
		return out
	}
	inPod, alone := client("dispatcher-1"), client("")
	for _, host := range []string{"127.0.0.1", "127.8.8.8", "localhost", "0.0.0.0", "[::ffff:127.0.0.1]", "[::ffff:7f00:1]", "[::1]", "[::]"} {
		for way, size := range map[string]int{"small": 1, "large": 3 << 20} { // exercises both our own HTTP client and net/http
			r := &egress.Request{
				Target: &egress.Target{URL: "http://" + host + ":" + port + "/debug"}, PreferReply: true,
				Event: &event.Event{Data: make([]byte, size), Attributes: []event.Attribute{
					{Name: "specversion", Value: "1.0"}, {Name: "id", Value: "1"}, {Name: "type", Value: "t"}, {Name: "source", Value: "s"},
				}},
			}
			res := inPod.Send(t.Context(), r, egress.Binary, 10*time.Second)
			if !errors.Is(res.Err, egress.ErrDial) || !strings.Contains(res.Err.Error(), "is the dispatcher's own pod") || calls.Load() != 0 {
				t.Errorf("%s, %s: a pod calls itself: %d, %v", host, way, res.Status, res.Err)
			}
			if host == "127.8.8.8" || host == "[::1]" || host == "[::]" {
				continue // skip the successful call below, because the test server listens only on 127.0.0.1
			}
			if res := alone.Send(t.Context(), r, egress.Binary, 10*time.Second); res.Err != nil || calls.Swap(0) != 1 {
				t.Errorf("%s, %s: a dispatcher that is no pod cannot call its step: %v", host, way, res.Err)
			}
		}
	}
	r := &egress.Request{Target: &egress.Target{URL: elsewhere.URL}, Event: &event.Event{}}
	if res := alone.Send(t.Context(), r, egress.Binary, 10*time.Second); res.Status != http.StatusTemporaryRedirect || calls.Load() != 0 {
		t.Errorf("a redirect is followed: %d, %v", res.Status, res.Err)
	}
}

func TestAProxyInThePodIsCalled(t *testing.T) {
	var calls atomic.Int64
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		calls.Add(1)
		w.WriteHeader(http.StatusAccepted)
	}))
	defer proxy.Close()
	by := func(*http.Request) (*url.URL, error) { return url.Parse(proxy.URL) }
	out := egress.New(egress.Config{Proxy: by, Refuse: refuseLoopback(by)})
	defer out.Close()
	r := &egress.Request{Target: &egress.Target{URL: "http://step.example"}, Event: &event.Event{}}
	if res := out.Send(t.Context(), r, egress.Binary, 10*time.Second); res.Status != http.StatusAccepted || calls.Load() != 1 {
		t.Errorf("status %d, %v", res.Status, res.Err)
	}
}
