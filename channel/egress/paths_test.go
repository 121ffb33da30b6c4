package egress

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// pathCaller starts an in-memory server. The returned function repeats a Call until it gets a slot, and returns the status.
func pathCaller(t *testing.T, serve func(path string) (status int)) func(lane, path string) int {
	client := newClient(t, Config{
		Proxy: func(*http.Request) (*url.URL, error) { return nil, nil },
		Dial: func(context.Context, string, string) (net.Conn, error) {
			ours, theirs := net.Pipe()
			go func() {
				defer theirs.Close()
				if r, err := http.ReadRequest(bufio.NewReader(theirs)); err == nil {
					_, _ = r.Body.Read(make([]byte, 1))
					fmt.Fprintf(theirs, "HTTP/1.1 %d X\r\nContent-Length: 0\r\nConnection: close\r\n\r\n", serve(r.URL.Path))
				}
			}()
			return ours, nil
		},
	})
	return func(lane, path string) int {
		call := &Call{Method: http.MethodPost, URL: &url.URL{Scheme: "http", Host: "a", Path: path}, Body: []byte("x"), Lane: lane}
		for {
			if _, res := client.Call(t.Context(), call, time.Hour); !errors.Is(res.Err, ErrNoPlace) {
				if res.Status == 0 {
					t.Error(res.Err)
				}
				return res.Status
			}
		}
	}
}

func TestComputedPathsOfOneLaneHoldUpNoHealthyOne(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ calls, paths int }{{1, 1}, {200, 1}, {200, 4}, {20, 20}} {
		synctest.Test(t, func(t *testing.T) {
			call := pathCaller(t, func(path string) int {
				switch {
				case path == "/bad":
					return http.StatusServiceUnavailable
				case strings.HasPrefix(path, "/slow"):
					time.Sleep(12 * time.Second)
				}
				time.Sleep(10 * time.Millisecond)
				return http.StatusOK
			})
			var wg sync.WaitGroup
			defer wg.Wait()
			call("task", "/bad")
			for i := range tt.calls {
				time.Sleep(137 * time.Microsecond)
				wg.Go(func() { call("task", fmt.Sprint("/slow/", i%tt.paths)) })
			}
			time.Sleep(time.Duration(tt.paths-1) * 150 * time.Millisecond) // give the limiter time to detect each hanging path
			for i := range 20 {
				time.Sleep(1100 * time.Millisecond)
				began := time.Now()
				if call("task", "/good"); time.Since(began) > time.Second/2 {
					t.Errorf("%+v: healthy call %d took %v", tt, i, time.Since(began))
				}
			}
		})
	}
}

// Using a new URL path for each call must not overload a small server. Some refusals are normal: the slow server refuses about 60
// calls even if they all use one path.
func TestAPathForEachCallSparesASmallServerAndOtherLanes(t *testing.T) {
	t.Parallel()
	for _, takes := range []time.Duration{50 * time.Millisecond, 3 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			var refusals atomic.Int64
			workers := make(chan struct{}, 10)
			call := pathCaller(t, func(path string) int {
				if path == "/other" {
					return http.StatusOK
				}
				select {
				case workers <- struct{}{}:
					time.Sleep(takes)
					<-workers
					return http.StatusOK
				default:
					refusals.Add(1)
					return http.StatusServiceUnavailable
				}
			})
			var wg sync.WaitGroup
			start := time.Now()
			for run := range 100 {
				time.Sleep(137 * time.Microsecond) // so that no two runs act at the same instant
				wg.Go(func() {
					for n := range 5 {
						for call("task", fmt.Sprint("/orders/", run, "/", n)) != http.StatusOK {
							time.Sleep(takes)
						}
					}
				})
			}
			time.Sleep(10 * takes)
			began := time.Now()
			call("other", "/other")
			waited := time.Since(began)
			wg.Wait()
			t.Logf("500 calls of %v took %v, with %d refusals; another lane waited %v", takes, time.Since(start), refusals.Load(), waited)
			if refusals.Load() > 150 || waited > 2*takes {
				t.Error("want 150 refusals and the time of two calls at most")
			}
		})
	}
}
