package store

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// BenchmarkMembers compares a store of one process with a store of three, on one machine and disk. Each sender publishes
// a record of 1 KiB, receives a record, and acks it.
func BenchmarkMembers(b *testing.B) {
	for _, members := range []int{1, 3} {
		b.Run(fmt.Sprint("members=", members), func(b *testing.B) {
			all := processes(b, members)
			startAll(b, all...)
			c := clientOf(b, members, all...)
			c.makeLog(b, "shop/orders", "g")
			s, err := c.Subscribe(b.Context(), "shop/orders", "g", backend.Options{Window: 256})
			must(b, err)
			for _, senders := range []int{1, 32} {
				b.Run(fmt.Sprint("senders=", senders), func(b *testing.B) { measureHops(b, c, s, senders) })
			}
		})
	}
}

func measureHops(b *testing.B, c *client, s backend.Subscription, senders int) {
	data, took := make([]byte, 1<<10), make([]time.Duration, b.N)
	hop := func(ctx context.Context) error {
		if err := c.Publish(ctx, "shop/orders", &backend.Record{Data: data}); err != nil {
			return err
		}
		d, err := s.Receive(ctx)
		if err != nil {
			return err
		}
		return s.Ack(d)
	}
	var next atomic.Int64
	var sending sync.WaitGroup
	for range senders {
		sending.Go(func() {
			for n := next.Add(1) - 1; n < int64(b.N); n = next.Add(1) - 1 {
				began := time.Now()
				if err := hop(b.Context()); err != nil {
					b.Error(err)
					return
				}
				took[n] = time.Since(began)
			}
		})
	}
	sending.Wait()
	slices.Sort(took)
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "records/s")
	b.ReportMetric(took[b.N/2].Seconds()*1000, "p50-ms")
	b.ReportMetric(took[b.N*99/100].Seconds()*1000, "p99-ms")
}
