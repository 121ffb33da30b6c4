//go:build !lean

package main

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	_ "github.com/twmb/franz-go/pkg/kgo" // kfake needs a later one than its go.mod says

	"github.com/sidestep-dev/sidestep/channel/backend/kafkabackend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// On Kafka, a group's leader changes when other processes join. The old leader must release its records, so that the new leader
// sees which events are waiting.
func TestEventsThatWaitKeepTheirOrderOnKafka(t *testing.T) {
	t.Parallel()
	const keys, waiting, each = 4, 2, 160
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	w := &orderWatch{first: map[string][]int{}, refused: map[string]bool{}}
	for k := range waiting {
		w.refused[fmt.Sprint("key", k)] = true
	}
	var replicas []*replica
	join := func() *replica {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		b, err := kafkabackend.Connect(ctx, kafkabackend.Config{Brokers: cluster.ListenAddrs(), AckWait: testAckWait, Partitions: 3})
		if err != nil {
			t.Fatal(err)
		}
		r := startReplica(t, b, w)
		if len(replicas) == 0 {
			r.ensure(t, perKeyTable())
		}
		if _, err := r.d.Apply(perKeyTable()); err != nil {
			t.Fatal(err)
		}
		replicas = append(replicas, r)
		return r
	}
	join()
	for n := range each {
		if n%(each/4) == each/8 {
			join()
		}
		for k := range keys {
			replicas[0].publish(t, fmt.Sprint("key", k), n)
		}
	}
	await.For(t, "the events of other keys to arrive", func() bool { return w.arrived() == (keys-waiting)*each })
	time.Sleep(testAckWait)
	w.accept()
	await.For(t, "every event to arrive", func() bool { return w.arrived() == keys*each })
	w.check(t, each)
}
