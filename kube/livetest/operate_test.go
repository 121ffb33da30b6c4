package livetest

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// weak is a step that records its call count and peak concurrency.
type weak struct {
	calls, busy, most atomic.Int64
	port              string
}

func newWeak(t *testing.T) *weak {
	t.Helper()
	k := new(weak)
	s := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		k.calls.Add(1)
		now := k.busy.Add(1)
		defer k.busy.Add(-1)
		for most := k.most.Load(); now > most && !k.most.CompareAndSwap(most, now); most = k.most.Load() {
		}
		time.Sleep(5 * time.Millisecond)
	}))
	t.Cleanup(s.Close)
	k.port = s.URL[strings.LastIndexByte(s.URL, ':'):]
	return k
}

// annotate sets an annotation. An empty value deletes it.
func (w *world) annotate(o client.Object, key, value string) {
	w.t.Helper()
	says := "null"
	if value != "" {
		says = fmt.Sprintf("%q", value)
	}
	patch := fmt.Sprintf(`{"metadata": {"annotations": {%q: %s}}}`, key, says)
	if err := w.client.Patch(w.t.Context(), o, client.RawPatch(types.MergePatchType, []byte(patch))); err != nil {
		w.t.Fatal(err)
	}
}

// flowTo makes a channel whose events go to a step behind a Service, with two dispatchers.
func (w *world) flowTo(k *weak) (s *corev1.Service, a, b *running) {
	w.t.Helper()
	a, b = w.dispatcher("a", "127.0.0.2"), w.dispatcher("b", "127.0.0.3")
	s = &corev1.Service{Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80}}}}
	s.Namespace, s.Name = w.namespace, "weak"
	if err := w.client.Create(w.t.Context(), s); err != nil {
		w.t.Fatal(err)
	}
	w.make("c", v1alpha1.SidestepChannelSpec{})
	sub := patient(w.t, "1", "http://weak."+w.namespace+".svc.cluster.local"+k.port)
	name := "pay"
	sub.Name = &name
	w.subscribe("c", sub)
	await.For(w.t, "the subscription", w.subscribed("c", "1", corev1.ConditionTrue, ""))
	return s, a, b
}

// load posts events to both dispatchers until stop is called, which returns how many were accepted.
func load(t *testing.T, a, b *running) (stop func() int64) {
	t.Helper()
	var accepted atomic.Int64
	end := a.w.inBackground(func(ctx context.Context) error {
		for i := 0; ctx.Err() == nil; i++ {
			for _, d := range []*running{a, b} {
				status, err := d.send("c", fmt.Sprint(d.name, i), []byte("x"))
				if err == nil && status == http.StatusAccepted {
					accepted.Add(1)
				}
			}
			time.Sleep(time.Millisecond)
		}
		return nil
	})
	return func() int64 { end(); return accepted.Load() }
}

// A Service's limits apply across all dispatchers, and changes take effect at runtime. When the delivering dispatcher stops, the
// other takes over.
func TestLimitsHoldForAllDispatchersTogether(t *testing.T) {
	resolve(t)
	w, k := begin(t), newWeak(t)
	s, a, b := w.flowTo(k)
	stop := load(t, a, b)
	await.For(t, "more than one event at a time", func() error {
		if k.most.Load() < 2 {
			return fmt.Errorf("there were %d", k.most.Load())
		}
		return nil
	})
	more := func() {
		t.Helper()
		before := k.calls.Load()
		await.For(t, "the step to get more", func() error {
			if n := k.calls.Load() - before; n < 50 {
				return fmt.Errorf("it got %d", n)
			}
			return nil
		})
	}
	const heard = 10 * time.Second

	w.annotate(s, "sidestep.dev/max-in-flight", "1")
	time.Sleep(heard)
	k.most.Store(0)
	more()
	a.kill()
	more()
	if most := k.most.Load(); most != 1 {
		t.Errorf("%d events were at the step at a time, want 1", most)
	}
	w.dispatcher("again", "127.0.0.4")

	w.annotate(s, "sidestep.dev/max-in-flight", "")
	for _, rate := range []int64{20, 60} {
		w.annotate(s, "sidestep.dev/rate", fmt.Sprint(rate))
		time.Sleep(heard)
		const span = 5
		// Retry the measurement, because on a busy machine the rate may stay below the limit for a while. It must never exceed
		// the limit.
		await.For(t, "the step to get its rate", func() error {
			before, began := k.calls.Load(), time.Now()
			time.Sleep(span * time.Second)
			got := float64(k.calls.Load()-before) / time.Since(began).Seconds()
			if got > float64(rate)*1.1 {
				t.Errorf("the step got %.0f events a second, want at most %d", got, rate)
			}
			if got < float64(rate)*0.8 {
				return fmt.Errorf("it got %.0f events a second, want %d", got, rate)
			}
			return nil
		})
	}
	w.annotate(s, "sidestep.dev/rate", "")
	accepted := stop()
	await.For(t, "all events", func() error {
		if got := k.calls.Load(); got < accepted {
			return fmt.Errorf("%d of %d have come", got, accepted)
		}
		return nil
	})
}

// A channel's annotation pauses its steps in all dispatchers, also in those that start later.
func TestAPausedStepGetsNothingFromAnyDispatcher(t *testing.T) {
	resolve(t)
	w, k := begin(t), newWeak(t)
	_, a, b := w.flowTo(k)
	c := w.get("c")
	if got := a.post("c", "0"); got != http.StatusAccepted {
		t.Fatalf("answered %d", got)
	}
	await.For(t, "the first event", func() error { return k.got(1) })
	w.annotate(c, "sidestep.dev/paused", "pay")
	time.Sleep(2 * time.Second)
	for i := range 20 {
		for _, d := range []*running{a, b} {
			if got := d.post("c", fmt.Sprint(d.name, i)); got != http.StatusAccepted {
				t.Fatalf("answered %d", got)
			}
		}
	}
	a.kill()
	w.dispatcher("later", "127.0.0.4")
	time.Sleep(2 * time.Second)
	if got := k.calls.Load(); got != 1 {
		t.Errorf("the paused step got %d events", got-1)
	}
	w.annotate(c, "sidestep.dev/paused", "")
	await.For(t, "what was held", func() error { return k.got(41) })
}

// got returns an error unless the step has received at least n events.
func (k *weak) got(n int64) error {
	if calls := k.calls.Load(); calls < n {
		return fmt.Errorf("it got %d of %d", calls, n)
	}
	return nil
}

// Every dispatcher sends a copy of a step's events to the Service named in sidestep.dev/shadow, until that annotation is removed.
func TestAShadowGetsWhatAllDispatchersSend(t *testing.T) {
	resolve(t)
	w, k := begin(t), newWeak(t)
	s, a, b := w.flowTo(k)
	post := func(round string, calls int64) {
		t.Helper()
		k.calls.Store(0)
		for i := range 10 {
			for _, d := range []*running{a, b} {
				if got := d.post("c", fmt.Sprint(round, d.name, i)); got != http.StatusAccepted {
					t.Fatalf("answered %d", got)
				}
			}
		}
		await.For(t, "all calls", func() error { return k.got(calls) })
		time.Sleep(time.Second)
		if got := k.calls.Load(); got != calls {
			t.Errorf("%s: there were %d calls, want %d", round, got, calls)
		}
	}
	const heard = 5 * time.Second
	w.annotate(s, "sidestep.dev/shadow", "weak-v2") // resolves to the same test server as the step
	time.Sleep(heard)
	post("with", 40)
	w.annotate(s, "sidestep.dev/shadow", "")
	time.Sleep(heard)
	post("without", 20)
}
