package adminapi

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/letters/listed"
)

// asked is a fake Operator that records its arguments.
type asked struct {
	choice Choice
	rate   float64
	data   bool
	paused bool
	during func(ctx context.Context, report func(Progress)) error
}

func (a *asked) Flows(_ context.Context, c Choice) ([]Step, error) {
	a.choice = c
	return []Step{{Channel: "n/a", Subscription: "n/a", Lag: 3}, {Channel: "n/b"}}, nil
}

func (a *asked) DeadLetters(_ context.Context, c Choice, data bool) ([]DeadLetter, error) {
	a.choice, a.data = c, data
	return []DeadLetter{{DeadLetter: listed.DeadLetter{ID: "1"}, Data: []byte("x")}}, nil
}

func (a *asked) Redrive(ctx context.Context, c Choice, rate float64, report func(Progress)) error {
	a.choice, a.rate = c, rate
	return a.during(ctx, report)
}

func (a *asked) Drop(ctx context.Context, c Choice, report func(Progress)) error {
	a.choice = c
	return a.during(ctx, report)
}

func (a *asked) Pause(_ context.Context, c Choice, paused bool) ([]Step, error) {
	a.choice, a.paused = c, paused
	return []Step{{Channel: "n/a", Paused: paused}}, nil
}

func serve(t *testing.T, o Operator, g Guard) *Client {
	t.Helper()
	s := httptest.NewServer(Handler(o, g))
	t.Cleanup(s.Close)
	return &Client{URL: s.URL + "/", Token: "secret"}
}

func TestWhatAClientAsksForArrives(t *testing.T) {
	a := new(asked)
	c := serve(t, a, nil)
	all := Choice{
		Namespace: "n", Flow: "f", Channel: "n/c", Subscription: "s", Reason: "503 & more", ID: "1", Source: "/x?y", Type: "t",
		OlderThan: 90 * time.Minute, Limit: 7, All: true,
	}
	if steps, err := c.Flows(t.Context(), all); err != nil || len(steps) != 2 || steps[0].Lag != 3 || a.choice != all {
		t.Errorf("flows: %+v, %v, asked for %+v", steps, err, a.choice)
	}
	if letters, err := c.DeadLetters(t.Context(), all, true); err != nil || len(letters) != 1 || string(letters[0].Data) != "x" || a.choice != all || !a.data {
		t.Errorf("dead letters: %+v, %v, asked for %+v", letters, err, a.choice)
	}
	whole := Choice{ID: "1", Limit: 1, DataBytes: MaxWholeData, After: "a+b"}
	if _, err := c.DeadLetters(t.Context(), whole, true); err != nil || a.choice != whole {
		t.Errorf("all data of a dead letter: %v, asked for %+v", err, a.choice)
	}
	if steps, err := c.Pause(t.Context(), all); err != nil || len(steps) != 1 || !steps[0].Paused || a.choice != all {
		t.Errorf("pause: %+v, %v, asked for %+v", steps, err, a.choice)
	}
	if _, err := c.Resume(t.Context(), Choice{Flow: "n/f"}); err != nil || a.paused || a.choice != (Choice{Namespace: "n", Flow: "n/f"}) {
		t.Errorf("resume: %v, asked for %+v", err, a.choice)
	}
	if _, err := c.DeadLetters(t.Context(), Choice{}, false); err != nil || a.choice.Limit != DefaultLimit || a.data {
		t.Errorf("dead letters: %v, asked for %+v", err, a.choice)
	}
}

func TestProgressIsToldToItsEnd(t *testing.T) {
	broken := errors.New("the backend is away: try again")
	a := &asked{during: func(_ context.Context, report func(Progress)) error {
		for i := range int64(1000) {
			report(Progress{Of: 1000, Looked: i + 1, Done: i + 1})
		}
		return broken
	}}
	c := serve(t, a, nil)
	lines := 0
	last, err := c.Redrive(t.Context(), Choice{All: true}, 0.5, func(Progress) { lines++ })
	want := Progress{Of: 1000, Looked: 1000, Done: 1000, Over: true, Error: broken.Error()}
	if last != want || err == nil || err.Error() != broken.Error() || a.rate != 0.5 {
		t.Errorf("ended with %+v, %v at rate %v, want %+v", last, err, a.rate, want)
	}
	if lines < 2 || lines > 100 {
		t.Errorf("%d lines for 1000 events", lines)
	}
	a.during = func(context.Context, func(Progress)) error { return nil }
	if last, err := c.Drop(t.Context(), Choice{ID: "1"}, nil); err != nil || !last.Over {
		t.Errorf("ended with %+v, %v", last, err)
	}
	for rate, want := range map[float64]float64{0: DefaultRate, Unlimited: Unlimited} {
		if _, err := c.Redrive(t.Context(), Choice{All: true}, rate, nil); err != nil || a.rate != want {
			t.Errorf("rate %v arrives as %v, %v", rate, a.rate, err)
		}
	}
}

