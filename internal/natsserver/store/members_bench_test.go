package store

import (
	"context"
	"fmt"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// BenchmarkMembers compares a store of one process with a store of three, on one machine and disk. Each sender publishes
// a record of 1 KiB, receives a record, and acks it. With "limits", the client treats the store as it would a user's cluster.
func BenchmarkMembers(b *testing.B) {
	for _, kind := range []string{"1", "3", "3,limits"} {
		b.Run("members="+kind, func(b *testing.B) {
			all := processes(b, int(kind[0]-'0'))
			startAll(b, all...)
			c := connectClient(b, len(all), kind != "3,limits", all)
			for _, log := range []string{"shop/orders", backend.SideLog("shop/orders", "g", "retry")} {
				c.makeLog(b, log, "g")
				s, err := c.Subscribe(b.Context(), log, "g", backend.Options{Window: 256})
				must(b, err)
				for _, senders := range []int{1, 32} {
					b.Run(fmt.Sprint(path.Base(log), ",senders=", senders), func(b *testing.B) {
						before := processorTime(all)
						measureHops(b, c, log, s, senders)
						b.ReportMetric(float64((processorTime(all)-before).Microseconds())/float64(b.N), "store-cpu-µs/op")
					})
				}
			}
		})
	}
}

// processorTime returns the processor time that the members have used. It returns 0 on systems other than Linux.
func processorTime(all []*process) (sum time.Duration) {
	for _, p := range all {
		if stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.cmd.Process.Pid)); err == nil {
			for _, field := range strings.Fields(string(stat))[13:15] { // user and system time
				ticks, _ := strconv.Atoi(field)
				sum += time.Duration(ticks) * 10 * time.Millisecond
			}
		}
	}
	return sum
}

func measureHops(b *testing.B, c *client, log string, s backend.Subscription, senders int) {
	data, took := make([]byte, 1<<10), make([]time.Duration, b.N)
	hop := func(ctx context.Context) error {
		if err := c.Publish(ctx, log, &backend.Record{Data: data}); err != nil {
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
