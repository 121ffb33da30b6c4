//go:build !lean

package colocate

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/colocate/sidecar"
	"github.com/sidestep-dev/sidestep/colocate/wire"
	"github.com/sidestep-dev/sidestep/internal/testing/envoy"
)

// at changes the URL of the fixture's step i.
func (w *fixture) at(i int, url string) {
	w.seq[i].Subscriptions[0].Subscriber = &egress.Target{URL: url}
	w.m.Services[i].Hosts = []string{HostOf(url)}
}

// An HTTP proxy forwards only the sidecar's first heartbeat. The silence that follows must not make a slow step run again.
func TestALongStepInAPodRunsOnceInAMesh(t *testing.T) {
	t.Parallel()
	for name, protocol := range map[string]envoy.Protocol{"HTTP": envoy.HTTP, "TCP": envoy.TCP} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			mesh, w := envoy.New(t), newFixture(t, "a", "b")
			w.pods.quiet = 3 * time.Second
			w.steps[1].answer = func(int, *http.Request) int {
				time.Sleep(2 * w.pods.quiet)
				return 0
			}
			p := w.pod("p", func(c *sidecar.Config) { c.KeepAlive = 100 * time.Millisecond }, w.steps...)
			w.m.Pods[0].Sidecar = mesh.Through(protocol, p.url)
			mesh.Start()
			w.apply("p")
			w.publish(ev("1"))
			w.settled()
			wantStory(t, w, "step a p stored 200; step b p colocated 200: completed")
			if a, b := len(w.steps[0].calls()), len(w.steps[1].calls()); a != 1 || b != 1 {
				t.Errorf("the steps were called %d and %d times, want once", a, b)
			}
		})
	}
}

// The dispatcher must give up on a pod whose node has vanished, even though its own mesh proxy keeps the connection open.
func TestAPodThatFallsSilentInAMeshIsGivenUp(t *testing.T) {
	t.Parallel()
	mesh, w := envoy.New(t), newFixture(t, "a", "b")
	w.pods.quiet = 2 * time.Second
	for _, c := range w.seq {
		c.Subscriptions[0].Policy.Timeout = time.Hour // keep the chain's deadline from ending the call
	}
	to, err := url.Parse(w.pod("p", nil, w.steps...).url)
	if err != nil {
		t.Fatal(err)
	}
	var silent atomic.Bool
	forward := httputil.NewSingleHostReverseProxy(to)
	forward.Transport = &http.Transport{DisableKeepAlives: true}
	node := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if r.URL.Path == wire.HandshakePath && !silent.Load() {
			forward.ServeHTTP(rw, r)
			return
		}
		silent.Store(true)
		_, _ = io.Copy(io.Discard, r.Body) // net/http notices a disconnect only after the body is read
		<-r.Context().Done()
	}))
	t.Cleanup(node.Close)
	w.m.Pods[0].Sidecar = mesh.Through(envoy.HTTP, node.URL)
	mesh.Start()
	w.apply("p")
	w.publish(ev("1"))
	w.settled()
	if calls := len(w.steps[1].calls()); calls != 1 || !silent.Load() || len(w.usable()) != 0 {
		t.Errorf("the last step was called %d times; the pod got the chain: %v; in use: %v", calls, silent.Load(), w.usable())
	}
}

func TestALargeEventPassesTheProxiesOfAPod(t *testing.T) {
	t.Parallel()
	mesh, w := envoy.New(t), newFixture(t, "a", "b", "c")
	end := make(chan []byte, 1)
	sink := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		data, _ := io.ReadAll(r.Body) // a partial read fails the comparison later
		end <- data
	}))
	t.Cleanup(sink.Close)
	p := w.pod("p", nil, w.steps...)
	w.m.Pods[0].Sidecar = mesh.Through(envoy.TCP, p.url)
	w.seq[2].Subscriptions[0].Reply = &channel.Destination{Target: egress.Target{URL: mesh.Through(envoy.HTTP, sink.URL)}}
	mesh.Start()
	w.apply("p")
	e := ev("1")
	e.Data = bytes.Repeat([]byte("0123456789"), 20_000)
	w.publish(e)
	w.awaitReported(1)
	if story := w.story(); !strings.HasPrefix(story, "step a p stored 200; step b p colocated 200; ") {
		t.Errorf("got %s", story)
	}
	if got := <-end; !bytes.Equal(got, e.Data) {
		t.Errorf("%d bytes came that are not the %d that were sent", len(got), len(e.Data))
	}
}

