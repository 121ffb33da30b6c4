package ingress_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/ingress"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

const token = "0123456789abcdef0123456789"

// answering returns a fixture whose channel ns/a has one step, named charge.
func answering(t *testing.T, step http.HandlerFunc, edit ...func(*setup)) *fixture {
	t.Helper()
	server := httptest.NewServer(step)
	t.Cleanup(server.Close)
	f := newFixture(t, append([]func(*setup){withPayloads, func(s *setup) { s.bytes = 256 << 20 }}, edit...)...).serve()
	c := aChannel()
	c.Subscriptions = []*channel.Subscription{{UID: group, Namespace: "ns", Name: "a", Step: "charge", Subscriber: &egress.Target{URL: server.URL}}}
	f.apply(c)
	return f
}

func answerWith(w http.ResponseWriter, contentType string, data []byte) {
	for name, value := range map[string]string{"specversion": "1.0", "id": "2", "source": "/step", "type": "charged"} {
		w.Header().Set("Ce-"+name, value)
	}
	w.Header()["Content-Type"] = []string{contentType}
	_, _ = w.Write(data)
}

func echo(w http.ResponseWriter, r *http.Request) {
	data, _ := io.ReadAll(r.Body)
	answerWith(w, "text/html", append([]byte("got "), data...))
}

// held returns a step that blocks until release is called, and then echoes the event.
func held() (step http.HandlerFunc, release func()) {
	released := make(chan struct{})
	return func(w http.ResponseWriter, r *http.Request) {
		<-released
		echo(w, r)
	}, sync.OnceFunc(func() { close(released) })
}

func headers(nameAndValue ...string) func(*http.Request) {
	return func(r *http.Request) {
		for i := 0; i < len(nameAndValue); i += 2 {
			r.Header.Add(nameAndValue[i], nameAndValue[i+1])
		}
	}
}

func (f *fixture) get(path string, nameAndValue ...string) answer {
	f.t.Helper()
	r, err := http.NewRequestWithContext(f.t.Context(), http.MethodGet, f.url+path, nil)
	if err != nil {
		f.t.Fatal(err)
	}
	headers(nameAndValue...)(r)
	res, err := client.Do(r)
	if err != nil {
		f.t.Fatal(err)
	}
	return read(f.t, res)
}

func (f *fixture) wantWaiting(n int) {
	f.t.Helper()
	await.For(f.t, fmt.Sprint(n, " requests to wait"), func() bool {
		waiting, _ := f.dispatcher.Calls().Counts()
		return waiting == n
	})
}

func TestACallerGetsTheAnswerOfTheLastStep(t *testing.T) {
	for name, delay := range map[string]time.Duration{"at once": 0, "after its connection has left the server": 300 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			f := answering(t, func(w http.ResponseWriter, r *http.Request) {
				time.Sleep(delay)
				echo(w, r)
			})
			a := f.post("it", headers("Prefer", "wait=30"))
			a.want(t, http.StatusOK, "", "got it")
			for name, want := range map[string]string{
				"Ce-Type": "charged", "Content-Type": "text/html", "Preference-Applied": "wait=30", "Location": "",
				"Content-Security-Policy": "sandbox; default-src 'none'",
			} {
				if got := a.header.Get(name); got != want {
					t.Errorf("%s is %q, want %q", name, got, want)
				}
			}
			if got := f.observed(1); got[0] != http.StatusAccepted {
				t.Errorf("the event was counted as %d, want 202", got[0])
			}
			f.wantWaiting(0)
			f.wantBudgetFree()
		})
	}
}

func TestALargeAnswerThatCannotBeReadJustNowIsAtItsLocation(t *testing.T) {
	data := bytesOf(1, 1<<20)
	f := answering(t, func(w http.ResponseWriter, _ *http.Request) { answerWith(w, "image/png", data) }, func(s *setup) { s.bytes = 4 << 20 })
	f.payloads.SetPlan(func(op faultstore.Op, _ string) error {
		if op == faultstore.Open {
			return errors.New("timeout")
		}
		return nil
	})
	a := f.post("it", headers("Prefer", "wait=30"))
	location := a.header.Get("Location")
	if a.status != http.StatusAccepted || location == "" {
		t.Fatalf("got %d, %v", a.status, a.header)
	}
	f.payloads.SetPlan(nil)
	if a = f.get(location, "Prefer", "wait=30"); a.status != http.StatusOK || a.text != string(data) {
		t.Errorf("got %d, %.80q", a.status, a.text)
	}
	names, err := f.payloads.Payloads(t.Context())
	for _, name := range names {
		err = errors.Join(err, f.payloads.Delete(t.Context(), name))
	}
	if a = f.get(location); err != nil || a.status != http.StatusGone {
		t.Errorf("without its data: %d, %.80q, %v", a.status, a.text, err)
	}
}