// If a dispatcher stops or dies during an action, the client must return ErrBroken, so that the caller can try another dispatcher.
func TestAnEndOfTheProcessIsTold(t *testing.T) {
	ways := map[string]func(context.Context, func(Progress)) error{
		"stopped": func(context.Context, func(Progress)) error { return ErrBroken },
		"killed":  func(context.Context, func(Progress)) error { panic(http.ErrAbortHandler) },
	}
	for name, during := range ways {
		c := serve(t, &asked{during: func(ctx context.Context, report func(Progress)) error {
			report(Progress{Of: 9, Looked: 2, Done: 2})
			return during(ctx, report)
		}}, nil)
		if last, err := c.Redrive(t.Context(), Choice{All: true}, 0, nil); !errors.Is(err, ErrBroken) || last.Done != 2 {
			t.Errorf("%s: %+v, %v", name, last, err)
		}
	}
	c := serve(t, &asked{during: func(context.Context, func(Progress)) error { return nil }}, nil)
	c.HTTP = &http.Client{Transport: cutOff{}}
	if _, err := c.Redrive(t.Context(), Choice{All: true}, 0, nil); !errors.Is(err, ErrBroken) || !strings.Contains(err.Error(), "lost connection to pod") {
		t.Errorf("a way that is cut off: %v", err)
	}
}

// cutOff is a transport whose response body fails on the first read, like a broken port-forward to a pod.
type cutOff struct{}

func (cutOff) RoundTrip(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(iotest.ErrReader(errors.New("lost connection to pod")))}, nil
}

func TestWhatIsDoneEndsWithTheClient(t *testing.T) {
	ended := make(chan struct{})
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	a := &asked{during: func(ctx context.Context, _ func(Progress)) error {
		defer close(ended)
		leave()
		<-ctx.Done()
		return ctx.Err()
	}}
	c := serve(t, a, nil)
	if _, err := c.Redrive(ctx, Choice{All: true}, 0, nil); !errors.Is(err, context.Canceled) {
		t.Errorf("ended with %v", err)
	}
	select {
	case <-ended:
	case <-time.After(10 * time.Second):
		t.Error("it goes on without the client")
	}
}

func TestMistakesAreAnsweredWithWhatToDo(t *testing.T) {
	c := serve(t, new(asked), nil)
	for _, tt := range []struct{ method, path, query, want string }{
		{"GET", FlowsPath, "chanel=n/c", "want one of"},
		{"GET", FlowsPath, "channel=n/c&channel=n/d", "give it once"},
		{"GET", FlowsPath, "channel=n/c&subscription=m/s", "one namespace"},
		{"GET", FlowsPath, "namespace=m&flow=n/f", "one namespace"},
		{"GET", FlowsPath, "data=true", "want one of"},
		{"GET", FlowsPath, "channel=%zz", "cannot be read"},
		{"GET", DeadLettersPath, "limit=0", "from 1 on"},
		{"GET", DeadLettersPath, "limit=1001", "at most"},
		{"GET", DeadLettersPath, "limit=101&data=true", "at most"},
		{"GET", DeadLettersPath, "older-than=7", "want a duration"},
		{"GET", DeadLettersPath, "data=perhaps", "want true or false"},
		{"GET", DeadLettersPath, "data=true&data-bytes=0", "from 1 to 8388608"},
		{"GET", DeadLettersPath, "data=true&data-bytes=8388609&limit=1", "from 1 to 8388608"},
		{"GET", DeadLettersPath, "data=true&data-bytes=65537", "with limit=1"},
		{"GET", FlowsPath, "data-bytes=1", "want one of"},
		{"POST", RedrivePath, "all=true&rate=0", "events a second"},
		{"POST", RedrivePath, "newest=true", "nothing is chosen"},
		{"POST", RedrivePath, "skip-removed=true", "nothing is chosen"},
		{"POST", RedrivePath, "all=true&skip-removed=maybe", "want true or false"},
		{"POST", DropPath, "all=true&newest=true", "there is no parameter"},
		{"POST", RedrivePath, "all=true&rate=NaN", "events a second"},
		{"POST", RedrivePath, "all=true&after=x", "want one of"},
		{"POST", RedrivePath, "", "nothing is chosen"},
		{"POST", DropPath, "limit=5", "nothing is chosen"},
		{"POST", PausePath, "", "nothing is chosen"},
	} {
		q, err := url.ParseQuery(tt.query)
		if err != nil {
			q = nil
		}
		path := tt.path
		if q == nil {
			path += "?" + tt.query + "&"
		}
		_, err = c.call(t.Context(), tt.method, path, q)
		var e *Error
		if !errors.As(err, &e) || e.Status != http.StatusBadRequest || !strings.Contains(e.Text, tt.want) {
			t.Errorf("%s %s?%s: %v", tt.method, tt.path, tt.query, err)
		}
	}
}

