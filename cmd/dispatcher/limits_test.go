package main

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// allowance is how many calls per customer a meteredAPI accepts within any second.
const allowance = 20

type meteredAPI struct {
	mu             sync.Mutex
	taken          map[string][]time.Time
	done           map[string]map[int]bool
	calls, refused int
}

func (a *meteredAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var call struct {
		Customer string
		N        int
	}
	if json.NewDecoder(r.Body).Decode(&call) != nil {
		return // the calling dispatcher was killed
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.calls++
	taken := a.taken[call.Customer]
	if len(taken) >= allowance && time.Since(taken[len(taken)-allowance]) < time.Second {
		a.refused++
		w.Header().Set("Retry-After", "1")
		w.WriteHeader(http.StatusTooManyRequests)
		return
	}
	if taken == nil {
		a.done[call.Customer] = map[int]bool{}
	}
	a.taken[call.Customer], a.done[call.Customer][call.N] = append(taken, time.Now()), true
}

// await waits for n different calls of a customer, and returns the times of its first and its last call.
func (a *meteredAPI) await(t *testing.T, customer string, n int) (first, last time.Time) {
	t.Helper()
	for have := 0; have < n; {
		await.For(t, fmt.Sprintf("more than %d calls of %s", have, customer), func() bool {
			a.mu.Lock()
			defer a.mu.Unlock()
			taken := a.taken[customer]
			more := len(a.done[customer]) > have
			if more {
				have, first, last = len(a.done[customer]), taken[0], taken[len(taken)-1]
			}
			return more
		})
	}
	return first, last
}

// limitTrial is two dispatchers with a flow that calls a meteredAPI.
type limitTrial struct {
	t           *testing.T
	api         *meteredAPI
	dispatchers [2]*installation
	urls        [2]string
}

func startLimitTrial(t *testing.T, kind, backend string) *limitTrial {
	r := &limitTrial{t: t, api: &meteredAPI{taken: map[string][]time.Time{}, done: map[string]map[int]bool{}}}
	server := httptest.NewServer(r.api)
	t.Cleanup(server.Close)
	files := workflowYAML("embed", "", `do: [a: {call: http, with: {method: post, endpoint: '`+server.URL+`', body: '${ . }'},
  metadata: {sidestep.dev/limit: {name: api, by: '${ .customer }', rate: 20/s, max-in-flight: 5}}}]`)
	if kind == "step" {
		files = `{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {name: embed}, spec: {steps: [ref: {apiVersion: v1, kind: Service, name: api}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: api, annotations: {
  sidestep.dev/address: '` + server.URL + `', sidestep.dev/limit-by: customer, sidestep.dev/rate: 20/s}}}
`
	}
	files += configYAML(backend + "  claim-check: 'store: file://" + t.TempDir() + "'\n")
	key := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(key, []byte(base64.RawURLEncoding.EncodeToString(bytes.Repeat([]byte("k"), 32))), 0o600); err != nil {
		t.Fatal(err)
	}
	for i := range r.dispatchers {
		r.dispatchers[i] = install(t, files, "")
		r.dispatchers[i].args = []string{"--key", key}
		r.urls[i] = r.dispatchers[i].start(t)
	}
	r.post("first", 1)
	r.api.await(t, "first", 1)
	return r
}

// post sends a customer's events, spread over both dispatchers.
func (r *limitTrial) post(customer string, events int) {
	const senders = 16
	var all sync.WaitGroup
	for first := range senders {
		all.Go(func() {
			for n := first; n < events; {
				status, _ := ask(http.MethodPost, r.urls[n%2], fmt.Appendf(nil, `{"customer": %q, "n": %d}`, customer, n), "Content-Type", "application/json",
					"Ce-Specversion", "1.0", "Ce-Type", "t", "Ce-Source", customer, "Ce-Id", fmt.Sprint(n), "Ce-Customer", customer)
				if status == http.StatusAccepted {
					n += senders
				} else if !sleep.For(r.t.Context(), 100*time.Millisecond) {
					return
				}
			}
		})
	}
	all.Wait()
}

// small posts ten events for each new customer, at twenty customers a second. It returns their mean completion time.
func (r *limitTrial) small(name string, customers int) (mean time.Duration) {
	began := make([]time.Time, customers)
	for i := range began {
		began[i] = time.Now()
		r.post(fmt.Sprint(name, i), 10)
		time.Sleep(time.Until(began[i].Add(50 * time.Millisecond)))
	}
	for i := range began {
		_, last := r.api.await(r.t, fmt.Sprint(name, i), 10)
		mean += last.Sub(began[i]) / time.Duration(customers)
	}
	return mean
}

// throughKills kills each dispatcher while calls are queued.
func (r *limitTrial) throughKills(calls int) {
	r.post("killed", calls)
	for i, d := range r.dispatchers {
		r.api.await(r.t, "killed", (i+1)*calls/4)
		d.kill()
		d.start(r.t)
	}
	r.api.await(r.t, "killed", calls)
}

// waiting returns the number of calls that the rate limit is holding back.
func (r *limitTrial) waiting() (calls float64) {
	for _, d := range r.dispatchers {
		calls += d.sum(r.t, "sidestep_subscription_waiting_runs", `reason="limit"`)
	}
	return calls
}

// awaitAllRead waits until all posted events are queued behind the rate limit. It times out only if the queues stop growing.
func (r *limitTrial) awaitAllRead() {
	const events = 10
	r.post("behind", events)
	isRead := func() bool {
		r.api.mu.Lock()
		defer r.api.mu.Unlock()
		return len(r.api.done["behind"]) == events
	}
	for !isRead() {
		before := r.waiting()
		await.For(r.t, fmt.Sprintf("more than %.0f waiting calls", before), func() bool {
			time.Sleep(time.Second) // poll slowly, because scraping the metrics is expensive
			return isRead() || r.waiting() > before
		})
	}
}

func (r *limitTrial) wantRefusedUnder(percent int) {
	r.api.mu.Lock()
	defer r.api.mu.Unlock()
	if r.t.Logf("%d of %d calls were refused", r.api.refused, r.api.calls); 100*r.api.refused >= percent*r.api.calls {
		r.t.Errorf("want under %d %%", percent)
	}
}

func onJetStream(t *testing.T) string {
	return "  backend: nats\n  nats: 'url: nats://" + brokertest.Start(t).Address + "'\n"
}

func TestTwoDispatchersKeepToALimitByKeyThroughKills(t *testing.T) {
	t.Parallel()
	r := startLimitTrial(t, "task", onJetStream(t))
	r.small("small", 3)
	r.throughKills(80)
	r.wantRefusedUnder(20) // tolerate 20%, because a busy machine delivers calls in bursts
}
