//go:build !lean

package main

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// Four dispatchers share one PerKey channel of 12 partitions. They are killed one after the other while
// events flow, and while the step refuses some keys for a while. No event is lost, and the first
// deliveries of each key are in the order in which its events were accepted.
func TestFourDispatchersThatAreKilledShareOneChannel(t *testing.T) {
	t.Run("JetStream", func(t *testing.T) {
		t.Parallel()
		killSharers(t, "  backend: nats\n  nats: |\n    url: nats://"+brokertest.Start(t).Address+"\n")
	})
	t.Run("Kafka", func(t *testing.T) {
		t.Parallel()
		cluster, err := kfake.NewCluster(kfake.NumBrokers(1))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(cluster.Close)
		killSharers(t, fmt.Sprintf("  backend: kafka\n  kafka: |\n    brokers: [%q]\n", cluster.ListenAddrs()[0]))
	})
}

func killSharers(t *testing.T, backend string) {
	const dispatchers, keys = 4, 36
	step := &keyedStep{last: make([]atomic.Int64, keys)}
	flow := `apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: flow}
spec:
  channelTemplate:
    apiVersion: messaging.sidestep.dev/v1alpha1
    kind: SidestepChannel
    spec: {ordering: PerKey, partitions: 12}
  steps: [{uri: "` + startEndpoint(t, step).url() + `", delivery: {retry: 1000, backoffPolicy: linear, backoffDelay: PT1.5S}}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: config-sidestep}
data:
` + backend
	key := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(key, []byte(base64.RawURLEncoding.EncodeToString(bytes.Repeat([]byte("k"), 32))), 0o600); err != nil {
		t.Fatal(err)
	}
	all := make([]*installation, dispatchers)
	urls := make([]string, dispatchers)
	for i := range all {
		all[i] = install(t, flow, "")
		all[i].args = []string{"--key", key}
		urls[i] = all[i].start(t)
	}

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	accepted := make([]int64, keys)
	var sending sync.WaitGroup
	for k := range keys {
		sending.Go(func() {
			for ctx.Err() == nil {
				// Retry the event until it is accepted, each time at a random dispatcher.
				for !postKeyed(urls[rand.IntN(dispatchers)], k, accepted[k]+1) {
					time.Sleep(20 * time.Millisecond)
				}
				accepted[k]++
				time.Sleep(rand.N(20 * time.Millisecond))
			}
		})
	}
	for i, d := range all {
		time.Sleep(3 * time.Second)
		step.refuses.Store(int64(i % 2)) // reject events in every other round, so that the kill hits pending retries
		time.Sleep(2 * time.Second)
		d.kill()
		step.refuses.Store(0)
		time.Sleep(time.Second)
		if got := d.start(t); got != urls[i] {
			t.Fatalf("dispatcher %d is at %s now, and was at %s", i, got, urls[i])
		}
	}
	stop()
	sending.Wait()
	await.For(t, "every event to arrive", func() bool {
		for k := range keys {
			if step.last[k].Load() < accepted[k] {
				return false
			}
		}
		return true
	})
	var total int64
	for _, n := range accepted {
		total += n
	}
	t.Logf("%d events of %d keys were accepted", total, keys)
	if n := step.early.Load(); n > 0 {
		t.Errorf("%d events came before an earlier one of their key; %s", n, step.first.Load())
	}
}

// postKeyed sends the nth event of a key, and reports whether it was accepted.
func postKeyed(url string, key int, n int64) bool {
	r, err := http.NewRequest(http.MethodPost, url, strings.NewReader("data"))
	if err != nil {
		return false
	}
	for name, value := range map[string]string{
		"Ce-Specversion": "1.0", "Ce-Source": "/test", "Ce-Type": "t", "Content-Type": "text/plain",
		"Ce-Id": strconv.FormatInt(n, 10), "Ce-Partitionkey": strconv.Itoa(key),
	} {
		r.Header.Set(name, value)
	}
	answer, err := http.DefaultClient.Do(r)
	if err != nil {
		return false
	}
	answer.Body.Close()
	return answer.StatusCode == http.StatusAccepted
}

// keyedStep checks that each key's events, which are numbered from 1, arrive in order.
type keyedStep struct {
	refuses atomic.Int64   // if 1, the step rejects the events of every third key
	last    []atomic.Int64 // highest event number accepted for each key
	early   atomic.Int64
	first   atomic.Value // the first event that arrived out of order
}

func (s *keyedStep) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	key, err := strconv.Atoi(r.Header.Get("Ce-Partitionkey"))
	n, err2 := strconv.ParseInt(r.Header.Get("Ce-Id"), 10, 64)
	if err != nil || err2 != nil || key < 0 || key >= len(s.last) {
		http.Error(w, "unknown event", http.StatusBadRequest)
		return
	}
	if s.refuses.Load() == 1 && key%3 == 0 {
		http.Error(w, "not now", http.StatusServiceUnavailable)
		return
	}
	if last := s.last[key].Load(); n > last+1 {
		s.early.Add(1)
		s.first.CompareAndSwap(nil, fmt.Sprintf("the first was %d of key %d, after %d", n, key, last))
	}
	for last := s.last[key].Load(); n > last && !s.last[key].CompareAndSwap(last, n); last = s.last[key].Load() {
	}
	w.WriteHeader(http.StatusAccepted)
}
