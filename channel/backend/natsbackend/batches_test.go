package natsbackend

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

func TestPublishBatches_WaitForThePreviousBatchButNotForever(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		replication time.Duration
		come, sent  []time.Duration
	}{
		"alone":       {5 * ms, []time.Duration{0, 6 * ms, 12 * ms}, []time.Duration{0, 6 * ms, 12 * ms}},
		"together":    {5 * ms, []time.Duration{0, ms, 2 * ms, 6 * ms}, []time.Duration{0, 5 * ms, 5 * ms, 10 * ms}},
		"unconfirmed": {time.Hour, []time.Duration{0, ms, 2 * ms}, []time.Duration{0, ms + maxPublishDelay, ms + maxPublishDelay}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var batches publishBatches
			var all sync.WaitGroup
			sent, began := make([]time.Duration, len(c.come)), time.Now()
			for i, at := range c.come {
				all.Go(func() {
					time.Sleep(at)
					done := batches.await()
					sent[i] = time.Since(began)
					time.Sleep(c.replication)
					done()
				})
			}
			if all.Wait(); !slices.Equal(sent, c.sent) {
				t.Errorf("%s: sent at %v, want %v", name, sent, c.sent)
			}
		})
	}
}

func TestDelayedAcks_AreSentBesideALongCallAndOnClose(t *testing.T) {
	t.Parallel()
	b := connectTo(t, replicated(brokertest.StartCluster(t).Addresses()))
	log := makeLog(t, b, false, "g")
	publish(t, b, log, "long", "first", "last")
	m := subscribe(t, b, log, "g", backend.Options{})
	_, first, last := receive(t, m), receive(t, m), receive(t, m)
	ackAll(t, m, first)
	await.For(t, "the ack", left(t, b, log, "g", 2))
	ackAll(t, m, last)
	wantError(t, "close", m.Close(), nil)
	await.For(t, "the ack", left(t, b, log, "g", 1))
}
