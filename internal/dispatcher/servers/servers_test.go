package servers

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/colocate/balance"
)

// world is a Client with a View, on a network of pipes. A call takes a second, unless its server has a status.
type world struct {
	*View
	t      *testing.T
	client *egress.Client
	target egress.Target
	conns  chan net.Conn
	sends  sync.WaitGroup
	step   http.HandlerFunc // if set, answers all calls

	mu                             sync.Mutex
	status, dials, got, busy, most map[string]int // by host; the status -1 refuses connections
}

type pipe struct {
	net.Conn
	host string
}

func (p pipe) RemoteAddr() net.Addr { return &net.UnixAddr{Name: p.host} }

type listener chan net.Conn

func (l listener) Addr() net.Addr { return nil }
func (l listener) Close() error   { close(l); return nil }
func (l listener) Accept() (net.Conn, error) {
	if c, ok := <-l; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

func inWorld(t *testing.T, perPod int, pods string, f func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{
			View: NewView(slog.New(slog.DiscardHandler)), t: t, target: egress.Target{URL: "http://url", MaxInFlightPerPod: perPod}, conns: make(chan net.Conn),
			status: map[string]int{}, dials: map[string]int{}, got: map[string]int{}, busy: map[string]int{}, most: map[string]int{},
		}
		w.dial = func(_ context.Context, _, address string) (net.Conn, error) {
			host, _, _ := net.SplitHostPort(address)
			if w.add(w.dials, host, 1); w.add(w.status, host, 0) < 0 {
				return nil, &net.OpError{Op: "dial", Err: errors.New("refused")}
			}
			ours, theirs := net.Pipe()
			w.conns <- pipe{theirs, host}
			return ours, nil
		}
		w.client = egress.New(egress.Config{Replicas: w.Replicas, Dial: w.dial, Proxy: http.ProxyURL(nil)})
		server := &http.Server{Handler: w}
		go server.Serve(listener(w.conns))
		defer func() { w.client.Close(); w.Close(); server.Close() }()
		w.has(pods)
		f(w)
	})
}

func (w *world) add(to map[string]int, host string, n int) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	to[host] += n
	w.most[host] = max(w.most[host], w.busy[host])
	return to[host]
}

func (w *world) ServeHTTP(rw http.ResponseWriter, r *http.Request) {
	w.add(w.got, r.RemoteAddr, 1)
	if w.step != nil {
		w.step(rw, r)
		return
	}
	if status := w.add(w.status, r.RemoteAddr, 0); status > 0 {
		rw.WriteHeader(status)
		return
	}
	w.add(w.busy, r.RemoteAddr, 1)
	time.Sleep(time.Second)
	w.add(w.busy, r.RemoteAddr, -1)
}

// has gives the Service a pod for each letter.
func (w *world) has(letters string) {
	s := Service{ID: "s", Origins: []egress.Origin{w.target.Origin()}}
	for name := range strings.SplitSeq(letters, "") {
		s.Pods = append(s.Pods, Pod{ID: name, Name: name, Address: name + ":80"})
	}
	w.Set([]Service{s})
}

func send(c *egress.Client, t *egress.Target, timeout time.Duration) egress.Result {
	e := &event.Event{SpecVersion: "1.0", ID: rand.Text(), Source: "/s", Type: "t", Attributes: []event.Attribute{{Name: "partitionkey", Value: "k"}}}
	return c.Send(context.Background(), &egress.Request{Target: t, PreferReply: true, Event: e}, egress.Binary, timeout)
}

// start sends n events with a gap. Each must get an answer, within a timeout that leaves no room for waiting.
func (w *world) start(n int, gap time.Duration) {
	for range n {
		w.sends.Go(func() {
			if res := send(w.client, &w.target, 1500*time.Millisecond); res.Status == 0 {
				w.t.Error(res.Err)
			}
		})
		synctest.Wait()
		time.Sleep(gap)
	}
}

