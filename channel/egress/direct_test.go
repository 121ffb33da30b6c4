package egress

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"net/url"
	"sync"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// serverGroup is a set of servers behind one host, picked round-robin.
type serverGroup struct {
	host    string
	headers []event.Attribute

	mu        sync.Mutex
	addresses []string
	asked     int
	lost      []string // servers reported as lost, in order
	done      int
}

func (b *serverGroup) choose(host string, _ *event.Event) Server {
	b.mu.Lock()
	defer b.mu.Unlock()
	if host != b.host || len(b.addresses) == 0 {
		return nil
	}
	b.asked++
	return chosen{b, b.addresses[(b.asked-1)%len(b.addresses)]}
}

type chosen struct {
	*serverGroup
	address string
}

func (c chosen) Address() string            { return c.address }
func (c chosen) Headers() []event.Attribute { return c.headers }
func (c chosen) Done(lost bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.done++
	if lost {
		c.serverGroup.lost = append(c.serverGroup.lost, c.address)
	}
}

func hostOf(t *testing.T, target *Target) string {
	t.Helper()
	u, err := url.Parse(target.URL)
	if err != nil {
		t.Fatal(err)
	}
	return u.Host
}

// gateway starts a server for a step's URL. The returned function counts the events that it received.
func gateway(t *testing.T) (*Target, func() int) {
	t.Helper()
	var mu sync.Mutex
	n := 0
	return transports[0].serve(t, func(w http.ResponseWriter, _ *http.Request) {
			mu.Lock()
			defer mu.Unlock()
			n++
			w.WriteHeader(http.StatusAccepted)
		}), func() int {
			mu.Lock()
			defer mu.Unlock()
			return n
		}
}

func TestAServerBehindTheURLGetsWhatTheURLWould(t *testing.T) {
	t.Parallel()
	const size = 1 << 20
	for name, payload := range map[string]event.Payload{"in memory": nil, "stored": &heldPayload{size: size}} {
		target, passed := gateway(t)
		type got struct {
			host, uri string
			header    http.Header
			size      int
		}
		came := make(chan got, 1)
		server := transports[0].serve(t, func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			came <- got{r.Host, r.RequestURI, r.Header, len(body)}
			w.WriteHeader(http.StatusAccepted)
		})
		b := &serverGroup{
			host: hostOf(t, target), addresses: []string{hostOf(t, server)},
			headers: []event.Attribute{{Name: "knative-serving-revision", Value: "b"}},
		}
		r := request(target)
		r.Extra = []event.Attribute{{Name: "x-own", Value: "1"}}
		r.Event.Transport = append(r.Event.Transport, event.Attribute{Name: "knative-serving-revision", Value: "a"})
		if r.Event.Payload = payload; payload != nil {
			r.Event.Data = nil
		}
		wantDelivered(t, newClient(t, Config{Direct: b.choose}).Send(t.Context(), r, Binary, testTimeout))
		seen := wait(t, came, "the event")
		if seen.host != b.host || seen.uri != "/path?q=1" || int64(seen.size) != r.Event.Size() {
			t.Errorf("%s: host %q, %q, %d bytes", name, seen.host, seen.uri, seen.size)
		}
		if v := seen.header["Knative-Serving-Revision"]; len(v) != 1 || v[0] != "b" {
			t.Errorf("%s: the server's own header is %q", name, v)
		}
		if seen.header.Get("X-Own") != "1" || seen.header.Get("Prefer") != "reply" || seen.header.Get("Traceparent") != "p" {
			t.Errorf("%s: headers %v", name, seen.header)
		}
		if passed() != 0 || b.done != 1 || len(b.lost) != 0 {
			t.Errorf("%s: %d events by the URL, %d uses ended, lost %v", name, passed(), b.done, b.lost)
		}
		if n := len(r.Event.Transport); n != 4 {
			t.Errorf("%s: the event was changed: it has %d headers", name, n)
		}
	}
}

