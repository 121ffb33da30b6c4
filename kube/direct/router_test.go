package direct

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/controller-runtime/pkg/cache/informertest"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

// waitTimeout limits the wait for something that must eventually happen.
const waitTimeout = 20 * time.Second

// fixture simulates a Knative Service on loopback, with a gateway, fake queue-proxies and activators, and a Router.
type fixture struct {
	t       *testing.T
	router  *Router
	objects *objects
	client  *egress.Client
	in      *unstructured.Unstructured
	step    egress.Target
	gateway atomic.Int64 // number of events that reached the gateway
	log     testlog.Buffer
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	w := &fixture{t: t}
	w.in, _ = recorded(t)
	w.router = New("", w.log.Logger())
	w.router.prober.pause = time.Millisecond
	w.objects = newObjects(w.router.markDirty)
	w.client = egress.New(egress.Config{Direct: w.router.Choose})
	t.Cleanup(w.client.Close)
	gateway := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) {
		w.gateway.Add(1)
		rw.WriteHeader(http.StatusAccepted)
	}))
	t.Cleanup(gateway.Close)
	w.step = egress.Target{URL: gateway.URL + "/hello", Host: greetHost}
	w.router.Follow(&channel.Table{Channels: []*channel.Channel{{Subscriptions: []*channel.Subscription{{Subscriber: &w.step}}}}})
	return w
}

// route runs the Router.
func (w *fixture) route() (stop func()) {
	ctx, cancel := context.WithCancel(w.t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		w.router.route(ctx, w.objects)
	}()
	stop = sync.OnceFunc(func() { cancel(); <-ended })
	w.t.Cleanup(stop)
	return stop
}

// traffic sets the traffic split between the revisions greet-00001 and greet-00002.
func (w *fixture) traffic(first, second int) {
	w.t.Helper()
	in := w.in.DeepCopy()
	for i, n := range []int{first, second} {
		at(w.t, in.Object, int64(n), "spec", "rules", 0, "http", "paths", 1, "splits", i, "percent")
	}
	w.set(in)
}

func (w *fixture) set(in *unstructured.Unstructured) {
	if w.objects.setIngress("default/greet", in) {
		w.router.markDirty()
	}
}

// pod is a fake server for a revision.
type pod struct {
	*httptest.Server
	events atomic.Int64
	wrong  atomic.Pointer[string]
}

// pod starts a server that handles probes and events like Knative's queue-proxy. If a handler is given, it answers the probes.
func (w *fixture) pod(revision string, probed http.HandlerFunc) *pod {
	p := new(pod)
	p.Server = httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		switch {
		case r.Header.Get("K-Network-Probe") != "probe":
		case probed != nil:
			probed(rw, r)
			return
		default:
			rw.Header().Set("K-Network-Hash", r.Header.Get("K-Network-Hash"))
			return
		}
		p.events.Add(1)
		if r.Host != greetHost || r.URL.Path != "/hello" || r.Method != http.MethodPost ||
			r.Header.Get("Knative-Serving-Revision") != revision || r.Header.Get("Knative-Serving-Namespace") != "default" {
			wrong := fmt.Sprint(r.Method, r.Host, r.URL, r.Header)
			p.wrong.Store(&wrong)
		}
		rw.WriteHeader(http.StatusAccepted)
	}))
	w.t.Cleanup(func() {
		p.Close()
		if wrong := p.wrong.Load(); wrong != nil {
			w.t.Errorf("%s got %s", revision, *wrong)
		}
	})
	return p
}

// stand replaces a revision's endpoints with the given servers.
func (w *fixture) stand(revision string, pods ...*pod) {
	w.t.Helper()
	for i := range 4 {
		key := fmt.Sprintf("default/%s-%d", revision, i)
		if i >= len(pods) {
			if w.objects.setSlice(key, nil) {
				w.router.markDirty()
			}
			continue
		}
		_, slices := recorded(w.t)
		s := slices[1]
		s.Labels[discoveryv1.LabelServiceName] = revision
		w.at(s, pods[i])
		if w.objects.setSlice(key, s) {
			w.router.markDirty()
		}
	}
}

