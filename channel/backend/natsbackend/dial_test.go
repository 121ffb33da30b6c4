package natsbackend

import (
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// A restarting server may accept a connection and never respond. The client must soon give up on it and dial again.
func TestAConnectionThatNobodyAnswersIsGivenUpSoon(t *testing.T) {
	t.Parallel()
	to := strings.TrimPrefix(startListening(t, server.Options{}), "nats://")
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	var open []net.Conn
	var mute int // number of upcoming connections to accept and then ignore
	cut := func(next int) {
		mu.Lock()
		defer mu.Unlock()
		for _, c := range open {
			c.Close()
		}
		open, mute = nil, next
	}
	t.Cleanup(func() { l.Close(); cut(0) })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			mu.Lock()
			open = append(open, c)
			answered := mute == 0
			mute = max(0, mute-1)
			if answered {
				if s, err := net.Dial("tcp", to); err == nil {
					open = append(open, s)
					go func() { _, _ = io.Copy(s, c); s.Close() }()
					go func() { _, _ = io.Copy(c, s); c.Close() }()
				}
			}
			mu.Unlock()
		}
	}()
	b := connectTo(t, Config{URL: "nats://" + l.Addr().String()})
	log := makeLog(t, b, false, "g")
	for range 2 {
		cut(1)
		began := time.Now()
		for b.nc.IsConnected() && time.Since(began) < testTimeout { // wait until the client notices the disconnect
			time.Sleep(time.Millisecond)
		}
		for !b.nc.IsConnected() && time.Since(began) < testTimeout {
			time.Sleep(time.Millisecond)
		}
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("it is back after %v", took)
		}
		await.For(t, "publish", func() error { // retry, because the Backend learns of the reconnect slightly after the client library
			return b.Publish(ctxOf(t), log, &backend.Record{Data: []byte("through")})
		})
	}
}
