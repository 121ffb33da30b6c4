package egress

import (
	"bufio"
	"context"
	"io"
	"net"
	"runtime"
	"testing"
)

const benchAnswer = "HTTP/1.1 200 OK\r\nce-specversion: 1.0\r\nce-id: reply\r\nce-source: /r\r\nce-type: r\r\n" +
	"Content-Type: application/json\r\nContent-Length: 7\r\n\r\n{\"a\":1}"

// trivial is a minimal server that does not allocate, so that benchmarks measure only the client.
func trivial(_ int, c net.Conn, r *bufio.Reader) {
	for {
		for blank := false; !blank; {
			line, err := r.ReadSlice('\n')
			if err != nil {
				return
			}
			blank = len(line) == 2
		}
		if _, err := r.Discard(len(`{"a":1}`)); err != nil {
			return
		}
		if _, err := io.WriteString(c, benchAnswer); err != nil {
			return
		}
	}
}

func BenchmarkSend(b *testing.B) {
	for _, tr := range transports {
		b.Run(tr.name, func(b *testing.B) {
			target := tr.raw(b, trivial)
			c := newClient(b, Config{})
			ctx, cancel := context.WithCancel(context.Background())
			defer cancel()
			req := request(target)
			b.ReportAllocs()
			for b.Loop() {
				if r := c.Send(ctx, req, Binary, testTimeout); r.Reply == nil {
					b.Fatal(r.Err)
				}
			}
		})
	}
}

// Simulates a busy subscription: 32 concurrent requests to a step that answers immediately.
func BenchmarkSendManyAtOnce(b *testing.B) {
	const atOnce = 32
	for _, tr := range transports {
		b.Run(tr.name, func(b *testing.B) {
			target := tr.raw(b, trivial)
			c := newClient(b, Config{})
			ctx, cancel := context.WithCancel(context.Background())
			defer cancel()
			b.SetParallelism(atOnce / runtime.GOMAXPROCS(0))
			b.RunParallel(func(pb *testing.PB) {
				for req := request(target); pb.Next(); {
					if r := c.Send(ctx, req, Binary, testTimeout); r.Reply == nil {
						b.Error(r.Err)
					}
				}
			})
		})
	}
}

// Our own HTTP client exists to allocate less than net/http. The bound is generous, to catch only large regressions.
func TestLeanAttemptAllocatesLittle(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector allocates")
	}
	c := newClient(t, Config{})
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	req := request(transport{}.raw(t, trivial))
	got := testing.AllocsPerRun(200, func() {
		if r := c.Send(ctx, req, Binary, testTimeout); r.Reply == nil {
			t.Error(r.Err)
		}
	})
	t.Logf("%v allocations an attempt, with its reply", got)
	if got > 12 {
		t.Errorf("%v allocations an attempt, want at most 12", got)
	}
}
