package egress

import (
	"bufio"
	"context"
	"encoding/base64"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"
)

// reason returns the decoded knativeerrordata of the dead letter for r.
func reason(t *testing.T, dest string, r Result) string {
	t.Helper()
	text, err := base64.StdEncoding.DecodeString(DeadLetter(sample(), dest, r).Get(errorData))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestDeadLettersSayWhyThereWasNoAnswer(t *testing.T) {
	t.Parallel()
	onBoth(t, func(t *testing.T, tr transport) {
		// Dial without the attempt's deadline, because a dial timeout has a different error text.
		c := newClient(t, Config{Dial: func(_ context.Context, network, address string) (net.Conn, error) {
			return new(net.Dialer).DialContext(t.Context(), network, address)
		}})
		silent, _, _ := tr.silent(t)
		closing := tr.raw(t, func(_ int, _ net.Conn, r *bufio.Reader) { readRequest(r) })
		broken := tr.serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/cloudevents+json")
			_, _ = io.WriteString(w, `{"specversion":`)
		})
		gone := tr.raw(t, nil)
		u, err := url.Parse(gone.URL)
		if err != nil {
			t.Fatal(err)
		}
		gone.URL = u.Scheme + "://" + unusedAddress(t) + "/?token=secret"
		for _, tt := range []struct {
			target  *Target
			timeout time.Duration
			want    string
		}{
			{silent, 50 * time.Millisecond, "no answer within 50ms"},
			{closing, testTimeout, "connection closed before an answer"},
			{broken, testTimeout, "unusable reply: "},
			{gone, testTimeout, "connection refused"},
		} {
			r := c.Send(t.Context(), request(tt.target), Binary, tt.timeout)
			got := reason(t, tt.target.URL, r)
			if !strings.Contains(got, tt.want) || strings.Contains(got, "secret") || strings.Contains(got, "\n") {
				t.Errorf("the reason is %q, want %q; error %v", got, tt.want, r.Err)
			}
		}
	})
}

// Knative's broker filter sits between a channel and a Trigger's subscriber. The dead letter must report the subscriber's error,
// however long its response was.
func TestDeadLettersBeneathABrokerNameTheSubscriber(t *testing.T) {
	t.Parallel()
	const dest = "http://broker-filter.knative-eventing.svc.cluster.local/triggers/ns/t/uid"
	for _, said := range []string{"no such picture", strings.Repeat("long ", 1000), ""} {
		body, err := json.Marshal(filterError{"http://caption.ns.svc.cluster.local", []byte(said)})
		if err != nil {
			t.Fatal(err)
		}
		onBoth(t, func(t *testing.T, tr transport) {
			target := tr.serve(t, func(w http.ResponseWriter, _ *http.Request) {
				w.WriteHeader(http.StatusTeapot)
				_, _ = w.Write(body)
			})
			c := newClient(t, Config{})
			e, err := c.endpoint(target)
			if err != nil {
				t.Fatal(err)
			}
			e.filter = true // set by hand, since the test server does not have the filter's host name
			r := send(t, c, target)
			letter := DeadLetter(sample(), dest, r)
			if got := letter.Get(errorDest) + " " + letter.Get(errorCode); got != "http://caption.ns.svc.cluster.local 418" {
				t.Errorf("the dead letter names %s", got)
			}
			if got := reason(t, dest, r); !strings.HasPrefix(said, got) || len(got) < min(len(said), 600) {
				t.Errorf("%d bytes of reason, %.40q", len(got), got)
			}
			if len(r.Body) > MaxErrorBody {
				t.Errorf("%d bytes of body", len(r.Body))
			}
		})
	}
	for _, other := range []string{"http://broker-filter/", "http://filter.knative-eventing.svc/", "http://broker-filter.example.com/"} {
		r := Result{Status: 400, Body: []byte(`{"errdestination":"http://x","errresponsebody":"eA=="}`)}
		if got := DeadLetter(sample(), other, r).Get(errorDest); got != other {
			t.Errorf("%s is taken for a broker's filter: %s", other, got)
		}
	}
}
