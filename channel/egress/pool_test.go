package egress

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// Connections are pooled per host, so they must stay open when a new routing table changes the paths or pauses a channel.
func TestConnectionsSurviveNewTargets(t *testing.T) {
	t.Parallel()
	onBoth(t, func(t *testing.T, tr transport) {
		var conns counter
		base := tr.serve(t, func(_ http.ResponseWriter, r *http.Request) { conns.see(r.RemoteAddr) })
		c, k := newClient(t, Config{}), keeping{transport: tr}
		for _, path := range []string{"/a", "/b", "/c?d", ""} {
			wantDelivered(t, k.send(t, c, &Target{URL: base.URL + path, CACerts: base.CACerts}))
		}
		if n := conns.count(); n < 1 || n > 1+k.dropped {
			t.Errorf("%d connections for 4 URLs of a host, want 1", n)
		}
	})
}

func TestMaxConnsPerHostBoundsAttemptsUnderWay(t *testing.T) {
	t.Parallel()
	const limit, attempts = 3, 20
	onBoth(t, func(t *testing.T, tr transport) {
		var now, most atomic.Int64
		full, release := make(chan struct{}, attempts), make(chan struct{})
		target := tr.serve(t, func(_ http.ResponseWriter, _ *http.Request) {
			n := now.Add(1)
			defer now.Add(-1)
			for m := most.Load(); n > m && !most.CompareAndSwap(m, n); m = most.Load() {
			}
			full <- struct{}{}
			<-release
		})
		c := newClient(t, Config{MaxConnsPerHost: limit})
		var wg sync.WaitGroup
		for range attempts {
			wg.Go(func() {
				if r := c.Send(context.Background(), request(target), Binary, testTimeout); r.Err != nil {
					t.Errorf("attempt: %v", r.Err)
				}
			})
		}
		for range limit {
			wait(t, full, "the first attempts")
		}
		close(release)
		wg.Wait()
		if most.Load() > limit {
			t.Errorf("%d attempts at once, want at most %d", most.Load(), limit)
		}
	})
}

// Time spent waiting for a concurrency slot does not count toward an attempt's timeout. Only the context can end that wait.
func TestWaitForAPlaceIsNotPartOfTheAttempt(t *testing.T) {
	t.Parallel()
	onBoth(t, func(t *testing.T, tr transport) {
		arrived, release := make(chan struct{}, 2), make(chan struct{})
		target := tr.serve(t, func(http.ResponseWriter, *http.Request) {
			arrived <- struct{}{}
			<-release
		})
		c := newClient(t, Config{MaxConnsPerHost: 1})
		var wg sync.WaitGroup
		defer wg.Wait()
		wg.Go(func() { wantDelivered(t, c.Send(context.Background(), request(target), Binary, testTimeout)) })
		wait(t, arrived, "the first request")

		short, end := context.WithTimeout(context.Background(), 10*time.Millisecond)
		defer end()
		r := c.Send(short, request(target), Binary, testTimeout)
		wantNoAnswer(t, r)
		if !errors.Is(r.Err, context.DeadlineExceeded) || r.Busy {
			t.Errorf("error %v, busy %t", r.Err, r.Busy)
		}

		const timeout = time.Second
		wg.Go(func() {
			r := c.Send(context.Background(), request(target), Binary, timeout)
			wantDelivered(t, r)
			if r.Waited < timeout {
				t.Errorf("waited %v, want more than the timeout", r.Waited)
			}
		})
		for end := time.Now().Add(testTimeout); !c.Crowded(target) && time.Now().Before(end); {
			time.Sleep(time.Millisecond) // poll until the attempt is queued
		}
		time.Sleep(timeout + 200*time.Millisecond)
		close(release)
	})
}

