//go:build !lean

package main

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
)

func TestLimitsByKeyAtFullSize(t *testing.T) {
	if os.Getenv("SIDESTEP_LIMITS") == "" {
		t.Skip("measures time: make test-limits")
	}
	onKafka := func(t *testing.T) string {
		cluster, err := kfake.NewCluster(kfake.NumBrokers(1))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(cluster.Close)
		return fmt.Sprintf("  backend: kafka\n  kafka: 'brokers: [%q]'\n", cluster.ListenAddrs()[0])
	}
	for _, kind := range []string{"task", "step"} {
		t.Run("customers/"+kind, func(t *testing.T) {
			const large, small = 4000, 200
			r := startLimitTrial(t, kind, onJetStream(t))
			alone := r.small("alone", small)
			r.post("large", large)
			beside := r.small("beside", small)
			first, last := r.api.await(t, "large", large)
			share := large / last.Sub(first).Seconds() / allowance
			t.Logf("the large customer got %.3f of its allowance; small ones took %v, and alone %v", share, beside, alone)
			if share < 0.9 || beside > 2*alone {
				t.Error("want 0.9, and twice as long at most")
			}
			r.throughKills(400)
			r.wantRefusedUnder(1)
		})
		t.Run("Kafka/"+kind, func(t *testing.T) {
			r := startLimitTrial(t, kind, onKafka(t))
			r.throughKills(400)
			r.wantRefusedUnder(1)
		})
		t.Run("backlog/"+kind, func(t *testing.T) {
			r := startLimitTrial(t, kind, onJetStream(t))
			began := time.Now()
			r.post("large", 110_000) // a tenth extra, because some are delivered while the rest are posted
			posted := time.Now()
			r.awaitAllRead()
			t.Logf("posting took %v, and reading %v more; %.0f calls wait", posted.Sub(began), time.Since(posted), r.waiting())
			var longest time.Duration
			for i := range 20 {
				began = time.Now()
				r.post(fmt.Sprint("new", i), 1)
				first, _ := r.api.await(t, fmt.Sprint("new", i), 1)
				longest = max(longest, first.Sub(began))
			}
			if t.Logf("a new key's call took up to %v", longest); longest > time.Second {
				t.Error("want a second at most")
			}
		})
	}
}