// at points an EndpointSlice at a server.
func (w *fixture) at(s *discoveryv1.EndpointSlice, p *pod) {
	w.t.Helper()
	to, err := netip.ParseAddrPort(p.Listener.Addr().String())
	if err != nil {
		w.t.Fatal(err)
	}
	s.Endpoints[0].Addresses, *s.Ports[1].Port = []string{to.Addr().String()}, int32(to.Port())
}

// direct waits until events bypass the gateway (want is true) or go through it (want is false).
func (w *fixture) direct(want bool) {
	w.t.Helper()
	for end := time.Now().Add(waitTimeout); time.Now().Before(end); time.Sleep(time.Millisecond) {
		s := w.router.Choose(greetHost, new(event.Event))
		if s != nil {
			s.Done(false)
		}
		if (s != nil) == want {
			return
		}
	}
	w.t.Fatalf("waited for the step to be called directly: %v\n%s", want, w.log.String())
}

// probed waits until each of n servers and activators has answered its probe.
func (w *fixture) probed(n int) {
	w.t.Helper()
	w.direct(true)
	for end := time.Now().Add(waitTimeout); time.Now().Before(end); time.Sleep(time.Millisecond) {
		usable := make(map[string]bool)
		for _, p := range (*w.router.table.Load())[greetHost] {
			for _, sh := range p.shares {
				for _, s := range slices.Concat(sh.servers, sh.activators) {
					if s.Usable() {
						usable[s.address] = true
					}
				}
			}
		}
		if len(usable) == n {
			return
		}
	}
	w.t.Fatalf("waited for %d servers to be probed\n%s", n, w.log.String())
}

// send sends n events, and checks that each is delivered on the first attempt.
func (w *fixture) send(n int) {
	w.t.Helper()
	for i := range n {
		res := w.client.Send(w.t.Context(), &egress.Request{
			Target: &w.step, PreferReply: true, Event: &event.Event{SpecVersion: "1.0", ID: strconv.Itoa(i), Source: "/s", Type: "t"},
		}, egress.Binary, waitTimeout)
		if res.Status != http.StatusAccepted {
			w.t.Fatalf("event %d: %+v", i, res)
		}
	}
}

func TestEventsPassByTheGateway(t *testing.T) {
	t.Parallel()
	const events = 10_000
	w := newFixture(t)
	w.traffic(50, 50)
	a, b, c := w.pod("greet-00001", nil), w.pod("greet-00001", nil), w.pod("greet-00002", nil)
	w.stand("greet-00001", a, b)
	w.stand("greet-00002", c)
	stop := w.route()
	w.probed(3)
	if n := w.router.Steps(); n != 1 {
		t.Errorf("%d steps are called directly, want 1", n)
	}
	w.send(events)
	// The first revision's two servers each get a quarter of the events.
	if n := w.gateway.Load(); n != 0 || !near(int(c.events.Load()), events, 0.5) || !near(int(a.events.Load()), events, 0.25) {
		t.Errorf("%d events by the gateway, %d and %d to the first revision, %d to the second", n, a.events.Load(), b.events.Load(), c.events.Load())
	}
	stop()
	if n := w.router.Steps(); n != 0 {
		t.Errorf("%d steps are called directly after the end", n)
	}
	w.send(1)
	if n := w.gateway.Load(); n != 1 {
		t.Errorf("%d events by the gateway after the end, want 1", n)
	}
}

// This simulates a revision that scales to zero: its pods stop listening before the API server reports that they are gone.
func TestNoEventIsLostToAPodThatEnds(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.traffic(100, 0)
	a, b := w.pod("greet-00001", nil), w.pod("greet-00001", nil)
	w.stand("greet-00001", a, b)
	w.route()
	w.probed(2)
	w.send(100)
	a.Close()
	w.send(100)
	if n := w.gateway.Load(); n != 0 {
		t.Errorf("%d events by the gateway, while there was another pod", n)
	}
	b.Close()
	w.send(100)
	if n := w.gateway.Load(); n != 100 {
		t.Errorf("%d events by the gateway after the last pod ended, want 100", n)
	}
	activator := w.pod("greet-00001", nil)
	w.stand("greet-00001", activator)
	w.direct(true)
	w.send(100)
	if n := activator.events.Load(); n != 100 || w.gateway.Load() != 100 {
		t.Errorf("%d events to the activator, %d by the gateway", n, w.gateway.Load())
	}
}

