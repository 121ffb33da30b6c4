package egress

import (
	"crypto/tls"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
)

func TestWhichAddressesNoCallReaches(t *testing.T) {
	t.Parallel()
	for address, want := range map[string]error{
		"169.254.1.2:80": ErrForbidden, "[::ffff:169.254.1.2]:80": ErrForbidden, "[fe80::1%eth0]:80": ErrForbidden,
		"[fd00:ec2::254]:80": ErrForbidden, "10.0.0.1:80": nil, "127.0.0.1:80": nil, "[fd00::1]:80": nil,
	} {
		if err := new(Config).mayCall(netip.MustParseAddrPort(address)); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", address, err, want)
		}
	}
}

func refuseAll(netip.AddrPort) error { return errors.New("not there") }

func TestACallIsRefusedByItsResolvedAddressAlthoughEventsHaveAConnection(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(http.Handler) *httptest.Server{"lean": httptest.NewServer, "full": httptest.NewTLSServer} {
		var requests atomic.Int32
		server := start(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) }))
		defer server.Close()
		client := New(Config{RefuseCalls: refuseAll, TLS: func(string) (*tls.Config, error) {
			cfg := server.Client().Transport.(*http.Transport).TLSClientConfig
			if cfg != nil {
				cfg = &tls.Config{RootCAs: cfg.RootCAs, ServerName: "example.com"} // the name in the test's certificate
			}
			return cfg, nil
		}})
		defer client.Close()
		u, _ := url.Parse(strings.Replace(server.URL, "127.0.0.1", "localhost", 1))
		e := &event.Event{SpecVersion: "1.0", ID: "1", Source: "s", Type: "t"}
		if res := client.Send(t.Context(), &Request{Target: &Target{URL: u.String()}, Event: e}, Binary, time.Minute); res.Err != nil {
			t.Fatalf("%s: the event: %v", name, res.Err)
		}
		for _, once := range []bool{false, true} {
			_, res := client.Call(t.Context(), &Call{Method: http.MethodGet, URL: u, Request: Request{Once: once}}, time.Minute)
			if !errors.Is(res.Err, ErrForbidden) || ServerGone(res) || requests.Load() != 1 {
				t.Errorf("%s, once %v: got %v, and the server has had %d requests", name, once, res.Err, requests.Load())
			}
		}
	}
}

func TestAProxyGetsCallsUnlessTheirURLHasAForbiddenAddress(t *testing.T) {
	t.Parallel()
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Seen", r.Header.Get(CallHeader))
	}))
	defer proxy.Close()
	at, _ := url.Parse(proxy.URL)
	client := New(Config{RefuseCalls: refuseAll, Proxy: http.ProxyURL(at)})
	defer client.Close()
	named := &url.URL{Scheme: "http", Host: "localhost:" + at.Port()}
	if response, res := client.Call(t.Context(), &Call{Method: http.MethodGet, URL: named}, time.Minute); res.Err != nil || response.Header["seen"] == "" {
		t.Errorf("by name: got %+v, %v", response, res.Err)
	}
	if _, res := client.Call(t.Context(), &Call{Method: http.MethodGet, URL: at}, time.Minute); !errors.Is(res.Err, ErrForbidden) {
		t.Errorf("by address: got %v", res.Err)
	}
}