// Requests that are not for a step, or that need TLS or a proxy, are sent to the URL.
func TestOnlyStepsAreCalledDirectly(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*Config, *Request){
		"a dead letter":      func(_ *Config, r *Request) { r.PreferReply = false },
		"an unknown host":    func(c *Config, _ *Request) { c.Direct = (&serverGroup{host: "other"}).choose },
		"nobody to be asked": func(c *Config, _ *Request) { c.Direct = nil },
		"a payload where a proxy serves the pods": func(c *Config, r *Request) {
			r.Event.Data, r.Event.Payload = nil, &heldPayload{size: 10}
			host := hostOf(t, r.Target)
			c.Proxy = func(r *http.Request) (*url.URL, error) {
				if r.URL.Host == host {
					return nil, nil
				}
				return url.Parse("http://proxy.invalid")
			}
		},
	} {
		target, passed := gateway(t)
		b := &serverGroup{host: hostOf(t, target), addresses: []string{unusedAddress(t)}}
		c, r := Config{Direct: b.choose}, request(target)
		change(&c, r)
		wantDelivered(t, newClient(t, c).Send(t.Context(), r, Binary, testTimeout))
		if passed() != 1 || len(b.lost) != 0 || b.done != b.asked {
			t.Errorf("%s: %d events by the URL, lost %v, %d uses ended of %d", name, passed(), b.lost, b.done, b.asked)
		}
	}
}

// An unreachable server has not seen the event, so the attempt continues at another server.
func TestAnAttemptGoesOnWhereAServerIsGone(t *testing.T) {
	t.Parallel()
	target, passed := gateway(t)
	came := make(chan string, 1)
	server := transports[0].serve(t, func(w http.ResponseWriter, r *http.Request) {
		came <- r.Host
		w.WriteHeader(http.StatusAccepted)
	})
	gone := unusedAddress(t)
	b := &serverGroup{host: hostOf(t, target), addresses: []string{gone, hostOf(t, server)}}
	cl := newClient(t, Config{Direct: b.choose})
	wantDelivered(t, send(t, cl, target))
	wait(t, came, "the event at the other server")
	if len(b.lost) != 1 || b.lost[0] != gone || b.done != 2 {
		t.Errorf("lost %v, %d uses ended", b.lost, b.done)
	}
	b.mu.Lock()
	b.addresses = []string{gone}
	b.mu.Unlock()
	res := send(t, cl, target)
	wantDelivered(t, res)
	if passed() != 1 || res.Busy || len(b.lost) != 1+maxLost {
		t.Errorf("%d events by the URL, busy %v, lost %v", passed(), res.Busy, b.lost)
	}
}

// A server closes its idle connections and stops listening, like a terminating pod. The next event must still be delivered.
func TestAServerThatEndedSinceTheLastEventIsNoAttempt(t *testing.T) {
	t.Parallel()
	target, passed := gateway(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusAccepted) })}
	ended := make(chan error, 1)
	go func() { ended <- s.Serve(l) }()
	b := &serverGroup{host: hostOf(t, target), addresses: []string{l.Addr().String()}}
	cl := newClient(t, Config{Direct: b.choose})
	wantDelivered(t, send(t, cl, target))
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	wait(t, ended, "the server to end")
	wantDelivered(t, send(t, cl, target))
	if passed() != 1 || len(b.lost) == 0 {
		t.Errorf("%d events by the URL, lost %v", passed(), b.lost)
	}
}

// A server that hangs up may have seen the event, so this counts as an attempt, just as it does via the URL.
func TestAServerThatHangsUpIsAnAttempt(t *testing.T) {
	t.Parallel()
	target, passed := gateway(t)
	server := transports[0].raw(t, func(_ int, _ net.Conn, r *bufio.Reader) { readRequest(r) })
	b := &serverGroup{host: hostOf(t, target), addresses: []string{hostOf(t, server)}}
	wantNoAnswer(t, send(t, newClient(t, Config{Direct: b.choose}), target))
	if passed() != 0 || len(b.lost) != 1 {
		t.Errorf("%d events by the URL, lost %v", passed(), b.lost)
	}
}

// If the caller cancels an attempt, the server must not be reported as unreachable.
func TestAnAttemptThatTheCallerEndsLosesNoServer(t *testing.T) {
	t.Parallel()
	target, passed := gateway(t)
	ctx, cancel := context.WithCancel(t.Context())
	server := transports[0].serve(t, func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		cancel()
		<-r.Context().Done()
	})
	b := &serverGroup{host: hostOf(t, target), addresses: []string{hostOf(t, server)}}
	res := newClient(t, Config{Direct: b.choose}).Send(ctx, request(target), Binary, testTimeout)
	if res.Err == nil || passed() != 0 || len(b.lost) != 0 || b.done != 1 {
		t.Errorf("%v, %d events by the URL, lost %v, %d uses ended", res.Err, passed(), b.lost, b.done)
	}
}