// Steps must be called directly if the mesh blocks the sidecar, as Istio's STRICT mTLS does for a port without a Service.
func TestStepsAreCalledByTheirServicesWhileTheMeshRefusesTheSidecar(t *testing.T) {
	t.Parallel()
	mesh, w := envoy.New(t), newFixture(t, "a", "b")
	p := w.pod("p", nil, w.steps...)
	w.m.Pods[0].Sidecar = mesh.Inbound(envoy.HTTP, p.url)
	for i, s := range w.steps {
		w.at(i, mesh.Through(envoy.HTTP, s.URL))
	}
	mesh.Start()
	if _, err := w.pods.shaker.ask(t.Context(), newPod(w.m.Pods[0]), testTimeout); err == nil {
		t.Fatal("a plain handshake passes STRICT")
	}
	w.apply()
	w.publish(ev("1"))
	w.settled()
	wantStoryInAnyOrder(t, w, "step a plain stored 200; reply a plain stored 202; step b plain stored 200: replied completed")
}

// The step does its work and drops the connection, which Envoy turns into a 503. That 503 must not cause a second call.
func TestAStepThatMustNotRunTwiceRunsOnceInAMesh(t *testing.T) {
	t.Parallel()
	mesh, w := envoy.New(t), newFixture(t, "pay")
	w.steps[0].answer = func(_ int, r *http.Request) int {
		if r.Header.Get("Ce-Id") == "deadly" {
			panic(http.ErrAbortHandler)
		}
		return 0
	}
	w.at(0, mesh.Through(envoy.HTTP, w.steps[0].URL))
	w.seq[0].Subscriptions[0].Unrepeatable = true
	mesh.Start()
	w.apply()
	for _, id := range []string{"harmless", "deadly"} { // succeed once first, so that the 503 makes the step look busy, not down
		w.publish(ev(id))
		w.settled()
	}
	w.awaitReported(2)
	if story, calls := w.story(), len(w.steps[0].calls()); calls != 2 || !strings.Contains(story, " 503") {
		t.Errorf("%d calls for two events: %s", calls, story)
	}
}

// The mesh's traffic split and access rules must apply to step calls, even though sequential events reuse one connection.
func TestTheMeshsWeightsAndRefusalsHoldForSteps(t *testing.T) {
	t.Parallel()
	mesh, w := envoy.New(t), newFixture(t, "a", "b")
	canary := newStep(t, "a")
	w.at(0, mesh.Outbound(envoy.HTTP,
		envoy.Share{URL: mesh.Inbound(envoy.HTTP, w.steps[0].URL), Weight: 3}, envoy.Share{URL: mesh.Inbound(envoy.HTTP, canary.URL), Weight: 1}))
	w.at(1, mesh.Outbound(envoy.HTTP, envoy.Share{URL: mesh.Inbound(envoy.HTTP, w.steps[1].URL, "/admin"), Weight: 1})+"/admin")
	mesh.Start()
	w.apply()
	const events = 200
	for i := range events {
		w.publish(ev(fmt.Sprint(i)))
		w.awaitReported(2 * (i + 1)) // each event is reported once per step
	}
	// The canary should get about 50 events. The bounds 15 and 90 are more than five standard deviations away.
	if stable, got := len(w.steps[0].calls()), len(canary.calls()); stable+got != events || got < 15 || got > 90 {
		t.Errorf("the shares are %d and %d, want about 150 and 50", stable, got)
	}
	if refused, calls := strings.Count(w.story(), " 403"), len(w.steps[1].calls()); refused != events || calls != 0 {
		t.Errorf("the mesh refused %d calls and let %d through, want %d and 0", refused, calls, events)
	}
}