// Events go straight to the revision's pod. Once the pod is gone, they must go to the activator rather than to the gateway.
func TestAnActivatorStepsInForPodsThatCannotBeCalled(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.traffic(100, 0)
	activator, p := w.pod("greet-00001", nil), w.pod("greet-00001", nil)
	w.stand("greet-00001", activator)
	_, endpoints := recorded(t)
	w.at(endpoints[1], p)
	endpoints[1].Labels = map[string]string{serviceTypeLabel: privateType, revisionLabel: "greet-00001"}
	w.objects.setSlice("default/private", endpoints[1])
	w.objects.setAutoscaler("default/greet-00001", ofKind(AutoscalerKind))
	w.objects.setMetric("default/greet-00001", &unstructured.Unstructured{Object: map[string]any{"spec": map[string]any{"scrapeTarget": "pods"}}})
	w.route()
	w.probed(2)
	w.send(100)
	if n := p.events.Load(); n != 100 || activator.events.Load() != 0 {
		t.Errorf("%d events to the pod, want 100; %d to the activator meanwhile", n, activator.events.Load())
	}
	p.Close()
	w.send(100)
	if n := activator.events.Load(); n != 100 || w.gateway.Load() != 0 {
		t.Errorf("%d events to the activator after the pod ended, and %d by the gateway; want 100 and none", n, w.gateway.Load())
	}
}

func TestRouter_ReportsSleepingRevisionsAndWakesNoneAroundAGuard(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.traffic(96, 4)
	activator := w.pod("", nil)
	pods := func(revision string, n int) {
		_, all := recorded(t)
		all[1].Labels, all[1].Endpoints = map[string]string{serviceTypeLabel: privateType, revisionLabel: revision}, all[1].Endpoints[:n]
		w.objects.setSlice("default/private-"+revision, all[1])
		w.stand(revision, activator)
	}
	want := func(awake, asleep, activators int) {
		t.Helper()
		if s := w.router.scales(w.objects)["greet.default"]; s.Host != greetHost || s.Awake != awake || s.Asleep != asleep || len(s.Activators(greetHost)) != activators {
			t.Errorf("got %+v by %v, want %d awake, %d asleep, %d activators", s, s.Activators(greetHost), awake, asleep, activators)
		}
	}
	pods("greet-00001", 0)
	pods("greet-00002", 0)
	w.route()
	w.probed(1)
	want(0, 1, 1)
	w.traffic(95, 5)
	want(0, 2, 2)
	pods("greet-00001", 1)
	want(1, 1, 1)
	w.router.Respect(func(string) error { return errAuthorizes })
	w.direct(false)
	want(1, 1, 0)
}

