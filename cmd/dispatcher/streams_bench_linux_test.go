//go:build !lean

package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/sidestep-dev/sidestep/internal/testing/drivertest"
)

// BenchmarkSource measures ways to bring the records of four partitions and 1,000 keys to one step, in each key's order. Run it with
// -benchtime 1x. SIDESTEP_PEER may name another consumer to measure: a program that takes the broker, the topic and the step's URL, and
// makes up to 256 calls at a time.
func BenchmarkSource(b *testing.B) {
	address := kafkaAddress(b)
	for _, c := range []struct {
		name    string
		delay   time.Duration
		records int
		feed    func(b *testing.B, k *userKafka, step string)
	}{
		{"partitions", 50 * time.Millisecond, 200, feedByPartition},
		{"source", 50 * time.Millisecond, 60_000, feedBySource},
		{"peer", 50 * time.Millisecond, 60_000, feedByPeer},
		{"source", 0, 60_000, feedBySource},
		{"posts", 0, 60_000, feedByPosts},
	} {
		b.Run(fmt.Sprintf("step=%v/%s", c.delay, c.name), func(b *testing.B) {
			k, step := newUserKafka(b, address), newSightings()
			// More records follow, so that no partition runs dry while the rate is measured.
			drivertest.Must(b, k.admin.ProduceSync(b.Context(), kafkaRecords(0, 2*c.records)...).FirstErr())
			c.feed(b, k, step.serve(b, c.delay, false))
			step.await(b, 0, c.records+1)
			step.mu.Lock()
			defer step.mu.Unlock()
			warm := c.records / 2
			b.ReportMetric(float64(c.records-warm)/step.times[c.records].Sub(step.times[warm]).Seconds(), "records/s")
			b.ReportMetric(0, "ns/op")
		})
	}
}

func feedBySource(b *testing.B, k *userKafka, step string) {
	source, _ := k.specs()
	install(b, sourcedFlow(source, step, ""), "").start(b)
}

func feedByPeer(b *testing.B, k *userKafka, step string) {
	program := os.Getenv("SIDESTEP_PEER")
	if program == "" {
		b.Skip("SIDESTEP_PEER names no program")
	}
	peer := exec.CommandContext(b.Context(), program, k.address, k.topic, step)
	drivertest.Must(b, peer.Start())
	b.Cleanup(func() { _ = peer.Wait() })
}

func feedByPartition(b *testing.B, k *userKafka, step string) {
	postRecords(b, step, int(k.partitions), func(ctx context.Context, i int, post func(int)) {
		c := k.client(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{k.topic: {int32(i): kgo.NewOffset().AtStart()}}))
		for ctx.Err() == nil {
			c.PollFetches(ctx).EachRecord(func(r *kgo.Record) { post(recordNumber(r.Value)) })
		}
	})
}

func feedByPosts(b *testing.B, _ *userKafka, step string) {
	const senders = 250 // divides the number of keys, so that a key has one sender
	postRecords(b, install(b, sourcedFlow("", step, ""), "").start(b), senders, func(ctx context.Context, i int, post func(int)) {
		for n := i; ctx.Err() == nil; n += senders {
			post(n)
		}
	})
}

// postRecords runs senders until the benchmark ends. They post records with the attributes that a source adds.
func postRecords(b *testing.B, url string, senders int, send func(ctx context.Context, sender int, post func(n int))) {
	ctx, client := b.Context(), &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: senders}}
	post := func(n int) {
		r, _ := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(recordValue(n)))
		offset, key := fmt.Sprint(n), recordKey(n)
		r.Header = http.Header{
			"Ce-Specversion": {"1.0"}, "Ce-Id": {"partition:0/offset:" + offset}, "Ce-Subject": {"partition:0#" + offset}, "Ce-Time": {"2026-01-02T03:04:05.678Z"},
			"Ce-Source": {"/apis/v1/namespaces/default/kafkasources/orders#orders"}, "Ce-Type": {"dev.knative.kafka.event"},
			"Ce-Key": {key}, "Ce-Partitionkey": {key}, "Ce-Knativekafkapartition": {"0"}, "Ce-Knativekafkaoffset": {offset},
		}
		answer, err := client.Do(r)
		if err == nil {
			_, _ = io.Copy(io.Discard, answer.Body)
			answer.Body.Close()
		}
		if ctx.Err() == nil && (err != nil || answer.StatusCode > http.StatusAccepted) {
			b.Errorf("record %d: %v, %v", n, answer, err)
		}
	}
	var running sync.WaitGroup
	b.Cleanup(running.Wait)
	for i := range senders {
		running.Go(func() { send(ctx, i, post) })
	}
}