func TestTheAnswerIsInTheModeOfTheRequest(t *testing.T) {
	for name, data := range map[string][]byte{"small": {0xff, 1}, "in the payload store": bytesOf(1, 1<<20)} {
		t.Run(name, func(t *testing.T) {
			f := answering(t, func(w http.ResponseWriter, _ *http.Request) { answerWith(w, "image/png", data) })
			structured := func(a answer) {
				t.Helper()
				var e struct {
					Type string
					Data string `json:"data_base64"`
				}
				if err := json.Unmarshal([]byte(a.text), &e); err != nil || a.header.Get("Content-Type") != "application/cloudevents+json" {
					t.Fatalf("got %d, %v, %.80q: %v", a.status, a.header, a.text, err)
				}
				if e.Type != "charged" || e.Data != base64.StdEncoding.EncodeToString(data) {
					t.Errorf("got type %q with %d characters of other data", e.Type, len(e.Data))
				}
			}
			structured(f.post(`{"specversion":"1.0","id":"1","source":"/me","type":"t"}`, func(r *http.Request) {
				r.Header = http.Header{"Content-Type": {"application/cloudevents+json"}, "Prefer": {"wait=30"}, ingress.TokenHeader: {token}}
			}))
			structured(f.get("/answers/ns/"+token, "Accept", "application/cloudevents+json", "Prefer", "wait=30"))
			if a := f.get("/answers/ns/" + token); a.text != string(bytes.TrimSpace(data)) || a.header.Get("Ce-Id") != "2" {
				t.Errorf("in binary mode: got %d, %v and %d bytes", a.status, a.header, len(a.text))
			}
		})
	}
}

func TestAFlowThatEndsWithoutAnEventAnswers204(t *testing.T) {
	f := answering(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusAccepted) })
	f.post("it", headers("Prefer", "wait=30", ingress.TokenHeader, token)).want(t, http.StatusNoContent, "")
	f.get("/answers/ns/"+token, "Prefer", "wait=30").want(t, http.StatusNoContent, "")
}

func TestACallerHearsWhatFailedAndWhy(t *testing.T) {
	for name, tt := range map[string]struct {
		step http.HandlerFunc
		want string
	}{
		"refused": {
			func(w http.ResponseWriter, _ *http.Request) {
				http.Error(w, "card <expired>", http.StatusUnprocessableEntity)
			},
			`{"attempts":1,"detail":"step charge: answered 422","reason":"answered 422","status":502,"step":"charge",` +
				`"stepAnswer":"card \u003cexpired\u003e\n","stepStatus":422,"title":"Bad Gateway"}`,
		},
		"an answer that is no valid event": {
			func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Ce-Id", "2") },
			`"reason":"specversion is missing in its answer"`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			a := answering(t, tt.step).post("it", headers("Prefer", "wait=30"))
			var problem map[string]any
			if err := json.Unmarshal([]byte(a.text), &problem); err != nil || a.status != http.StatusBadGateway || a.header.Get("Content-Type") != "application/problem+json" {
				t.Fatalf("got %d, %v, %q: %v", a.status, a.header, a.text, err)
			}
			if sorted, _ := json.Marshal(problem); !strings.Contains(string(sorted), tt.want) {
				t.Errorf("got %s, want %s", sorted, tt.want)
			}
		})
	}
}

func TestWhenTimeIsUpTheAnswerIsAtTheLocation(t *testing.T) {
	step, release := held()
	defer release()
	f := answering(t, step)
	a := f.post("it", headers("Prefer", "wait=1"))
	a.want(t, http.StatusAccepted, "1", "has not answered yet")
	location := a.header.Get("Location")
	f.get(location).want(t, http.StatusAccepted, "1", "has not answered yet")
	time.AfterFunc(200*time.Millisecond, release)
	f.get(location, "Prefer", "wait=30").want(t, http.StatusOK, "", "got it")
	f.get(location).want(t, http.StatusOK, "", "got it")

	for _, other := range []string{location + "x", strings.Replace(location, "/ns/", "/other/", 1), "/answers/../" + token, "/answers/ns/", "/answers/ns/../" + token} {
		if a := f.get(other, "Prefer", "wait=300"); a.status != http.StatusNotFound {
			t.Errorf("GET %s: got %d, %q; want 404", other, a.status, a.text)
		}
	}
	secret := strings.ToLower(location[strings.LastIndex(location, "/")+1:])
	for o, err := range f.payloads.List(t.Context(), "") {
		if err != nil || strings.Contains(o.Name, secret) {
			t.Errorf("the store has the token in the name %q (%v)", o.Name, err)
		}
	}
	f.wantBudgetFree()
}

func TestPreferIsReadAsTheRFCSays(t *testing.T) {
	f := answering(t, echo)
	for _, tt := range []struct {
		headers []string
		applied string // expected Preference-Applied; empty if the preference is ignored
	}{
		{[]string{"respond-async, WAIT = 20"}, "wait=20"},
		{[]string{"reply", `wait="21"; foo=bar`}, "wait=21"},
		{[]string{"wait=22, wait=1"}, "wait=22"},
		{[]string{"wait=99999999999999999999"}, "wait=300"},
		{[]string{"wait=30s"}, ""},
		{[]string{"wait=-1"}, ""},
		{[]string{"wait"}, ""},
		{[]string{"reply"}, ""},
	} {
		a := f.post("it", func(r *http.Request) { r.Header["Prefer"] = tt.headers })
		if got := a.header.Get("Preference-Applied"); got != tt.applied || (a.status == http.StatusOK) != (tt.applied != "") || a.header.Get("Location") != "" {
			t.Errorf("Prefer %q: got %d and %v, want %q applied", tt.headers, a.status, a.header, tt.applied)
		}
	}
}