func TestPagesAndStrangersMayNotAct(t *testing.T) {
	type question struct {
		namespace string
		act       bool
	}
	var got []question
	a := new(asked)
	c := serve(t, a, func(w http.ResponseWriter, r *http.Request, namespace string, act bool) bool {
		got = append(got, question{namespace, act})
		if act || r.Header.Get("Authorization") != "Bearer secret" {
			http.Error(w, "you may not", http.StatusForbidden)
			return false
		}
		return true
	})
	if _, err := c.Flows(t.Context(), Choice{Channel: "n/c"}); err != nil {
		t.Error(err)
	}
	var e *Error
	if _, err := c.Pause(t.Context(), Choice{Namespace: "m"}); !errors.As(err, &e) || e.Text != "you may not" || a.choice.Namespace == "m" {
		t.Errorf("pause: %v", err)
	}
	if want := []question{{"n", false}, {"m", true}}; !reflect.DeepEqual(got, want) {
		t.Errorf("the guard was asked %v, want %v", got, want)
	}
	req, err := http.NewRequest(http.MethodPost, serve(t, a, nil).URL+PausePath[1:]+"?all=true", nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Origin", "http://pages.example")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusForbidden || a.paused {
		t.Errorf("a page was answered %s", resp.Status)
	}
}

// The admin API must reject an event that a flow delivers to it, instead of executing it as a command. The flow may come from an
// untrusted author, for example in a capture file.
func TestOnlyCommandsMayAct(t *testing.T) {
	binary := []string{"Ce-Id", "1", "Ce-Source", "/a", "Ce-Type", "t", "Ce-Specversion", "1.0"}
	for _, tt := range []struct {
		who, body string
		headers   []string
		may       bool
	}{
		{"this command", "", []string{"User-Agent", "Go-http-client/1.1", CommandHeader, "yes"}, true},
		{"any program with the header", "x", []string{"User-Agent", "any", "Content-Type", "text/plain", CommandHeader, "yes"}, true},
		{"a released command", "", []string{"User-Agent", "Go-http-client/1.1"}, true},
		{"curl -X POST", "", []string{"User-Agent", "curl/8.14.1", "Accept", "*/*"}, true},
		{"an event", "x", append([]string{"User-Agent", "Sidestep", "Content-Type", "text/plain"}, binary...), false},
		{"an event without data", "", append([]string{"User-Agent", "Sidestep"}, binary...), false},
		{"an event of another program", "", append([]string{"User-Agent", "Go-http-client/1.1"}, binary...), false},
		{"a structured event", "{}", []string{"User-Agent", "Go-http-client/1.1", "Content-Type", "application/cloudevents+json"}, false},
		{"an old browser that names no page", "", []string{"User-Agent", "Mozilla/5.0"}, false},
		{"a page that has the header", "", []string{CommandHeader, "yes", "Origin", "http://pages.example"}, false},
		{"nobody known", "", []string{"User-Agent", ""}, false},
	} {
		a := new(asked)
		req, err := http.NewRequest(http.MethodPost, serve(t, a, nil).URL+PausePath[1:]+"?all=true", strings.NewReader(tt.body))
		if err != nil {
			t.Fatal(err)
		}
		for i := 0; i < len(tt.headers); i += 2 {
			req.Header.Set(tt.headers[i], tt.headers[i+1])
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		text, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if a.paused != tt.may || !tt.may && resp.StatusCode != http.StatusForbidden {
			t.Errorf("%s: acted %v, answered %s %s", tt.who, a.paused, resp.Status, text)
		}
	}
}

func TestFlowsAreKnownByTheirChannels(t *testing.T) {
	for channel, want := range map[string][2]string{
		"greet-kn-sequence-0":                {"greet", "Sequence"},
		"a-kn-sequence-1-kn-sequence-12":     {"a-kn-sequence-1", "Sequence"},
		"fan-kn-parallel":                    {"fan", "Parallel"},
		"fan-kn-parallel-3":                  {"fan", "Parallel"},
		"mine":                               {},
		"hub-kn-broker":                      {"hub", "Broker"},
		"bill-kn-trigger":                    {},
		"-kn-broker":                         {},
		"mine-kn-sequence-":                  {},
		"mine-kn-sequence-x":                 {},
		"-kn-parallel":                       {},
		"greet-kn-sequence-0/11-22-33-44-55": {},
	} {
		if flow, kind := FlowOf(channel); flow != want[0] || kind != want[1] {
			t.Errorf("%s: %q, %q, want %q", channel, flow, kind, want)
		}
	}
	if flow, kind := FlowOfStep("bill-kn-trigger", "n/hub-kn-broker"); flow != "hub" || kind != "Broker" {
		t.Errorf("a Trigger is part of %q, %q", flow, kind)
	}
	if flow, kind := FlowOfStep("greet-kn-sequence-1", "n/hub-kn-broker"); flow != "greet" || kind != "Sequence" {
		t.Errorf("a step that answers to a Broker is part of %q, %q", flow, kind)
	}
}
