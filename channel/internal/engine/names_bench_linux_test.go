//go:build !lean

package engine

import (
	"bytes"
	"context"
	"io/fs"
	"path/filepath"
	"runtime"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/filestore"
	"github.com/sidestep-dev/sidestep/claimcheck/natsstore"
	"github.com/sidestep-dev/sidestep/internal/scope"
)

// BenchmarkNames stores b.N names (try -benchtime=1000000x) and reports their cost, including the in-process NATS server's memory.
func BenchmarkNames(b *testing.B) {
	b.Run("folder", func(b *testing.B) {
		dir := b.TempDir()
		measure(b, dir, must(filestore.Open(dir)))
	})
	b.Run("nats", func(b *testing.B) {
		dir := b.TempDir()
		s := must(server.NewServer(&server.Options{Host: "127.0.0.1", Port: -1, JetStream: true, StoreDir: dir, NoLog: true, NoSigs: true}))
		s.Start()
		defer s.Shutdown()
		if !s.ReadyForConnections(time.Minute) {
			b.Fatal("the server does not start")
		}
		conn := must(nats.Connect(s.ClientURL()))
		defer conn.Close()
		measure(b, dir, must(natsstore.Open(b.Context(), conn, natsstore.Config{Bucket: "sidestep-claims", Timeout: time.Minute})))
	})
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func measure(b *testing.B, dir string, store claimcheck.Store) {
	if b.N == 1 {
		return // skip the benchmark's initial trial run
	}
	keys := must(claimcheck.NewKeys(bytes.Repeat([]byte("k"), 32)))
	names := &UniqueNames{store: must(claimcheck.New(claimcheck.Config{Stores: map[string]claimcheck.Store{"s": store}, Current: "s", Keys: keys}))}
	before := liveHeap()
	var next atomic.Int64
	b.SetParallelism(16)
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			id := strconv.FormatInt(next.Add(1), 36)
			c := &Reservation{Namespace: "default", Name: scope.Of(id), Entry: "n0123456789abcdef-" + id, At: time.Now(), Window: 24 * time.Hour, Proof: scope.Of(id)}
			if first, err := names.First(b.Context(), c); err != nil || first != nil {
				b.Error(first, err)
			}
		}
	})
	b.StopTimer()
	const mib = 1 << 20
	time.Sleep(15 * time.Second) // wait for the NATS server to evict the written blocks from its cache
	b.ReportMetric((liveHeap()-before)/mib, "MiB-live")

	began := time.Now()
	must(names.store.Notices(b.Context(), func(string) bool { return false }))
	b.ReportMetric(float64(time.Since(began).Milliseconds()), "ms/other-list")

	listed, limit := 0, 0.0
	for _, err := range store.List(context.Background(), "") { // list everything, as the sweeper does
		if listed++; err != nil || listed%(b.N/4+1) == 1 {
			limit = max(limit, must(liveHeap(), err)-before)
		}
	}
	if listed != b.N {
		b.Errorf("%d of %d names were listed", listed, b.N)
	}
	b.ReportMetric(limit/mib, "MiB-live-in-sweep")

	var blocks int64
	must(0, filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			blocks += info.Sys().(*syscall.Stat_t).Blocks
		}
		return nil
	}))
	b.ReportMetric(float64(blocks*512)/float64(b.N), "disk-B/name")
}

func liveHeap() float64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // a second collection empties the sync.Pools
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}
