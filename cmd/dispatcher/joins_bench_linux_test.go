package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// joinBench is a dispatcher with the joins of docs/flows/joins.md and a Sequence of two steps, which share an endpoint.
type joinBench struct {
	*installation
	broker   string
	answered atomic.Int64       // when the slow step responded, in Unix nanoseconds
	hops     chan time.Duration // time from the slow step's response to the call of the last step
}

func newJoinBench(b *testing.B, slow time.Duration) *joinBench {
	j := &joinBench{hops: make(chan time.Duration, 1<<16)}
	data := []byte(`"` + strings.Repeat("x", 1022) + `"`)
	steps := startEndpoint(b, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		called := time.Now()
		_, _ = io.Copy(io.Discard, r.Body)
		w.Header().Set("Content-Type", "application/json")
		switch r.URL.Path {
		case "/offer":
			j.hops <- time.Duration(called.UnixNano() - j.answered.Load())
		case "/stock":
			time.Sleep(slow)
			j.answered.Store(time.Now().UnixNano())
			fallthrough
		case "/price":
			answerWith(w, r.Header.Get("Ce-Id"), "step", data)
		}
	}))
	flow := documentedJoins(b, steps) + fmt.Sprintf("---\n{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {name: plain}, "+
		"spec: {steps: [{uri: '%[1]sstock'}, {uri: '%[1]soffer'}]}}\n", steps.url())
	j.installation = install(b, flow, "")
	j.start(b)
	j.broker = "http://" + j.listen + "/default/shop-kn-broker"
	return j
}

func (j *joinBench) sequence() string { return "http://" + j.listen + "/default/plain-kn-sequence-0" }

func median[T time.Duration | float64](all []T) float64 {
	slices.Sort(all)
	return float64(all[len(all)/2])
}

// BenchmarkJoinBeyondTheSlowerBranch measures a join's latency, from the slower branch's response to the call of the reply
// address. For comparison, it also measures the time between two steps of a Sequence.
func BenchmarkJoinBeyondTheSlowerBranch(b *testing.B) {
	j := newJoinBench(b, 2*time.Millisecond)
	var took [2][]time.Duration
	for b.Loop() {
		for i, url := range []string{j.sequence(), j.parallel()} {
			postPart(b, url, "1", "t", nil)
			took[i] = append(took[i], <-j.hops)
		}
	}
	b.ReportMetric(median(took[0])/1e3, "µs/hop")
	b.ReportMetric(median(took[1])/1e3, "µs/join")
	b.ReportMetric(median(took[1])/median(took[0]), "hops/join")
}

// BenchmarkJoinWithAMillionKeys leaves a million keys waiting in a join. It reports the memory use, the join's recovery time
// after kill -9, and how much the keys slow down other events. It takes minutes.
func BenchmarkJoinWithAMillionKeys(b *testing.B) {
	transport, _ := http.DefaultTransport.(*http.Transport)
	transport.MaxIdleConnsPerHost = 64
	full, empty := newJoinBench(b, 0), newJoinBench(b, 0)
	post := func(from, to int, f func(id string)) {
		var all sync.WaitGroup
		for client := range 32 {
			all.Go(func() {
				for k := from + client; k < to; k += 32 {
					f(strconv.Itoa(k))
				}
			})
		}
		all.Wait()
	}
	awaitKeys := func(keys int) {
		for end := time.Now().Add(20 * time.Minute); full.waitingKeys(b) != keys; time.Sleep(100 * time.Millisecond) {
			if full.alive(b); time.Now().After(end) {
				b.Fatalf("%d keys wait, want %d", full.waitingKeys(b), keys)
			}
		}
	}
	posted := 0
	for _, keys := range []int{1000, 250_000, 1_000_000} {
		post(posted, keys, func(id string) { postPart(b, full.broker, id, "order.paid", []byte("paid"), "Ce-Orderid", id) })
		awaitKeys(keys)
		before := full.usage(b)
		full.kill()
		began := time.Now()
		full.start(b)
		awaitKeys(keys)
		b.Logf("%d keys: %s; after kill -9 led in %.1f s, with %s", keys, before, time.Since(began).Seconds(), full.usage(b))
		posted = keys
	}
	const events = 5000
	var ratios []float64
	for range 15 {
		var took [2]float64
		for i, j := range []*joinBench{empty, full} {
			began := time.Now()
			post(0, events, func(id string) { postPart(b, j.sequence(), id, "t", nil) })
			for range events {
				<-j.hops
			}
			took[i] = time.Since(began).Seconds()
		}
		ratios = append(ratios, took[0]/took[1])
	}
	b.ReportMetric(median(ratios), "speed-of-others")
	b.Logf("after other events: %s; with no key %s; ratios from %.2f to %.2f", full.usage(b), empty.usage(b), ratios[0], ratios[len(ratios)-1])
}

// usage describes the process's memory use and CPU time.
func (j *joinBench) usage(b *testing.B) string {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", j.cmd.Process.Pid))
	if err != nil {
		b.Fatal(err)
	}
	kB, _ := strconv.Atoi(string(regexp.MustCompile(`VmRSS:\s*(\d+)`).FindSubmatch(status)[1]))
	heap, _ := strconv.ParseFloat(j.metric(b, "go_memstats_next_gc_bytes"), 64)
	return fmt.Sprintf("%d MiB resident, a heap goal of %.0f MiB, %s s of a processor", kB>>10, heap/(1<<20), j.metric(b, "process_cpu_seconds_total"))
}
