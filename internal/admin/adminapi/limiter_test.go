package adminapi

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

// pipes is a listener in memory, so that the server's deadlines follow the clock of synctest.
type pipes chan net.Conn

func (p pipes) Addr() net.Addr { return new(net.TCPAddr) }
func (p pipes) Close() error   { close(p); return nil }

func (p pipes) Accept() (net.Conn, error) {
	if c, open := <-p; open {
		return c, nil
	}
	return nil, net.ErrClosed
}

func TestLimiter_SlowReadersHoldUpOnlyTheirNamespaceAndNotForLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limiter, listener, mib := new(Limiter), make(pipes), make([]byte, 1<<20)
		server := &http.Server{Handler: limiter.Wrap(new(handler).read(func(w http.ResponseWriter, _ *http.Request, c Choice) error {
			for range c.Limit {
				_, _ = w.Write(mib)
			}
			return nil
		}))}
		go func() { _ = server.Serve(listener) }()
		defer server.Close()
		get := func(path, namespace string, mibs, want int) io.Reader {
			t.Helper()
			client, served := net.Pipe()
			listener <- served
			fmt.Fprintf(client, "GET %s?namespace=%s&limit=%d HTTP/1.1\r\nHost: admin\r\n\r\n", path, namespace, mibs)
			resp, err := http.ReadResponse(bufio.NewReader(client), nil)
			if err != nil || resp.StatusCode != want {
				t.Fatalf("got %v, %v; want %d", resp, err, want)
			}
			return resp.Body
		}
		get(RecordedPath, "noisy", 65, http.StatusBadRequest)
		stalled, trickling := get(RecordedPath, "noisy", 32, http.StatusOK), get(RecordedPath, "noisy", 32, http.StatusOK)
		get(RecordedPath, "noisy", 1, http.StatusServiceUnavailable)
		get(FlowsPath, "noisy", 1, http.StatusOK)
		if n, err := io.Copy(io.Discard, get(RecordedPath, "other", 2, http.StatusOK)); n != 2<<20 || err != nil {
			t.Errorf("another namespace gets %d bytes: %v", n, err)
		}
		for range AnswerTimeout / time.Second {
			_, _ = io.CopyN(io.Discard, trickling, chunkBytes)
			time.Sleep(time.Second)
		}
		if held := limiter.runs.Total() + limiter.lists.Total(); held != 0 || limiter.Refused() != 1 {
			t.Errorf("%d bytes are still held, and %d requests were refused", held, limiter.Refused())
		}
		for _, body := range []io.Reader{stalled, trickling} {
			if _, err := io.Copy(io.Discard, body); err == nil {
				t.Error("an answer that was given up looks whole")
			}
		}
	})
}

// stalledReader simulates a client that reads nothing until its channel is closed.
type stalledReader struct {
	http.ResponseWriter
	gone <-chan struct{}
}

func (r stalledReader) Write([]byte) (int, error) { <-r.gone; return 0, net.ErrClosed }

func TestLimiter_CountsTheBytesOfMetricsAndKeepsRoomForAnotherScraper(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		metrics, made := make([]byte, 8<<20), 0
		h := new(Limiter).Wrap(LimitedHandler(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			made += len(metrics)
			_, _ = w.Write(metrics)
		})))
		scrape := func(w http.ResponseWriter, from string) {
			r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/metrics", nil)
			r.RemoteAddr = from
			h.ServeHTTP(w, r)
		}
		for port := range 20 {
			go scrape(stalledReader{httptest.NewRecorder(), t.Context().Done()}, fmt.Sprint("slow:", port))
			synctest.Wait()
		}
		held, other := made, httptest.NewRecorder()
		if scrape(other, "prometheus:1"); held > poolBytes || other.Body.Len() != len(metrics) {
			t.Errorf("slow readers hold %d bytes, and another scraper gets %d with %d bytes", held, other.Code, other.Body.Len())
		}
	})
}
