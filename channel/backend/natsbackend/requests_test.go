package natsbackend

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// At startup, a process creates the logs of all its channels at once. The broker answers any one request within the timeout, but
// needs several times as long for all of them.
func TestManyLogsAreMadeAtOnceAtASlowBroker(t *testing.T) {
	t.Parallel()
	const logs, timeout = 3000, 2500 * time.Millisecond
	p := brokertest.StartProxy(t, brokertest.Start(t).Address)
	b := connectTo(t, Config{URL: "nats://" + p.Address(), RequestTimeout: timeout})
	p.Poison("bandwidth", map[string]int64{"rate": 200})
	makeAtOnce(t, b, logs)
	p.Clear()
	for _, i := range []int{0, logs - 1} {
		log := fmt.Sprint("test/", i)
		if err := b.EnsureGroup(ctxOf(t), log, backend.Group{Name: "g"}); err != nil {
			t.Fatal(err)
		}
		sub := subscribe(t, b, log, "g", backend.Options{})
		publish(t, b, log, "through")
		ackAll(t, sub, receive(t, sub))
	}
}

// Changing a stream's subjects gets more expensive as the list grows. Logs created together should cause about one change per stream.
func TestLogsThatAreMadeAtOnceChangeEachStreamOnce(t *testing.T) {
	t.Parallel()
	const logs = 1000
	url := "nats://" + brokertest.Start(t).Address
	b := connectTo(t, Config{URL: url})
	b.gather = testTimeout
	advisories, err := b.nc.SubscribeSync("$JS.EVENT.ADVISORY.STREAM.*.>")
	if err != nil {
		t.Fatal(err)
	}
	b.entries.enter() // pretend that one more log is being created, so that stream changes wait until all are queued
	most := 0         // peak number of logs being created at once, including the pretended one
	var begun sync.WaitGroup
	defer begun.Wait()
	begun.Go(func() {
		defer b.entries.leave()
		for end := time.Now().Add(testTimeout); queued(b) < logs && time.Now().Before(end); {
			b.entries.mu.Lock()
			most = max(most, b.entries.n)
			b.entries.mu.Unlock()
			time.Sleep(time.Millisecond)
		}
	})
	makeAtOnce(t, b, logs)
	if begun.Wait(); most < 2 {
		t.Error("logs that are being made do not hold back the changes of streams")
	}
	var changes int
	await.For(t, "an advisory of each stream", func() (err error) {
		if changes, _, err = advisories.Pending(); err == nil && changes < shardCount {
			err = fmt.Errorf("%d have come", changes)
		}
		return err
	})
	if changes > shardCount*3/2 {
		t.Errorf("%d streams were made or changed %d times for %d logs", shardCount, changes, logs)
	}
}

// queued counts the changes that wait in all shards.
func queued(b *Backend) (n int) {
	for i := range b.shards {
		s := &b.shards[i]
		s.mu.Lock()
		n += len(s.queue)
		s.mu.Unlock()
	}
	return n
}

// makeAtOnce concurrently creates the logs test/0, test/1, and so on.
func makeAtOnce(t *testing.T, b *Backend, logs int) {
	t.Helper()
	var making errgroup.Group
	for i := range logs {
		making.Go(func() error {
			_, err := b.EnsureLog(t.Context(), backend.Log{Name: fmt.Sprint("test/", i)})
			return err
		})
	}
	if err := making.Wait(); err != nil {
		t.Fatal(err)
	}
}