// If a server is unreachable, events use the gateway and the problem is logged once.
func TestABarredServerLeavesAllToTheGateway(t *testing.T) {
	t.Parallel()
	echo := func(rw http.ResponseWriter, r *http.Request) {
		rw.Header().Set("K-Network-Hash", r.Header.Get("K-Network-Hash"))
	}
	for name, row := range map[string]struct {
		answer http.HandlerFunc
		why    string
	}{
		"a mesh's proxy": {func(rw http.ResponseWriter, r *http.Request) {
			rw.Header().Set("Server", "istio-envoy")
			echo(rw, r)
		}, "a mesh's proxy"},
		"a mesh that wants TLS": {func(rw http.ResponseWriter, _ *http.Request) {
			c, _, err := http.NewResponseController(rw).Hijack()
			if err == nil {
				_ = c.Close()
			}
		}, "EOF"},
		"a pod that ends": {func(rw http.ResponseWriter, _ *http.Request) {
			http.Error(rw, "shutting down", http.StatusServiceUnavailable)
		}, "status 503"},
		"somebody else":    {func(http.ResponseWriter, *http.Request) {}, "not as Knative Serving does"},
		"another address?": {func(rw http.ResponseWriter, r *http.Request) { http.Redirect(rw, r, "/", http.StatusFound) }, "status 302"},
	} {
		w := newFixture(t)
		w.traffic(50, 50)
		var asked atomic.Int64
		barred := w.pod("greet-00002", func(rw http.ResponseWriter, r *http.Request) {
			asked.Add(1)
			row.answer(rw, r)
		})
		w.stand("greet-00001", w.pod("greet-00001", nil))
		w.stand("greet-00002", barred)
		stop := w.route()
		for end := time.Now().Add(waitTimeout); asked.Load() < 3 && time.Now().Before(end); time.Sleep(time.Millisecond) {
		}
		w.send(50)
		stop()
		if n := w.gateway.Load(); n != 50 || barred.events.Load() != 0 {
			t.Errorf("%s: %d events by the gateway, want 50", name, n)
		}
		if text := w.log.String(); strings.Count(text, row.why) != 1 {
			t.Errorf("%s: want %q once in the log:\n%s", name, row.why, text)
		}
	}
}

// Kourier's external authorization is turned on and off again while events flow.
func TestAGatewayThatAuthorizesRequestsIsPassed(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.traffic(100, 0)
	p := w.pod("greet-00001", nil)
	w.stand("greet-00001", p)
	authorizes := func(all ...string) Guard {
		return func(class string) error {
			if slices.Contains(all, class) {
				return errAuthorizes
			}
			return nil
		}
	}
	w.router.Respect(authorizes("istio.ingress.networking.knative.dev"))
	w.route()
	w.direct(true)
	w.router.Respect(authorizes(kourierClass))
	w.direct(false)
	w.send(10)
	if n := w.gateway.Load(); n != 10 || p.events.Load() != 0 {
		t.Errorf("%d events by the gateway, %d past it, want 10 and none", n, p.events.Load())
	}
	await.For(t, "the reason to be told", func() error {
		if !strings.Contains(w.log.String(), errAuthorizes.Error()) {
			return fmt.Errorf("the log has\n%s", w.log.String())
		}
		return nil
	})
	w.router.Respect(nil)
	w.direct(true)
}

func TestAServiceOptsOutWhileEventsFlow(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.traffic(100, 0)
	w.stand("greet-00001", w.pod("greet-00001", nil))
	w.route()
	w.direct(true)
	out := w.in.DeepCopy()
	out.SetAnnotations(map[string]string{Annotation: "false"})
	w.set(out)
	w.direct(false)
	w.send(1)
	w.traffic(100, 0)
	w.direct(true)
	w.router.Follow(new(channel.Table)) // with an empty table, the Service must no longer be called directly
	w.direct(false)
	if n := w.gateway.Load(); n != 1 {
		t.Errorf("%d events by the gateway, want 1", n)
	}
}

// The Router applies informer notifications, including deletions.
func TestARouterFollowsTheAPIServer(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	objects := new(informertest.FakeInformers)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	ingresses, err := objects.FakeInformerFor(ctx, w.in)
	if err != nil {
		t.Fatal(err)
	}
	slices, err := objects.FakeInformerFor(ctx, new(discoveryv1.EndpointSlice))
	if err != nil {
		t.Fatal(err)
	}
	go func() { ended <- w.router.Run(ctx, objects, true) }()
	defer func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()
	p := w.pod("greet-00001", nil)
	_, all := recorded(t)
	for w.router.table.Load() == nil { // wait until the handlers are registered
		time.Sleep(time.Millisecond)
	}
	ingresses.Add(w.in)
	for _, s := range all {
		w.at(s, p)
		slices.Add(s)
	}
	w.direct(true)
	slices.Delete(all[1])
	w.direct(false)
	slices.Add(all[1])
	w.direct(true)
	ingresses.Delete(w.in)
	w.direct(false)
}
