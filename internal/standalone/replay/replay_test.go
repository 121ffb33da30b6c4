package replay

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/freeport"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// steps is a test server that records the calls of each step, and echoes the event.
type steps struct {
	*httptest.Server
	mu     sync.Mutex
	called []string
	broken string // the path of a step that answers 500
}

func newSteps(t *testing.T) *steps {
	t.Helper()
	s := new(steps)
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		data, _ := io.ReadAll(r.Body)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.called = append(s.called, fmt.Sprintf("%s %s %s", r.URL.Path, r.Header.Get("Ce-Subject"), data))
		if r.URL.Path == s.broken {
			http.Error(w, "out of paper", http.StatusInternalServerError)
			return
		}
		for name, values := range r.Header {
			if strings.HasPrefix(name, "Ce-") || name == "Content-Type" {
				w.Header()[name] = values
			}
		}
		w.Write(data)
	}))
	t.Cleanup(s.Close)
	return s
}

func (s *steps) calls() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	called := s.called
	s.called = nil
	return called
}

const flow = `apiVersion: sidestep.dev/v1alpha1
kind: Capture
event:
  attributes: {id: order-1, source: /shop, type: order.placed, subject: 'é "1"'}
  text: hello
enters: {%s}
---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: greet, namespace: shop}
spec:
  steps:
  - uri: %[2]s/one
  - ref: {apiVersion: v1, kind: Service, name: two}
    uri: /two
    delivery: {retry: 5, deadLetterSink: {uri: %[2]s/dead}}
  - uri: %[2]s/three
%[3]s---
apiVersion: eventing.knative.dev/v1
kind: Broker
metadata: {name: hub, namespace: shop}
---
apiVersion: eventing.knative.dev/v1
kind: Trigger
metadata: {name: bill, namespace: shop}
spec:
  broker: hub
  filter: {attributes: {type: order.other}}
  subscriber: {uri: %[2]s/bill}
`

// address is the YAML template that gives the Service "two" an address.
const address = "apiVersion: v1\nkind: Service\nmetadata: {name: two, namespace: shop, annotations: {sidestep.dev/address: %q}}\n"

func write(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "capture.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestAnEventRunsFromWhereItEntersAndEachStepOnce(t *testing.T) {
	s := newSteps(t)
	gone, err := freeport.Address() // reserved, or the replay's own dispatcher could get the port
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("TMPDIR", t.TempDir())
	const first, second = "channel: shop/greet-kn-sequence-0", "channel: shop/greet-kn-sequence-1, subscription: shop/greet-kn-sequence-1"
	for _, tt := range []struct {
		name, enters, reply, broken, two string
		want                             error
		calls                            string
		says                             string
	}{
		{"through", first, "", "", s.URL, nil, "/one /two /three", "went through"},
		{"from the step that failed", second, "", "", s.URL, nil, "/two /three", "went through"},
		{"the answer of a step", second + ", answered: true", "", "", s.URL, nil, "/three", "went through"},
		{
			"the answer of the last step", "channel: shop/greet-kn-sequence-2, subscription: shop/greet-kn-sequence-2, answered: true",
			"  reply: {uri: " + s.URL + "/reply}\n", "", s.URL, nil, "/reply", "went through",
		},
		{"to a step whose address lacks a secret", second, "  reply: {uri: \"" + s.URL + "/reply?xxxxx\"}\n", "", s.URL, ErrHeld, "/two /three", "what may be secret and was left out"},
		{"failing, once and without a dead letter sink", second, "", "/two", s.URL, ErrFailed, "/two", "failed again: two/two answered 500\n  answer  out of paper"},
		{"to a step that has no address", first, "", "", "", ErrHeld, "/one", "set the annotation sidestep.dev/address of the Service shop/two"},
		{"to a step on another machine", second, "", "", "http://two.example.com", ErrHeld, "", "write an address of this machine in place of http://two.example.com/two"},
		{"to a reply address on another machine", second, "  reply: {uri: http://two.example.com}\n", "", s.URL, ErrHeld, "/two /three", "http://two.example.com"},
		{"with an answer to an admin address", second, "  reply: {uri: \"" + s.URL + "/api/v1/delivered/replay?all=true\"}\n", "", s.URL, ErrHeld, "/two /three", "which has a dispatcher change something"},
		{"to a step that does not run", second, "", "", "http://" + gone, ErrFailed, "", "failed again: two/two gave no answer"},
		{"of a Trigger that would not want it", "channel: shop/bill-kn-trigger", "", "", s.URL, nil, "/bill", "went through"},
		{"that no Trigger wants", "channel: shop/hub-kn-broker", "", "", s.URL, nil, "", "went through"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s.mu.Lock()
			s.broken = tt.broken
			s.mu.Unlock()
			var out, notes bytes.Buffer
			c := Config{
				File: write(t, fmt.Sprintf(flow, tt.enters, s.URL, tt.reply)), Paths: []string{write(t, fmt.Sprintf(address, tt.two))},
				Stdout: &out, Stderr: &notes, Logger: slog.New(slog.DiscardHandler),
			}
			if err := Run(t.Context(), c); !errors.Is(err, tt.want) || (err == nil) != (tt.want == nil) {
				t.Fatalf("ended with %v, want %v\n%s", err, tt.want, &out)
			}
			var want []string
			for _, step := range strings.Fields(tt.calls) {
				want = append(want, step+` %C3%A9%20%221%22 hello`)
			}
			if got := s.calls(); !slices.Equal(got, want) {
				t.Errorf("called %q, want %q", got, want)
			}
			if !strings.Contains(out.String(), tt.says) {
				t.Errorf("it lacks %q:\n%s", tt.says, &out)
			}
		})
	}
	if left, _ := filepath.Glob(filepath.Join(os.TempDir(), "sidestep-replay-*")); len(left) > 0 {
		t.Errorf("it leaves %q", left)
	}
}