// want waits for all events, and checks and clears some counts.
func (w *world) want(counts map[string]int, want string) {
	w.t.Helper()
	w.sends.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	if got := fmt.Sprint(counts); got != "map["+want+"]" {
		w.t.Errorf("got %s, want %s", got, want)
	}
	clear(counts)
}

func TestView_ChoosesAsTheSettingsSay(t *testing.T) {
	inWorld(t, 0, "ab", func(w *world) {
		w.start(2, 0)
		w.has("abcdefgh")
		w.start(6, 0)
		w.want(w.got, "a:1 b:1 c:1 d:1 e:1 f:1 g:1 h:1")
		_ = w.Use(balance.Maglev, false)
		w.start(4, 0)
		w.want(w.got, send(w.client, &w.target, time.Minute).Pod+":5")
		_ = w.Use(balance.Maglev, true)
		w.start(1, 0)
		w.want(w.got, "url:1")
	})
}

func TestView_LeavesOutAPodThatFailsQuicklyUnlessAllDo(t *testing.T) {
	for status, most := range map[int]int{500: 5, 404: 5, 503: 20} { // 503: ten calls while the pause doubles, and then one a second
		inWorld(t, 0, "abc", func(w *world) {
			w.add(w.status, "a", status)
			w.start(100, 100*time.Millisecond)
			if w.sends.Wait(); w.got["a"] > most || strings.Contains(w.Describe(&w.target).Pods[0].LeftOut, "again") != (status != 503) {
				t.Errorf("status %d: calls %v, %+v", status, w.got, w.Describe(&w.target))
			}
		})
	}
	inWorld(t, 0, "ab", func(w *world) {
		w.status["a"], w.status["b"] = 500, 500
		w.start(40, 0)
		if time.Sleep(time.Second); strings.Contains(fmt.Sprint(w.Describe(&w.target)), "failed") {
			t.Errorf("while all fail: %+v", w.Describe(&w.target))
		}
	})
}

func TestGroup_TriesAFailingPodWithOneCallOfABurst(t *testing.T) {
	inWorld(t, 0, "ab", func(w *world) {
		g := w.groups[w.target.Origin()]
		burst := func() (atA []egress.Replica) {
			for range 20 {
				if pod := g.Take("", 0); *pod.Name() == "a" {
					atA = append(atA, pod)
				} else {
					defer pod.End(egress.Healthy)
				}
			}
			return atA
		}
		for _, pod := range burst() {
			pod.End(egress.Overloaded)
		}
		time.Sleep(2 * maxRest)
		trials := burst()
		if len(trials) != 1 {
			w.t.Fatalf("after its pause the failing pod got %d calls of 20", len(trials))
		}
		trials[0].End(egress.Healthy)
		time.Sleep(2 * maxRest)
		if got := len(burst()); got != 10 {
			w.t.Errorf("once it was healthy the pod got %d calls of 20", got)
		}
	})
}

func TestView_TriesOtherPodsAndThenTheURL(t *testing.T) {
	for perPod, most := range []string{"a:0 b:0 url:3", "a:0 b:0 url:1"} {
		inWorld(t, perPod, "ab", func(w *world) {
			w.status["a"], w.status["b"] = -1, -1
			w.start(3, 0)
			w.want(w.got, "url:3")
			w.want(w.most, most)
			w.add(w.status, "b", 1)
			time.Sleep(2 * maxRedial)
			w.start(3, 0)
			w.want(w.got, "b:3")
		})
	}
}

func TestGroup_KeepsItsLimitWhilePodsComeAndGo(t *testing.T) {
	inWorld(t, 2, "ab", func(w *world) {
		w.start(16, 0)
		w.has("b") // a is busy, and fails its readiness probe for a moment
		w.has("abcd")
		w.want(w.got, "a:4 b:4 c:4 d:4")
		w.want(w.most, "a:2 b:2 c:2 d:2")
		w.has("")
		if res := send(w.client, &w.target, time.Minute); !egress.FoundNoPlace(&res) || !res.Busy || w.client.Turn(w.t.Context(), &w.target) {
			t.Errorf("without a pod: %+v", res)
		}
		if time.AfterFunc(time.Second, func() { w.has("e") }); !w.client.Turn(w.t.Context(), &w.target) {
			t.Error("a new pod gives no turn")
		}
		w.Set(nil)
		w.start(5, 0)
		w.want(w.most, "url:2")
	})
}

