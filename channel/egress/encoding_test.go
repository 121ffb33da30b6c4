package egress

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/event"
)

func zipped(t *testing.T, text string) []byte {
	t.Helper()
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	if _, err := io.WriteString(z, text); err != nil {
		t.Fatal(err)
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// Compressed data is sent with its Content-Encoding, and a step's compressed reply is left unchanged.
func TestCompressedDataSaysSo(t *testing.T) {
	t.Parallel()
	data := zipped(t, `{"a":1}`)
	header := []event.Attribute{
		{Name: "ce-specversion", Value: "1.0"},
		{Name: "ce-id", Value: "1"},
		{Name: "ce-source", Value: "/s"},
		{Name: "ce-type", Value: "t"},
		{Name: "content-type", Value: "application/json"},
		{Name: "content-encoding", Value: "gzip"},
	}
	e, err := event.FromFields(header, data)
	if err != nil {
		t.Fatal(err)
	}
	onBoth(t, func(t *testing.T, tr transport) {
		target := tr.serve(t, func(w http.ResponseWriter, r *http.Request) {
			body, err := io.ReadAll(r.Body)
			if got := r.Header.Get("Content-Encoding"); err != nil || got != "gzip" || !bytes.Equal(body, data) || r.Header.Get("Ce-Id") != "1" {
				t.Errorf("got Content-Encoding %q and %q, %v", got, body, err)
			}
			for _, h := range header {
				w.Header().Set(h.Name, h.Value)
			}
			_, _ = w.Write(data)
		})
		r := newClient(t, Config{}).Send(t.Context(), &Request{Target: target, Event: e}, Binary, testTimeout)
		if r.Reply == nil || r.Reply.ContentEncoding() != "gzip" || !bytes.Equal(r.Reply.Data, data) {
			t.Errorf("reply %+v, error %v", r.Reply, r.Err)
		}
	})
}

// sizeLimits is a payload store that stores nothing.
type sizeLimits struct{ event.PayloadStore }

func (sizeLimits) Threshold() int { return 100 }
func (sizeLimits) Limit() int64   { return 1000 }

func TestSend_InflatesDataForTheJSONFormat(t *testing.T) {
	t.Parallel()
	for size, inflates := range map[int]bool{100: true, 1000: true, 1001: false} {
		want := strings.Repeat("x", size)
		e, _ := event.FromHTTP(maps.All(map[string]string{
			"ce-specversion": "1.0", "ce-id": "1", "ce-source": "/s", "ce-type": "t", "content-encoding": "gzip",
		}), zipped(t, want))
		if !inflates {
			want = string(e.Data)
		}
		onBoth(t, func(t *testing.T, tr transport) {
			target := tr.serve(t, func(_ http.ResponseWriter, r *http.Request) {
				body, _ := io.ReadAll(r.Body)
				got, err := event.FromFields(fullHeader(r.Header), body)
				if err != nil || string(got.Data) != want || (r.Header.Get("Ce-Id") == "") != inflates || (got.ContentEncoding() == "") != inflates {
					t.Errorf("%d bytes: got %v and %.80q, %v", size, r.Header, body, err)
				}
			})
			if r := newClient(t, Config{Payloads: sizeLimits{}}).Send(t.Context(), &Request{Target: target, Event: e}, Structured, testTimeout); r.Err != nil {
				t.Error(r.Err)
			}
		})
	}
}

func TestACompressedReasonCanBeRead(t *testing.T) {
	t.Parallel()
	for _, said := range []string{"no such picture", strings.Repeat("a long story; ", 10_000)} {
		body := zipped(t, said)
		onBoth(t, func(t *testing.T, tr transport) {
			target := tr.serve(t, func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Encoding", "gzip")
				w.WriteHeader(http.StatusTeapot)
				_, _ = w.Write(body)
			})
			r := send(t, newClient(t, Config{}), target)
			if got := string(r.Body); got != said[:min(len(said), MaxErrorBody)] {
				t.Errorf("got %.60q", got)
			}
		})
	}
}

func TestTheAnswerToACallIsBoundedAfterInflating(t *testing.T) {
	t.Parallel()
	const most = 200 << 10
	long := strings.Repeat("x", most)
	cases := map[string]struct {
		status   int
		body     []byte
		want     string
		reserved int
		err      error
	}{
		"/small":       {200, zipped(t, "lamp"), "lamp", 0, nil},
		"/large":       {200, zipped(t, long), long, most, nil},
		"/too-large":   {200, zipped(t, long+"x"), "", 0, ErrAnswerTooLarge},
		"/cut":         {200, zipped(t, "lamp")[:15], "", 0, io.ErrUnexpectedEOF},
		"/mislabelled": {200, []byte("lamp"), "lamp", 0, nil},
		"/empty":       {200, nil, "", 0, nil},
		"/refusal":     {402, zipped(t, "declined"), "declined", 0, ErrStatus},
		"/cut-refusal": {402, zipped(t, "declined")[:15], "", 0, ErrStatus},
	}
	for _, start := range []func(http.Handler) *httptest.Server{httptest.NewServer, httptest.NewTLSServer} {
		server := start(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Encoding", "gzip")
			w.WriteHeader(cases[r.URL.Path].status)
			_, _ = w.Write(cases[r.URL.Path].body)
		}))
		defer server.Close()
		client := clientOf(server)
		defer client.Close()
		for path, c := range cases {
			u, _ := url.Parse(server.URL + path)
			reserved := 0
			response, res := client.Call(t.Context(), &Call{
				Method: http.MethodGet, URL: u, MaxAnswer: most, Reserve: func(n int) error { reserved += n; return nil },
			}, testTimeout)
			if !errors.Is(res.Err, c.err) || ServerGone(res) || reserved != c.reserved || response != nil && string(response.Body) != c.want {
				t.Errorf("%s: got %.40q, %v with %d bytes reserved", u, response, res.Err, reserved)
			}
		}
	}
}

func TestARefusalIsKeptForWhoAsks(t *testing.T) {
	t.Parallel()
	said := strings.Repeat("a long story; ", 1000)
	for coding, body := range map[string][]byte{"identity": []byte(said), "gzip": zipped(t, said)} {
		onBoth(t, func(t *testing.T, tr transport) {
			target := tr.serve(t, func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Encoding", coding)
				w.Header().Set("Request-Id", "7")
				w.WriteHeader(http.StatusTeapot)
				_, _ = w.Write(body)
			})
			e := &event.Event{ID: "1", Source: "/s", Type: "t"}
			r := newClient(t, Config{}).Send(t.Context(), &Request{Target: target, Event: e, MaxRefusal: 5000}, Binary, testTimeout)
			if r.Refusal == nil || string(r.Refusal.Body) != said[:5000] || r.Refusal.Header["request-id"] != "7" || len(r.Body) != MaxErrorBody {
				t.Errorf("%s: got %.40q, and %d bytes for others", coding, r.Refusal, len(r.Body))
			}
		})
	}
}
