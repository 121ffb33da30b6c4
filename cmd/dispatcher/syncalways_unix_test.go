//go:build unix

package main

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// With "sync: always" the server processes acks more slowly than steps handle events. A kill must not cause that backlog of
// already handled events to be redelivered.
func TestAKillRepeatsLittleOfWhatWasSettledWithSyncAlways(t *testing.T) {
	const senders, load, recent, most = 32, 5 * time.Second, time.Second, 50
	var mu sync.Mutex
	answered, again := make(map[string]time.Time), 0
	var killed time.Time
	step := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		mu.Lock()
		defer mu.Unlock()
		id := r.Header.Get("ce-id")
		if at, was := answered[id]; was && !killed.IsZero() && killed.Sub(at) > recent {
			again++
		}
		answered[id] = time.Now()
		w.WriteHeader(http.StatusAccepted)
	}))
	defer step.Close()
	i := install(t, fmt.Sprintf(`
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: s}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel}
  steps: [{uri: %q}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: config-sidestep}
data: {nats: '{sync: always}'}
`, step.URL), "")
	url := i.start(t)
	client := &http.Client{Timeout: patience, Transport: &http.Transport{MaxIdleConnsPerHost: senders}}
	send := func(id string) bool {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader("{}"))
		if err != nil {
			return false
		}
		for name, value := range map[string]string{"ce-specversion": "1.0", "ce-id": id, "ce-source": "/x", "ce-type": "t"} {
			r.Header.Set(name, value)
		}
		a, err := client.Do(r)
		if err != nil {
			return false
		}
		_, _ = io.Copy(io.Discard, a.Body)
		a.Body.Close()
		return a.StatusCode == http.StatusAccepted
	}
	var sending sync.WaitGroup
	for s, until := 0, time.Now().Add(load); s < senders; s++ {
		sending.Go(func() {
			for n := 0; time.Now().Before(until); n++ {
				if id := fmt.Sprint(s, "-", n); !send(id) {
					t.Errorf("event %s was not accepted", id)
					return
				}
			}
		})
	}
	sending.Wait()
	unsettled := i.lag(t)
	i.kill()
	mu.Lock()
	killed = time.Now()
	mu.Unlock()
	url = i.start(t)
	await.For(t, "all to be settled", func() bool { return i.lag(t) == 0 })
	if !send("last") {
		t.Error("the last event was not accepted")
	}
	await.For(t, "the last event", func() bool {
		mu.Lock()
		defer mu.Unlock()
		_, came := answered["last"]
		return came
	})
	mu.Lock()
	defer mu.Unlock()
	t.Logf("%d events, %d of them not settled by the server at the kill, %d came again", len(answered), unsettled, again)
	if again >= most {
		t.Errorf("%d events came again that their step had answered %v or more before the kill", again, recent)
	}
}

// lag returns the total number of unacked records according to the metrics, or -1 if that metric is missing.
func (i *installation) lag(t testing.TB) (sum int) {
	t.Helper()
	answer, err := http.Get("http://" + i.admin + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	found := false
	for lines := bufio.NewScanner(answer.Body); lines.Scan(); {
		if strings.HasPrefix(lines.Text(), "sidestep_subscription_lag_records{") {
			fields := strings.Fields(lines.Text())
			n, err := strconv.ParseFloat(fields[len(fields)-1], 64)
			if err != nil {
				t.Fatal(err)
			}
			sum, found = sum+int(n), true
		}
	}
	if !found {
		return -1
	}
	return sum
}