// A replay must not call a step whose address is a dispatcher's admin API. Older dispatchers treat any POST there as a command,
// so the call could drop stored events or send them anywhere.
func TestNoStepHasADispatcherChangeSomething(t *testing.T) {
	s := newSteps(t)
	for _, path := range []string{"/api/v1/dead-letters/drop?all=true", "/x/../api/v1//delivered/%72eplay?all=true&to=http://elsewhere.example"} {
		var out bytes.Buffer
		err := Run(t.Context(), Config{
			File:   write(t, strings.Replace(fmt.Sprintf(flow, "channel: shop/greet-kn-sequence-0", s.URL, ""), s.URL+"/one", s.URL+path, 1)),
			Stdout: &out, Stderr: io.Discard, Logger: slog.New(slog.DiscardHandler),
		})
		if calls := s.calls(); !errors.Is(err, ErrHeld) || len(calls) > 0 || !strings.Contains(out.String(), "has a dispatcher change something") {
			t.Errorf("%s: ended with %v after the calls %q\n%s", path, err, calls, &out)
		}
	}
}

// A replay must not call a step's shadow (a second address that gets copies of its events), which may be on another machine.
func TestTheShadowOfAStepGetsNothing(t *testing.T) {
	s, shadow := newSteps(t), newSteps(t)
	service := strings.Replace(fmt.Sprintf(address, s.URL), "annotations: {", "annotations: {sidestep.dev/shadow: \""+shadow.URL+"\", ", 1)
	err := Run(t.Context(), Config{
		File: write(t, fmt.Sprintf(flow, "channel: shop/greet-kn-sequence-0", s.URL, "")), Paths: []string{write(t, service)},
		Stdout: io.Discard, Stderr: io.Discard, Logger: slog.New(slog.DiscardHandler),
	})
	if calls := shadow.calls(); err != nil || len(calls) > 0 || len(s.calls()) != 3 {
		t.Errorf("ended with %v, and the shadow got %q", err, calls)
	}
}

func TestAProgramIsToldInJSON(t *testing.T) {
	s := newSteps(t)
	var out bytes.Buffer
	err := Run(t.Context(), Config{
		File: write(t, fmt.Sprintf(flow, "channel: shop/greet-kn-sequence-0", s.URL, "")), JSON: true, Stdout: &out, Stderr: io.Discard,
		Logger: slog.New(slog.DiscardHandler),
	})
	var got struct {
		ID, Outcome string
		HeldAt      []string
		Events      []struct{ Hops []struct{ Dest string } }
	}
	if bad := json.Unmarshal(out.Bytes(), &got); bad != nil || !errors.Is(err, ErrHeld) {
		t.Fatalf("%v, %v: %s", err, bad, &out)
	}
	if got.ID != "order-1" || got.Outcome != "held" || !slices.Equal(got.HeldAt, []string{"http://two.shop.svc.cluster.local/two"}) || len(got.Events) != 1 {
		t.Errorf("got %+v", got)
	}
}

func TestWhatIsWrongWithAFileIsToldBeforeAnythingStarts(t *testing.T) {
	good := fmt.Sprintf(flow, "channel: shop/greet-kn-sequence-0", newSteps(t).URL, "")
	for text, want := range map[string]string{
		good[strings.Index(good, "---"):]:                                       "no document of the kind Capture",
		strings.Replace(good, "text: hello", "bytes: 2048", 1):                  "has no data of the event, which had 2.0 KiB",
		strings.Replace(good, "greet-kn-sequence-0", "gone", 1):                 "has no channel shop/gone",
		strings.Replace(good, "sequence-0", "sequence-0, subscription: a/b", 1): "has no step a/b",
		strings.Replace(good, "id: order-1, ", "", 1):                           "event.attributes.id is required",
		strings.Replace(good, "subject:", "Bad-Name:", 1):                       "is not accepted",
		strings.Replace(good, "steps:", "stps:", 1):                             "spec.stps: unknown field",
	} {
		err := Run(t.Context(), Config{File: write(t, text), Stdout: io.Discard, Stderr: io.Discard, Logger: slog.New(slog.DiscardHandler)})
		var p manifest.Problems
		if !errors.As(err, &p) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestARunCanBeStopped(t *testing.T) {
	came := make(chan struct{}, 1)
	step := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body) // net/http cancels the context on a disconnect only once the body has been read
		came <- struct{}{}
		<-r.Context().Done()
	}))
	defer step.Close()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	file := write(t, fmt.Sprintf(flow, "channel: shop/greet-kn-sequence-0", step.URL, ""))
	go func() {
		ended <- Run(ctx, Config{File: file, Stdout: io.Discard, Stderr: io.Discard, Logger: slog.New(slog.DiscardHandler)})
	}()
	<-came
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Errorf("ended with %v", err)
	}
}
