package natsbackend

import (
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Reading each record right after publishing it must not pin the server's cache. The test measures the heap, so it is not parallel.
func TestRecordsThatAreReadAsTheyComeDoNotStayInMemory(t *testing.T) {
	const size, records, most = 1 << 20, 96, 64 << 20
	inUse := func() int {
		var m runtime.MemStats
		for range 4 { // the server's cached blocks take several GC cycles to be freed: they pass through a cleanup and a sync.Pool
			runtime.GC()
		}
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	b := connectTo(t, Config{Server: startServer(t, ServerConfig{})})
	side := backend.SideLog(makeLog(t, b, false, "g"), "g", "parts")
	if err := backend.EnsureSideLog(ctxOf(t), b, side); err != nil {
		t.Fatal(err)
	}
	readAfter := func(after backend.Position) (last backend.Position, n int) {
		if err := b.Browse(ctxOf(t), side, after, func(d *backend.Delivery) bool {
			if last = d.Position(); len(d.Data) == size {
				n++
			}
			return true
		}); err != nil {
			t.Fatal(err)
		}
		return last, n
	}
	data, before := strings.Repeat("x", size), inUse()
	var read backend.Position
	for range records {
		publish(t, b, side, data)
		read, _ = readAfter(read)
	}
	// Keep rereading all records. Otherwise the server would drop its cache after ten idle seconds, which would hide a leak.
	for end := time.Now().Add(testTimeout); ; {
		if _, n := readAfter(backend.Position{}); n != records {
			t.Fatalf("%d of %d records are read", n, records)
		}
		grown := inUse() - before
		if grown <= most {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("%d MiB of records take %d MiB of memory", records*size>>20, grown>>20)
		}
	}
}