func TestGroup_KeepsItsLimitWhenItsURLChanges(t *testing.T) {
	inWorld(t, 1, "ab", func(w *world) {
		w.start(3, 0)
		edited := egress.Target{URL: "http://b", MaxInFlightPerPod: 1}
		w.Set([]Service{{ID: "s", Origins: []egress.Origin{edited.Origin()}, Pods: []Pod{{ID: "b", Address: "b:80"}}}})
		w.start(1, 0) // the table changes after the View
		send(w.client, &edited, time.Minute)
		w.want(w.most, "a:1 b:1")
	})
}

func TestClient_RenewsOnlyConnectionsToURLs(t *testing.T) {
	for _, row := range [][3]string{{"http://url", "a", "a:1"}, {"http://url", "", "url:4"}, {"http://user@url", "a", "a:1"}, {"http://user@url", "", "url:3"}} {
		inWorld(t, 0, row[1], func(w *world) {
			w.target.URL = row[0] // a user name in the URL makes the Client use net/http
			w.start(15, 2*time.Second)
			w.want(w.dials, row[2])
		})
	}
}

func TestClient_ChecksAPodAsItWouldTheURL(t *testing.T) {
	pod := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, r.Host) }))
	defer pod.Close()
	v, roots := NewView(slog.Default()), x509.NewCertPool()
	defer v.Close()
	roots.AddCert(pod.Certificate()) // for example.com and 127.0.0.1
	for _, row := range []struct{ scheme, name, want string }{
		{"https", "example.com", "<nil> pod example.com"}, {"https", "other.invalid", "not other.invalid"}, {"https", "", "forbidden"}, {"http", "", "forbidden"},
	} {
		_, port, _ := net.SplitHostPort(pod.Listener.Addr().String())
		u := &url.URL{Scheme: row.scheme, Host: "localhost:" + port}
		v.Set(nil)
		v.Set([]Service{{Origins: []egress.Origin{{Host: "localhost", Port: port}}, Pods: []Pod{{ID: "p", Name: "pod", Address: pod.Listener.Addr().String(), Host: row.name}}}})
		c := egress.New(egress.Config{
			Replicas: v.Replicas, TLS: func(string) (*tls.Config, error) { return &tls.Config{RootCAs: roots}, nil },
			RefuseCalls: func(netip.AddrPort) error { return map[string]error{"": errors.New("forbidden")}[row.name] },
		})
		answer, res := c.Call(t.Context(), &egress.Call{Method: http.MethodGet, URL: u, MaxAnswer: 100}, time.Minute)
		if got := fmt.Sprintf("%v %s %s", res.Err, res.Pod, cmp.Or(answer, new(egress.Response)).Body); !strings.Contains(got, row.want) || res.Pod != "pod" {
			t.Errorf("%v: got %s", row, got)
		}
		c.Close()
	}
}

func TestResolver_CountsTheAddressesOfOneFamily(t *testing.T) {
	inWorld(t, 1, "", func(w *world) {
		r, answers := NewResolver(w.View), make(chan string, 1)
		r.lookup = func(context.Context, string, string) (all []netip.Addr, _ error) {
			for text := range strings.FieldsSeq(<-answers) {
				ip, err := netip.ParseAddr(text)
				if all = append(all, ip); err != nil {
					return nil, &net.DNSError{IsNotFound: text == "gone"}
				}
			}
			return all, nil
		}
		defer close(answers)
		r.Set([]Declared{{Service{Origins: []egress.Origin{w.target.Origin()}, Pods: []Pod{{Address: "url:80"}}}, true}})
		go r.Run(w.t.Context())
		for _, row := range [][2]string{{"::1 127.0.0.2 ::ffff:127.0.0.1", "2"}, {"silent", "2"}, {"::1", "1"}, {"gone", "0"}} {
			answers <- row[0]
			if time.Sleep(2 * lookupPause); fmt.Sprint(w.Replicas(w.target.Origin(), true).Len()) != row[1] {
				t.Errorf("%v: %+v", row, w.Describe(&w.target))
			}
		}
	})
}

