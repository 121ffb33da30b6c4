//go:build unix

package main

import (
	"crypto/rand"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// cashier is a step that charges an order once per Idempotency-Key. Each of its responses has a new event ID.
type cashier struct {
	mu      sync.Mutex
	keys    map[string]bool
	acts    map[string]int // number of charges per order
	repeats int
}

func (c *cashier) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	order, err := io.ReadAll(r.Body)
	if err != nil {
		w.WriteHeader(http.StatusRequestTimeout)
		return
	}
	c.mu.Lock()
	if key := r.Header.Get("Idempotency-Key"); c.keys[key] {
		c.repeats++
	} else {
		c.keys[key] = true
		c.acts[string(order)]++
	}
	c.mu.Unlock()
	for name, value := range map[string]string{"ce-specversion": "1.0", "ce-id": rand.Text(), "ce-source": "/cashier", "ce-type": "done"} {
		w.Header().Set(name, value)
	}
	_, _ = w.Write(order) // the dispatcher may have been killed
}

func (c *cashier) served() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.acts)
}

// Two kinds of duplicates must be caught. The deduplicate setting must drop an order's second post, whose data differs slightly.
// The Idempotency-Key must let the step recognize a call that is repeated after a kill.
func TestOrdersThatArePostedTwiceThroughKillsAreChargedOnce(t *testing.T) {
	t.Parallel()
	const senders = 16
	orders, kills := scaled(600, 100_000), scaled(3, 30)
	var cashiers [3]*cashier
	var steps []*endpoint
	for i := range cashiers {
		cashiers[i] = &cashier{keys: make(map[string]bool), acts: make(map[string]int)}
		steps = append(steps, startEndpoint(t, cashiers[i]))
	}
	i := install(t, strings.Replace(sequenceYAML("Always", patient, steps...), "spec: {", "spec: {deduplicate: 24h, ", 1), "")
	url := i.start(t)

	var posts atomic.Int64
	var sending sync.WaitGroup
	defer sending.Wait()
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: senders}}
	defer client.CloseIdleConnections()
	for range senders {
		sending.Go(func() {
			for n := posts.Add(1) - 1; n < 2*int64(orders) && !t.Failed(); n = posts.Add(1) - 1 {
				postOrder(t, client, url, strconv.FormatInt(n/2, 10), n%2)
			}
		})
	}
	for kill := range kills {
		at := int64((kill*2*orders + mathrand.IntN(2*orders)) / kills)
		await.For(t, "orders to be accepted", func() bool { return posts.Load() >= at })
		i.kill()
		i.start(t)
	}
	sending.Wait()
	for last := cashiers[len(cashiers)-1]; last.served() < orders; {
		before := last.served()
		await.For(t, "further orders to be charged", func() bool { return last.served() > before || last.served() >= orders })
	}
	await.For(t, "the logs to be empty", func() bool { return i.lag(t) == 0 })
	for n, c := range cashiers {
		c.mu.Lock()
		charges := make(map[string]int)
		for data, acts := range c.acts {
			id, _, _ := strings.Cut(data, " ")
			charges[id] += acts
		}
		if len(charges) != orders || len(c.keys) != orders {
			t.Errorf("step %d has charged %d orders %d times, want %d once each", n, len(charges), len(c.keys), orders)
		}
		t.Logf("step %d has skipped %d calls of %d orders, through %d kills", n, c.repeats, orders, kills)
		c.mu.Unlock()
	}
}

func postOrder(t *testing.T, client *http.Client, url, id string, post int64) {
	for deadline := time.Now().Add(patience); time.Now().Before(deadline) && !t.Failed(); time.Sleep(10 * time.Millisecond) {
		r, err := http.NewRequest(http.MethodPost, url, strings.NewReader(fmt.Sprint(id, " ", post)))
		if err != nil {
			break
		}
		r.Header = http.Header{"Ce-Specversion": {"1.0"}, "Ce-Id": {id}, "Ce-Source": {"/shop"}, "Ce-Type": {"order"}}
		if answer, err := client.Do(r); err == nil && answer.Body.Close() == nil && answer.StatusCode == http.StatusAccepted {
			return
		}
	}
	t.Errorf("order %s is not accepted", id)
}
