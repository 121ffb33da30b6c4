package ingress_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// unread is a request body that fails the test if it is read.
type unread struct{ t *testing.T }

func (u unread) Read([]byte) (int, error) {
	u.t.Error("the body was read")
	return 0, io.EOF
}

func TestBodyThatIsAnnouncedAsTooLargeIsNeverSent(t *testing.T) {
	t.Parallel()
	f := newFixture(t).serve()
	// Use a long timeout, so that the client waits for the server's response instead of sending the body anyway.
	client := &http.Client{Transport: &http.Transport{ExpectContinueTimeout: testTimeout, DisableKeepAlives: true}}
	r := request(context.Background(), f.url, "", with("Expect", "100-continue"))
	r.Body, r.ContentLength = io.NopCloser(unread{t}), limit+1
	res, err := client.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	read(t, res).want(t, http.StatusRequestEntityTooLarge, "", fmt.Sprint(limit), fmt.Sprint(limit+1))
	f.wantStored(0)
	f.wantBudgetFree()
}

func TestBodyOfUnknownLengthIsRefusedAsSoonAsItIsTooLarge(t *testing.T) {
	t.Parallel()
	f := newFixture(t).serve()
	c := f.dial()
	// Send one byte more than the limit, and never finish the chunk.
	fmt.Fprintf(c, "POST /ns/a HTTP/1.1\r\nHost: x\r\nce-specversion: 1.0\r\nce-id: 1\r\nce-source: s\r\nce-type: t\r\n"+
		"Transfer-Encoding: chunked\r\n\r\n%x\r\n%s", 1<<20, strings.Repeat("x", limit+1))
	res, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		t.Fatal(err)
	}
	read(t, res).want(t, http.StatusRequestEntityTooLarge, "", fmt.Sprint(limit))
	f.wantStored(0)
	f.wantBudgetFree()
}

// A client that is still sending must be able to read the error response.
func TestHeaderThatIsTooLargeIsAnsweredAndNotReset(t *testing.T) {
	t.Parallel()
	f := newFixture(t).serve()
	for _, n := range []int{event.MaxHeader, event.HeaderRoom, 100_000, 900_000} {
		for range 10 {
			f.post("data", with("ce-note", strings.Repeat("x", n))).
				want(t, http.StatusRequestHeaderFieldsTooLarge, "", fmt.Sprint(event.MaxHeader))
		}
	}
	f.wantStored(0)
	f.wantBudgetFree()
}

// Binary and structured mode need the same size limit, because attributes that arrive as JSON are forwarded as headers.
func TestAttributesHaveOneLimitInBothModes(t *testing.T) {
	t.Parallel()
	f := newFixture(t, func(s *setup) { s.store.MaxRecordBytes = 1 << 20 })
	f.handler.MaxEventBytes = 1 << 20
	f.serve()
	for n, status := range map[int]int{event.MaxHeader - 500: http.StatusAccepted, event.MaxHeader + 1: http.StatusRequestHeaderFieldsTooLarge} {
		note := strings.Repeat("x", n)
		f.post("", with("ce-note", note)).want(t, status, "")
		f.post(`{"specversion":"1.0","id":"1","source":"/s","type":"t","note":"`+note+`"}`, with("Content-Type", event.StructuredContentType)).
			want(t, status, "")
	}
	f.wantStored(2)
}

func TestMalformedRequestIsAnsweredAndNotReset(t *testing.T) {
	t.Parallel()
	f := newFixture(t).serve()
	for range 10 {
		c := f.dial()
		fmt.Fprintf(c, "POST /ns/a HTTP/1.1\r\nHost: x\r\nno header\r\nContent-Length: 100000\r\n\r\n%s", strings.Repeat("x", 100_000))
		f.wantStatus(c, http.StatusBadRequest)
	}
}

// dial opens a raw connection to the server.
func (f *fixture) dial() net.Conn {
	f.t.Helper()
	c, err := net.Dial("tcp", strings.TrimPrefix(f.url, "http://"))
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { c.Close() })
	if err := c.SetDeadline(time.Now().Add(testTimeout)); err != nil {
		f.t.Fatal(err)
	}
	return c
}

// The size limit covers data and attributes together, because the log stores both.
func TestAttributesCountAgainstTheLimit(t *testing.T) {
	t.Parallel()
	f := newFixture(t).serve()
	f.post(strings.Repeat("x", limit-512), nil).want(t, http.StatusAccepted, "")
	f.post(strings.Repeat("x", limit-512), with("ce-extension", strings.Repeat("y", 512))).
		want(t, http.StatusRequestEntityTooLarge, "", fmt.Sprint(limit))
	f.post(strings.Repeat("x", limit), nil).want(t, http.StatusRequestEntityTooLarge, "", fmt.Sprint(limit))
	f.wantStored(1)
	f.wantBudgetFree()
}

func TestLimitOfTheBackendIsNamedToo(t *testing.T) {
	t.Parallel()
	f := newFixture(t, func(s *setup) { s.store.MaxRecordBytes = 1024 }).serve()
	f.post(strings.Repeat("x", 1024), nil).want(t, http.StatusRequestEntityTooLarge, "", "too large")
	f.wantStored(0)
}

// Bodies with sizes near the buffer boundaries arrive intact.
func TestBodyArrivesWholeWhateverItsLength(t *testing.T) {
	t.Parallel()
	f := newFixture(t, func(s *setup) { s.store.MaxRecordBytes = 1 << 20 })
	f.handler.MaxEventBytes = 1 << 20
	f.serve()
	seen := f.subscribe()
	for _, n := range []int{0, 1, 2047, 2048, 2049, 4096, 64 << 10, 64<<10 + 1, 300_000} {
		for _, chunked := range []bool{false, true} {
			body := strings.Repeat("0123456789", n/10+1)[:n]
			f.post(body, func(r *http.Request) {
				if chunked {
					r.ContentLength = -1
					r.Body = io.NopCloser(strings.NewReader(body))
				}
			}).want(t, http.StatusAccepted, "")
			if got := seen.next(t); got.body != body {
				t.Errorf("chunked %v: of %d bytes %d arrived, or others", chunked, n, len(got.body))
			}
		}
	}
	f.wantBudgetFree()
}
