package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/charts"
)

// world starts the client and the steps, each on its own server.
func world(t *testing.T) (client string, steps [length + 1]string) {
	t.Helper()
	c := newClient()
	mux := http.NewServeMux()
	mux.HandleFunc("POST /arrived", c.arrived)
	mux.HandleFunc("GET /round", c.round)
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	next := server.URL + "/arrived"
	for n := length; n > 0; n-- {
		s := httptest.NewServer(http.HandlerFunc(part{next: next, step: n}.take))
		t.Cleanup(s.Close)
		next = s.URL
		steps[n] = next
	}
	return server.URL, steps
}

func ask(t *testing.T, client, to string, calls bool, bytes int, patience string) string {
	t.Helper()
	query := url.Values{
		"to": {to}, "calls": {fmt.Sprint(calls)}, "bytes": {fmt.Sprint(bytes)}, "warm": {"1"}, "events": {"2"}, "patience": {patience},
	}
	resp, err := http.Get(client + "/round?" + query.Encode())
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func TestEachStepCallsTheNext(t *testing.T) {
	t.Parallel()
	client, steps := world(t)
	for _, bytes := range []int{1, 3*mib + 5} {
		if got := ask(t, client, steps[1], true, bytes, "10s"); strings.Count(got, "way") != 2 || !strings.Contains(got, `"error":""`) {
			t.Errorf("%d bytes: got %s", bytes, got)
		}
	}
}

// The test uses a minimal fake Sequence, whose channels can drop or truncate events.
func TestAChannelCarriesAnswersOn(t *testing.T) {
	t.Parallel()
	client, steps := world(t)
	sequence := func(pass func(step int, body []byte) []byte) string {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			h, body := r.Header, io.Reader(r.Body)
			for n := 1; n <= length; n++ {
				b, err := io.ReadAll(body)
				if err != nil {
					t.Error(err)
				}
				if b = pass(n, b); b == nil {
					break
				}
				req, err := http.NewRequestWithContext(context.Background(), http.MethodPost, steps[n], strings.NewReader(string(b)))
				if err != nil {
					t.Error(err)
					return
				}
				req.Header = h
				resp, err := http.DefaultClient.Do(req)
				if err != nil {
					t.Error(err)
					return
				}
				defer resp.Body.Close()
				h, body = resp.Header, resp.Body
			}
			w.WriteHeader(http.StatusAccepted)
		}))
		t.Cleanup(s.Close)
		return s.URL
	}
	whole := sequence(func(_ int, b []byte) []byte { return b })
	cut := sequence(func(step int, b []byte) []byte { return b[:len(b)-step/3] })
	failed := sequence(func(step int, b []byte) []byte {
		if step == 2 {
			return []byte("failed: EOF")
		}
		return b
	})
	lost := sequence(func(step int, b []byte) []byte {
		if step == 3 {
			return nil
		}
		return b
	})
	for _, c := range []struct{ to, patience, want string }{
		{whole, "10s", `"error":""`},
		{cut, "10s", "997 bytes of 1000 came to the last step"},
		{failed, "10s", "11 bytes of 1000 came to the last step: failed--EOF"},
		{lost, "1s", "accepted, and not at the last step after 1s"},
		{whole + "/%zz", "10s", "invalid URL"},
	} {
		if got := ask(t, client, c.to, false, 1000, c.patience); !strings.Contains(got, c.want) {
			t.Errorf("got %s, want %s", got, c.want)
		}
	}
}

func measured() *results {
	r := &results{options: options{rounds: 25}, sizes: sizes[:2], hop: map[key][]float64{}, whole: map[key][]float64{}, refused: map[way]refusal{}, failed: map[key]failure{}, made: map[int64]int{sizes[0].bytes: 25, sizes[1].bytes: 25}}
	for i, w := range new(options).ways() {
		for _, s := range r.sizes {
			k, v := key{w, s.bytes}, float64(i+1)/10
			r.hop[k], r.whole[k] = []float64{v, 1.01 * v, v}, []float64{1000 * v, 1010 * v, 1000 * v}
		}
	}
	no := way{services, inMemory}
	r.failed[key{no, r.sizes[0].bytes}] = failure{2, "it is lost"}
	r.refused[no] = refusal{r.sizes[1], "answered 413\n`too` large"}
	delete(r.hop, key{no, r.sizes[1].bytes})
	delete(r.whole, key{no, r.sizes[1].bytes})
	return r
}

func TestTheReportComparesWithinARound(t *testing.T) {
	t.Parallel()
	text := measured().report("a machine")
	for _, want := range []string{
		"| 1 KiB | 0.100 (0.100–0.101) | 0.200 (0.200–0.202) | 0.300 (0.300–0.303) | 1.50 (1.50–1.50) | 3.00 (3.00–3.00) |",
		"| 32 KiB | 100 (100–101) | – | 300 (300–303) | – | 3.00 (3.00–3.00) |",
		"- Services, InMemoryChannel has no value with 32 KiB: `answered 413 'too' large`.",
		"- Services, InMemoryChannel, with 1 KiB: events that did not get through: 2, such as `it is lost`.",
		"Rounds: 25 with 1 KiB, 25 with 32 KiB",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in\n%s", want, text)
		}
	}
}

func TestTheReportLeadsWithTheWholeWay(t *testing.T) {
	t.Parallel()
	r := measured()
	k := key{way{knative, sidestep}, kib}
	r.first, r.accepted = map[key][]float64{k: {2}}, map[key][]float64{k: {3}}
	rest := r.report("a machine")
	for _, want := range []string{
		"| Services: whole way", "| Knative Services: whole way", "| Services: hop", "| Knative Services: hop",
		"| 1 KiB | – | – | 2.00 (2.00–2.00) | 3.00 (3.00–3.00) |",
	} {
		_, after, found := strings.Cut(rest, want)
		if !found {
			t.Fatalf("no %q in\n%s", want, rest)
		}
		rest = after
	}
}

func TestFiguresWithAutoscalersDoNotPassForTheDefault(t *testing.T) {
	t.Parallel()
	r := measured()
	r.autoscalers = true
	text := r.report("a machine")
	for part, want := range map[string]bool{"autoscalers.yaml": true, "| Knative Services: whole way": true, "default settings": false, "| Services": false} {
		if strings.Contains(text, part) != want {
			t.Errorf("want %q: %t, in\n%s", part, want, text)
		}
	}
}

func TestChartsAreDrawnFromTheReport(t *testing.T) {
	t.Parallel()
	document := filepath.Join(t.TempDir(), "results.md")
	text := "<!-- bench-talk:begin -->\n" + measured().report("a machine") + "<!-- bench-talk:end -->\n"
	if err := os.WriteFile(document, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := charts.Draw(document, sectionName); err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{"perf-talk-hop.svg", "perf-talk-way.svg"} {
		svg, err := os.ReadFile(filepath.Join(filepath.Dir(document), file))
		if err != nil {
			t.Fatal(err)
		}
		for _, w := range new(options).ways() {
			if !strings.Contains(string(svg), ">"+w.String()+"<") {
				t.Errorf("%s has no line %q", file, w)
			}
		}
	}
}

func TestAWayTakesNoLongerThanItsPatience(t *testing.T) {
	t.Parallel()
	for _, s := range sizes {
		if p := s.patience(); p < 10*time.Second || p > 4*time.Minute || s.rounds(25) < 1 || s.rounds(1) != 1 {
			t.Errorf("%s: %v, %d rounds of 25", s, p, s.rounds(25))
		}
	}
}
