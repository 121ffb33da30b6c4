package egress

import (
	"context"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

func clientOf(server *httptest.Server) *Client {
	return New(Config{TLS: func(string) (*tls.Config, error) {
		if server.TLS == nil {
			return nil, nil
		}
		return systemTLS(string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	}})
}

func TestTheTimeoutOfACallStandsStillWhileItWaitsForMemory(t *testing.T) {
	t.Parallel()
	const size = 1 << 20
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/silent" {
			_, _ = w.Write(make([]byte, size))
		}
		if r.URL.Path != "/whole" {
			<-r.Context().Done()
		}
	})
	for name, start := range map[string]func(http.Handler) *httptest.Server{"lean": httptest.NewServer, "full": httptest.NewTLSServer} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := start(handler)
			defer server.Close()
			client := clientOf(server)
			defer client.Close()
			call := func(path string, timeout time.Duration) Result {
				u, _ := url.Parse(server.URL + path)
				_, res := client.Call(t.Context(), &Call{
					Method: http.MethodGet, URL: u, MaxAnswer: 2 * size, Reserve: func(int) error { time.Sleep(timeout); return nil },
				}, timeout)
				return res
			}
			timeout := 100 * time.Millisecond
			for res := call("/whole", timeout); res.Err != nil; res = call("/whole", timeout) { // a slow machine needs more time
				if timeout *= 2; timeout > 20*time.Second {
					t.Fatal(res.Err)
				}
			}
			for _, path := range []string{"/endless", "/silent"} {
				if res := call(path, timeout); !isTimeout(res.Err) {
					t.Errorf("%s: got %v, want a timeout", path, res.Err)
				}
			}
		})
	}
}

func TestCallsAreAlikeOnBothWays(t *testing.T) {
	t.Parallel()
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		w.Header()["Seen"] = []string{r.Method + " " + r.RequestURI, r.Header.Get("Idempotency-Key") + " " + string(body)}
		size, _ := strconv.Atoi(r.FormValue("size"))
		switch r.URL.Path {
		case "/moved":
			w.Header().Set("Location", "/")
			w.WriteHeader(http.StatusFound)
		case "/length":
			w.Header().Set("Content-Length", strconv.Itoa(size))
		case "/dies":
			panic(http.ErrAbortHandler)
		}
		_, _ = w.Write(make([]byte, size))
	})
	const most = 200 << 10
	for name, start := range map[string]func(http.Handler) *httptest.Server{"lean": httptest.NewServer, "full": httptest.NewTLSServer} {
		t.Run(name, func(t *testing.T) {
			server := start(handler)
			defer server.Close()
			client := clientOf(server)
			defer client.Close()
			for _, c := range []struct {
				request                string
				status, size, reserved int
				err                    error
			}{
				{"PATCH /length?size=5", 200, 5, 0, nil},
				{"HEAD /length?size=5", 200, 0, 0, nil},
				{"GET /length?size=100000", 200, 100000, 100000, nil},
				{"GET /chunks?size=100000", 200, 100000, most, nil},
				{"DELETE /moved", 302, 0, 0, nil},
				{"GET /length?size=300000", 0, 0, 0, ErrAnswerTooLarge},
				{"GET /chunks?size=300000", 0, 0, most, ErrAnswerTooLarge},
				{"POST /dies", 0, 0, 0, ErrHungUp},
			} {
				method, path, _ := strings.Cut(c.request, " ")
				u, _ := url.Parse(server.URL + path)
				reserved := 0
				response, res := client.Call(context.Background(), &Call{
					Method: method, URL: u, Body: []byte("body"), Request: Request{IdempotencyKey: "key"},
					MaxAnswer: most, Reserve: func(n int) error { reserved += n; return nil },
				}, time.Minute)
				if res.Status != c.status || !errors.Is(res.Err, c.err) || reserved != c.reserved {
					t.Errorf("%s: got %d and %v with %d bytes reserved, want %+v", c.request, res.Status, res.Err, reserved, c)
				}
				if response != nil && (len(response.Body) != c.size || response.Header["seen"] != c.request+", key body") {
					t.Errorf("%s: got %d bytes, and the server saw %q", c.request, len(response.Body), response.Header["seen"])
				}
			}
		})
	}
}

func TestCallsThatHangLeaveAPlaceForOtherLanes(t *testing.T) {
	t.Parallel()
	arrived := make(chan struct{}, firstLimit)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/hangs" {
			arrived <- struct{}{}
			<-r.Context().Done()
		}
	}))
	defer server.Close()
	client := New(Config{})
	defer client.Close()
	ctx, cancel := context.WithCancel(t.Context())
	var hanging sync.WaitGroup
	defer hanging.Wait()
	defer cancel()
	call := func(lane string) Result {
		u, _ := url.Parse(server.URL + "/" + lane)
		_, res := client.Call(ctx, &Call{Method: http.MethodGet, URL: u, Lane: lane}, time.Hour)
		return res
	}
	for range firstLimit {
		hanging.Go(func() { call("hangs") })
		<-arrived
	}
	if res := call("quick"); res.Status != http.StatusOK {
		t.Errorf("got %d, %v", res.Status, res.Err)
	}
}

func TestAHugeErrorKeepsItsStatusWhereAnswersOfAnySizeAreTaken(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusInternalServerError)
		_, _ = w.Write(make([]byte, 1<<20))
	}))
	defer server.Close()
	client := clientOf(server)
	defer client.Close()
	u, _ := url.Parse(server.URL)
	onlySuccesses := func(int, map[string]string, io.Reader, int64) (bool, error) { return false, nil }
	_, res := client.Call(t.Context(), &Call{Method: http.MethodGet, URL: u, MaxAnswer: 100 << 10, TakeAnswer: onlySuccesses}, time.Minute)
	if res.Status != http.StatusInternalServerError || !errors.Is(res.Err, ErrStatus) {
		t.Errorf("got %d, %v", res.Status, res.Err)
	}
}

func TestServerGone_IsTrueOfAnAnswerThatBreaksOff(t *testing.T) {
	t.Parallel()
	for _, start := range []func(http.Handler) *httptest.Server{httptest.NewServer, httptest.NewTLSServer} {
		server := start(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			conn, _, _ := http.NewResponseController(w).Hijack()
			defer conn.Close()
			_, _ = io.WriteString(conn, "HTTP/1.1 200 OK\r\n"+r.URL.Query().Get("rest"))
		}))
		defer server.Close()
		client := clientOf(server)
		defer client.Close()
		for _, rest := range []string{"", "Content-Length: 8\r\n\r\nhalf", "Transfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n"} {
			u, _ := url.Parse(server.URL + "/?rest=" + url.QueryEscape(rest))
			_, called := client.Call(t.Context(), &Call{Method: http.MethodGet, URL: u, MaxAnswer: 100}, testTimeout)
			if sent := send(t, client, &Target{URL: u.String()}); !ServerGone(called) || !ServerGone(sent) {
				t.Errorf("%s: a call got %v, and an event %v", u, called.Err, sent.Err)
			}
		}
	}
}

func TestResponse_ObeysTheFirstOfSeveralRetryAfters(t *testing.T) {
	t.Parallel()
	const date = "Thu, 01 Jan 1970 00:00:03 GMT"
	for _, value := range []string{"3, 3", "3," + date, date + ", " + date, date + ", 3"} {
		r := Response{Header: map[string]string{"retry-after": value}}
		if got := r.Result(429, func() time.Time { return time.Unix(0, 0) }).RetryAfter; got != 3*time.Second {
			t.Errorf("%s: got %v", value, got)
		}
	}
}
