package colocate

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/colocate/sidecar"
	"github.com/sidestep-dev/sidestep/colocate/wire"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// A Knative Service must not be contacted until there are steps to run in it. Its steps share one address, so the URL path
// selects the step, both through the sidecar and in a direct call.
func TestStepsOfOneAddressAreNamedByThePath(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b")
	p := startPod(t, "ns/pics", func(c *sidecar.Config) {
		c.Names = map[string]uint16{"a": w.steps[0].port, "b": w.steps[1].port}
	}, w.steps...)
	host := HostOf(p.url)
	w.m = Map{
		Services: []Service{{Name: "ns/pics/a", Hosts: []string{host + "/a"}}, {Name: "ns/pics/b", Hosts: []string{host + "/b"}}},
		Pods: []Pod{{
			ID: "ns/pics", UID: "ns/pics", Namespace: "ns", Sidecar: p.url, OnDemand: true,
			Ports: map[string]uint16{"ns/pics/a": w.steps[0].port, "ns/pics/b": w.steps[1].port},
		}},
	}
	for i, name := range []string{"/a", "/b/more?q=1"} {
		w.seq[i].Subscriptions[0].Subscriber = &egress.Target{URL: p.url + name}
	}
	w.apply()
	w.publish(ev("1"))
	w.settled()
	wantStoryInAnyOrder(t, w, "step a plain stored 200; reply a plain stored 202; step b plain stored 200: replied completed")
	await.For(w.t, "it is asked, and used", func() bool { return fmt.Sprint(w.usable()) == "[ns/pics]" })
	w.publish(ev("2"))
	w.settled()
	wantStory(t, w, "step a ns/pics stored 200; step b ns/pics colocated 200: completed")
	for i, want := range []string{"/", "/more?q=1"} {
		calls := w.steps[i].calls()
		if len(calls) != 2 {
			t.Fatalf("step %d was called %d times", i, len(calls))
		}
		plain, pod := calls[0], calls[1]
		if plain.URL.String() != want || pod.URL.String() != want || plain.Host != host || pod.Host != host {
			t.Errorf("step %d was called at %s%s, and in a chain at %s%s; want %s%s", i, plain.Host, plain.URL, pod.Host, pod.URL, host, want)
		}
	}
}

// firstOnly imitates Knative Serving's queue-proxy, which forwards only the first WriteHeader call, even for a 1xx status.
type firstOnly struct {
	http.ResponseWriter
	began bool
}

func (f *firstOnly) WriteHeader(status int) {
	if !f.began {
		f.began = true
		f.ResponseWriter.WriteHeader(status)
	}
}

func (f *firstOnly) Unwrap() http.ResponseWriter { return f.ResponseWriter }

func TestALongChainIsNotCutWhereOneSignOfLifeComesThrough(t *testing.T) {
	t.Parallel()
	w := newFixture(t, "a", "b")
	w.pods.quiet = 50 * time.Millisecond
	w.steps[1].answer = func(int, *http.Request) int {
		time.Sleep(10 * w.pods.quiet)
		return 0
	}
	p := startPod(t, "ns/pics", func(c *sidecar.Config) {
		c.Names = map[string]uint16{"a": w.steps[0].port, "b": w.steps[1].port}
		c.KeepAlive = w.pods.quiet / 10
	}, w.steps...)
	to, err := url.Parse(p.url)
	if err != nil {
		t.Fatal(err)
	}
	serving := httputil.NewSingleHostReverseProxy(to)
	serving.FlushInterval = -1
	proxy := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) { serving.ServeHTTP(&firstOnly{ResponseWriter: rw}, r) }))
	t.Cleanup(proxy.Close)
	host := HostOf(proxy.URL)
	w.m = Map{
		Services: []Service{{Name: "ns/pics/a", Hosts: []string{host + "/a"}}, {Name: "ns/pics/b", Hosts: []string{host + "/b"}}},
		Pods: []Pod{{
			ID: "ns/pics", UID: "ns/pics", Namespace: "ns", Sidecar: proxy.URL, OnDemand: true,
			Ports: map[string]uint16{"ns/pics/a": w.steps[0].port, "ns/pics/b": w.steps[1].port},
		}},
	}
	for i, name := range []string{"/a", "/b"} {
		w.seq[i].Subscriptions[0].Subscriber = &egress.Target{URL: proxy.URL + name}
	}
	w.apply()
	w.publish(ev("1"))
	w.settled()
	await.For(w.t, "it is asked, and used", func() bool { return fmt.Sprint(w.usable()) == "[ns/pics]" })
	w.awaitReported(2)
	w.story()
	w.publish(ev("2"))
	w.settled()
	wantStory(t, w, "step a ns/pics stored 200; step b ns/pics colocated 200: completed")
	if a, b := len(w.steps[0].calls()), len(w.steps[1].calls()); a != 2 || b != 2 {
		t.Errorf("the steps were called %d and %d times, want once for each event", a, b)
	}
}

func TestAnAddressThatDoesNotAnswerWellIsAskedAgainWithTheNextChain(t *testing.T) {
	t.Parallel()
	var asked atomic.Int64
	step := newStep(t, "any")
	server := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if r.URL.Path == wire.HandshakePath {
			asked.Add(1)
			rw.WriteHeader(http.StatusNotFound)
			return
		}
		step.ServeHTTP(rw, r)
	}))
	t.Cleanup(server.Close)
	w := newFixture(t, "a", "b")
	host := HostOf(server.URL)
	w.m = Map{
		Services: []Service{{Name: "ns/pics/a", Hosts: []string{host + "/a"}}, {Name: "ns/pics/b", Hosts: []string{host + "/b"}}},
		Pods:     []Pod{{ID: "ns/pics", Namespace: "ns", Sidecar: server.URL, OnDemand: true, Ports: map[string]uint16{"ns/pics/a": 1, "ns/pics/b": 2}}},
	}
	for i, name := range []string{"/a", "/b"} {
		w.seq[i].Subscriptions[0].Subscriber = &egress.Target{URL: server.URL + name}
	}
	w.apply()
	if n := asked.Load(); n != 0 {
		t.Errorf("asked %d times before there was a chain", n)
	}
	w.publish(ev("1"))
	w.settled()
	await.For(w.t, "it is asked", func() bool { return asked.Load() > 0 })
	w.pods.mu.Lock()
	d := w.pods.pods["ns/pics"]
	d.cancel() // simulate the handshake timing out
	w.pods.mu.Unlock()
	await.For(w.t, "nobody asks any more", func() bool {
		w.pods.mu.Lock()
		defer w.pods.mu.Unlock()
		return d.cancel == nil
	})
	n := asked.Load()
	w.publish(ev("2"))
	w.settled()
	await.For(w.t, "it is asked again", func() bool { return asked.Load() > n })
}