func TestResolver_KeepsTheLimitWhenTheFirstAddressGoes(t *testing.T) {
	inWorld(t, 1, "", func(w *world) {
		r, pods := NewResolver(w.View), []Pod{{Address: "127.0.0.1:80"}, {Address: "127.0.0.2:80"}}
		r.Set([]Declared{{Service{ID: "x", Origins: []egress.Origin{w.target.Origin()}, Pods: pods}, true}})
		w.start(2, 0)
		edited := egress.Target{URL: "http://127.0.0.2", MaxInFlightPerPod: 1}
		r.Set([]Declared{{Service{ID: "x", Origins: []egress.Origin{edited.Origin()}, Pods: pods[1:]}, true}})
		send(w.client, &edited, time.Minute)
		w.want(w.most, "127.0.0.1:1 127.0.0.2:1")
	})
}

func TestResolver_TwoNamesAtOneGatewayAreWokenAndCalled(t *testing.T) {
	inWorld(t, 1, "", func(w *world) {
		r, seen := NewResolver(w.View), map[string]int{}
		w.step = func(_ http.ResponseWriter, r *http.Request) {
			w.add(seen, r.Method+"-"+r.Host, 1)
			time.Sleep(time.Second)
		}
		r.lookup = func(context.Context, string, string) ([]netip.Addr, error) {
			return []netip.Addr{netip.IPv6Loopback()}, nil
		}
		r.Set([]Declared{{Service{Origins: []egress.Origin{w.target.Origin()}, Pods: []Pod{{Address: "a:80", Host: "a"}, {Address: "b:80", Host: "b"}}}, true}})
		go r.Run(w.t.Context())
		synctest.Wait()
		w.target.Wake = "/healthz"
		if err := w.client.Wake(w.t.Context(), &w.target, egress.Activator{}); err != nil {
			t.Error(err)
		}
		w.start(2, 0)
		w.want(seen, "GET-a:1 GET-b:1 POST-a:1 POST-b:1")
	})
}

func TestClient_RenewsFewConnectionsASecond(t *testing.T) {
	for _, address := range []string{"http://url", "http://user@url"} {
		inWorld(t, 0, "", func(w *world) {
			const callers, seconds = 100, 30
			w.target.URL = address
			for i := range callers {
				w.sends.Go(func() {
					time.Sleep(time.Duration(i) * time.Second / callers)
					for range seconds {
						send(w.client, &w.target, time.Minute)
					}
				})
			}
			w.sends.Wait()
			if renewed := w.dials["url"] - callers; renewed < callers/2 || renewed > 5*seconds {
				t.Errorf("%s: %d connections were renewed in %d s", address, renewed, seconds)
			}
		})
	}
}

// BenchmarkTake measures the cost of choosing a pod in the worst case, when all pods are busy.
func BenchmarkTake(b *testing.B) {
	for _, n := range []int{1, 4, 100} {
		b.Run(fmt.Sprint(n, "-pods"), func(b *testing.B) {
			v, s := NewView(slog.Default()), Service{Origins: []egress.Origin{{Host: "step.default.svc.cluster.local", Port: "80"}}}
			for i := range n {
				s.Pods = append(s.Pods, Pod{ID: fmt.Sprint(i)})
			}
			v.Set([]Service{s})
			for range n {
				v.Replicas(s.Origins[0], false).Take("", 0)
			}
			b.ReportAllocs()
			for b.Loop() {
				v.Replicas(s.Origins[0], false).Take("", 0).End(egress.Healthy)
			}
		})
	}
}