func TestIdleConnectionsAreReaped(t *testing.T) {
	t.Parallel()
	target := transport{}.serve(t, func(http.ResponseWriter, *http.Request) {})
	c := newClient(t, Config{})
	wantDelivered(t, send(t, c, target))
	if p := c.pools[poolKey(t, c)]; len(p.idle) != 1 {
		t.Fatalf("%d idle connections, want 1", len(p.idle))
	}
	c.reapBefore(time.Now().Add(-time.Hour))
	if len(c.pools) != 1 || len(c.endpoints) != 1 {
		t.Fatalf("%d pools and %d endpoints after an early look, want 1 and 1", len(c.pools), len(c.endpoints))
	}
	for range 2 { // the first pass closes connections, the second forgets the host
		c.reapBefore(time.Now().Add(time.Hour))
	}
	if len(c.pools) != 0 || len(c.endpoints) != 0 || len(c.transports) != 0 {
		t.Errorf("%d pools, %d endpoints and %d transports are left", len(c.pools), len(c.endpoints), len(c.transports))
	}
	wantDelivered(t, send(t, c, target))
}

func poolKey(t *testing.T, c *Client) string {
	t.Helper()
	for addr := range c.pools {
		return addr
	}
	t.Fatal("no pool")
	return ""
}

func TestCloseWhileSending(t *testing.T) {
	t.Parallel()
	onBoth(t, func(t *testing.T, tr transport) {
		arrived, release := make(chan struct{}, 1), make(chan struct{})
		target := tr.serve(t, func(w http.ResponseWriter, _ *http.Request) {
			arrived <- struct{}{}
			<-release
			reply(w, 200, "data")
		})
		c := New(Config{})
		results := make(chan Result, 1)
		go func() { results <- c.Send(context.Background(), request(target), Binary, testTimeout) }()
		wait(t, arrived, "the request")
		c.Close()
		c.Close() // Close is idempotent
		if r := send(t, c, target); !errors.Is(r.Err, ErrClosed) {
			t.Errorf("an attempt after Close: %v, want ErrClosed", r.Err)
		}
		if r := send(t, c, &Target{URL: target.URL + "/new", CACerts: target.CACerts}); !errors.Is(r.Err, ErrClosed) {
			t.Errorf("a new target after Close: %v, want ErrClosed", r.Err)
		}
		close(release)
		if r := wait(t, results, "the result"); r.Err != nil || r.Reply == nil {
			t.Errorf("the attempt under way: reply %v, error %v", r.Reply, r.Err)
		}
	})
}

// An attempt that races with Close must not create a pool, since nothing would clean it up.
func TestNoPoolIsMadeAfterClose(t *testing.T) {
	t.Parallel()
	c := New(Config{})
	c.Close()
	if e := c.addEndpoint(Target{URL: "http://127.0.0.1:1/"}); !errors.Is(e.err, ErrClosed) {
		t.Errorf("got %v, want ErrClosed", e.err)
	}
	if len(c.pools) != 0 || len(c.endpoints) != 0 {
		t.Errorf("%d pools and %d endpoints", len(c.pools), len(c.endpoints))
	}
}

func TestConcurrentUse(t *testing.T) {
	t.Parallel()
	onBoth(t, func(t *testing.T, tr transport) {
		target := tr.serve(t, func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("Ce-Id") == "fail" {
				http.Error(w, "failed", 500)
				return
			}
			reply(w, 200, r.Header.Get("Ce-Id"))
		})
		c := newClient(t, Config{MaxConnsPerHost: 4})
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		var wg sync.WaitGroup
		for _, id := range []string{"a", "b", "c", "d", "e", "fail", "f", "g"} {
			wg.Go(func() {
				for range 100 {
					req := request(target)
					req.Event.ID = id
					r := c.Send(ctx, req, Binary, testTimeout)
					if id == "fail" {
						if r.Status != 500 || string(r.Body) != "failed\n" {
							t.Errorf("got status %d, body %q, error %v", r.Status, r.Body, r.Err)
						}
					} else if r.Reply == nil || string(r.Reply.Data) != id {
						t.Errorf("%s: got reply %+v, error %v", id, r.Reply, r.Err)
					}
				}
			})
		}
		wg.Wait()
	})
}
