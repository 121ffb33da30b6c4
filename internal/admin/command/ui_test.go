package command

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// busy returns a fake dispatcher that reports the given number of calls.
func busy(t *testing.T, calls string) Dispatcher {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case adminapi.FlowsPath:
			_, _ = io.WriteString(w, `{"channel":"shop/c","subscription":"shop/s","lag":3,"inFlight":`+calls+`}`)
		case adminapi.ActivityPath:
			_, _ = io.WriteString(w, `{"channel":"shop/c","subscription":"shop/s","seconds":60,"calls":`+calls+`}`)
		case adminapi.WorkflowsPath:
			stored := `,"stored":{"a":{"waiting":3}}`
			if r.URL.Query().Has("names-only") {
				stored = ""
			}
			_, _ = io.WriteString(w, `{"subscription":"shop/s","activity":{"a":{"calls":`+calls+`}}`+stored+`}`)
		default:
			http.NotFound(w, r)
		}
	}))
	t.Cleanup(s.Close)
	return Dispatcher{Name: "d" + calls, Client: &adminapi.Client{URL: s.URL}}
}

func TestThePageIsAboutAllDispatchers(t *testing.T) {
	ctx, stop := context.WithTimeout(t.Context(), 30*time.Second)
	defer stop()
	out, in := io.Pipe()
	status := make(chan int, 1)
	fleet := &Fleet{Namespace: "shop", Dispatchers: []Dispatcher{busy(t, "5"), busy(t, "7")}}
	go func() {
		status <- Run(ctx, Program{
			Name: "sidestep", Args: []string{"ui", "-n", "shop"}, In: strings.NewReader(""), Stdout: in, Stderr: io.Discard,
			Connect: func(context.Context, Cluster) (*Fleet, error) { return fleet, nil },
		})
	}()
	said, err := bufio.NewReader(out).ReadString('\n')
	if err != nil || len(strings.Fields(said)) < 2 {
		t.Fatalf("it says %q: %v", said, err)
	}
	printed, err := url.Parse(strings.Fields(said)[1])
	if err != nil {
		t.Fatal(err)
	}
	link := printed.ResolveReference(&url.URL{Path: "/"}) // the printed link without its secret key
	jar, err := cookiejar.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	browser := &http.Client{Jar: jar}
	if resp := get(ctx, t, browser, link.JoinPath(adminapi.FlowsPath)); resp.StatusCode != http.StatusForbidden {
		t.Errorf("another user of this machine is answered %s", resp.Status)
	}
	get(ctx, t, browser, printed)
	var step adminapi.Step
	ask(ctx, t, browser, link.JoinPath(adminapi.FlowsPath), &step)
	if step.Lag != 3 || step.InFlight != 12 {
		t.Errorf("the step is %+v, want the lag of one and what both have in their hands", step)
	}
	var seen adminapi.Activity
	ask(ctx, t, browser, link.JoinPath(adminapi.ActivityPath), &seen)
	if seen.Calls != 12 {
		t.Errorf("%d calls, want those of both", seen.Calls)
	}
	var workflow adminapi.Workflow
	ask(ctx, t, browser, link.JoinPath(adminapi.WorkflowsPath), &workflow)
	if workflow.Activity["a"].Calls != 12 || workflow.Stored["a"].Waiting != 3 {
		t.Errorf("the workflow is %+v, want the calls of both and the stored runs once", workflow)
	}
	stop()
	if s := <-status; s != exitOK {
		t.Errorf("ended with status %d", s)
	}
}

func get(ctx context.Context, t *testing.T, by *http.Client, at *url.URL) *http.Response {
	t.Helper()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, at.String(), nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := by.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { resp.Body.Close() })
	return resp
}

func ask(ctx context.Context, t *testing.T, by *http.Client, at *url.URL, answer any) {
	t.Helper()
	if err := json.NewDecoder(get(ctx, t, by, at).Body).Decode(answer); err != nil {
		t.Fatalf("%s: %v", at, err)
	}
}

func TestThePageIsForThisMachineAlone(t *testing.T) {
	if _, err := listenHere(t.Context(), "0.0.0.0:0"); err == nil || !strings.Contains(err.Error(), "this machine alone") {
		t.Errorf("all of the network may act: %v", err)
	}
}