func TestAWishThatCannotBeMetIsExplained(t *testing.T) {
	f := newFixture(t, withPayloads).serve() // ns/a has no subscription
	f.post("it", headers("Prefer", "wait=30")).want(t, http.StatusAccepted, "", "gives an answer only with one")
	f.post("it", headers(ingress.TokenHeader, token)).want(t, http.StatusBadRequest, "", "gives an answer only with one")
	for _, bad := range []string{"short", token + "/x", strings.Repeat("x", 129)} {
		f.post("it", headers(ingress.TokenHeader, bad)).want(t, http.StatusBadRequest, "", "want a random token of 22 to 128")
	}
	f.post("it", headers("Sidestep-Context", "caller=x&namespace=ns;AAAA")).want(t, http.StatusBadRequest, "", "for dispatchers alone")
	f.wantStored(1)
}

func TestTheFlowGoesOnWhileTheStoreForAnswersIsAway(t *testing.T) {
	f := answering(t, echo)
	f.payloads.Down(claimcheck.ErrUnavailable)
	f.post("it", headers("Prefer", "wait=30", ingress.TokenHeader, token)).want(t, http.StatusOK, "", "got it")
	f.get("/answers/ns/"+token).want(t, http.StatusServiceUnavailable, "5", "unavailable")
	f.payloads.Down(nil)
	await.For(f.t, "the answer to be stored", func() bool {
		a := f.get("/answers/ns/" + token)
		if a.status == http.StatusNotFound {
			t.Fatal("the caller is told that its event is unknown")
		}
		return a.text == "got it"
	})
}

func TestRequestsBeyondTheBudgetGetTheirLocationAtOnce(t *testing.T) {
	step, release := held()
	defer release()
	f := answering(t, step, func(s *setup) { s.bytes = 512 << 10 }) // enough for eight waiters, or four per namespace
	var waiting sync.WaitGroup
	for range 4 {
		waiting.Go(func() {
			if a := f.post("it", headers("Prefer", "wait=300")); a.status != http.StatusOK {
				t.Errorf("got %d, %q", a.status, a.text)
			}
		})
	}
	f.wantWaiting(4)
	a := f.post("more", headers("Prefer", "wait=300"))
	a.want(t, http.StatusAccepted, "1")
	if _, turnedAway := f.dispatcher.Calls().Counts(); turnedAway != 1 || a.header.Get("Preference-Applied") != "" {
		t.Errorf("%d were turned away, with %v", turnedAway, a.header)
	}
	release()
	waiting.Wait()
	f.get(a.header.Get("Location"), "Prefer", "wait=30").want(t, http.StatusOK, "", "got more")
}

func TestAProcessThatStopsGivesWaitingRequestsTheirLocation(t *testing.T) {
	step, release := held()
	defer release()
	f := answering(t, step)
	answered := make(chan answer, 1)
	go func() { answered <- f.post("it", headers("Prefer", "wait=300")) }()
	f.observed(1)
	f.dispatcher.Calls().End()
	a := <-answered
	a.want(t, http.StatusAccepted, "1")
	release()
	await.For(f.t, "the answer", func() bool { return f.get(a.header.Get("Location")).text == "got it" })
}

func TestAThousandWaitingCallersTakeLittleMemory(t *testing.T) {
	if raceEnabled || onNetHTTP() {
		t.Skip("the bound is that of the Server, without the race detector")
	}
	const callers, most = 1000, 32 << 10
	f := answering(t, echo)
	c := aChannel()
	c.Subscriptions = []*channel.Subscription{{UID: group, Namespace: "ns", Name: "a", Paused: true, Subscriber: &egress.Target{URL: f.url}}}
	f.apply(c)
	used := func() int64 {
		runtime.GC()
		runtime.GC() // a second GC empties the sync.Pools
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapInuse + m.StackInuse)
	}
	before := used()
	conns := make([]net.Conn, callers)
	for i := range conns {
		var err error
		if conns[i], err = net.Dial("tcp", strings.TrimPrefix(f.url, "http://")); err != nil {
			t.Fatal(err)
		}
		defer conns[i].Close()
		if err := request(context.Background(), f.url, "it", headers("Prefer", "wait=300")).Write(conns[i]); err != nil {
			t.Fatal(err)
		}
	}
	f.observed(callers)
	f.wantWaiting(callers)
	var each int64
	await.For(f.t, "callers to take 32 KiB each at most, with their clients and stored events", func() bool {
		each = (used() - before) / callers
		return each <= most
	})
	time.Sleep(time.Second) // let the server release all connections; affects only the logged figure
	t.Logf("%d bytes for each caller", min(each, (used()-before)/callers))
	f.dispatcher.Calls().End()
	for _, conn := range conns {
		f.wantStatus(bufio.NewReader(conn), http.StatusAccepted)
	}
}
