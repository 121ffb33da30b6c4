package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/command"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/testing/historytest"
)

func TestHistoryIsToldWithinTheAskersRightsAndSaysWhatItLacks(t *testing.T) {
	t.Parallel()
	store, now := historytest.New(t), time.Now()
	var trouble atomic.Pointer[error]
	trouble.Store(new(error))
	replicas := pausedFleet(t, func(e *Engine) {
		e.RunHistory = func(string) (history.Store, error) { return store, *trouble.Load() }
	})
	run := func(namespace, id, source string) history.Entry {
		return history.Entry{
			Key: history.Key{Namespace: namespace, Flow: "of-" + namespace, Run: id + source}, Activation: "1", ID: id, Source: source, Keep: time.Hour,
			Began: now, Ended: now, Status: history.Faulted, Error: &history.Error{Title: "Declined", Detail: "card 4242"},
			Input: &history.Data{Body: []byte("a lamp")}, Caller: "hidden-caller", Definition: "d",
		}
	}
	if err := store.Write(t.Context(), &history.Batch{
		Entries:     []history.Entry{run("n", "order-1", "/a"), run("strangers", "order-1", "/a"), run("n", "twice", "/a"), run("n", "twice", "/b")},
		Definitions: []history.Definition{{Namespace: "n", Flow: "of-n", Digest: "d", Text: "hidden-login"}},
		Gaps: []history.Gap{
			{Namespace: "n", Flow: "of-n", From: now.Add(-time.Minute), Until: now.Add(time.Minute)},
			{Namespace: "strangers", Flow: "of-strangers", From: now, Until: now},
		},
	}); err != nil {
		t.Fatal(err)
	}
	says := func(token, line string, status int, want string) string {
		t.Helper()
		var out bytes.Buffer
		got := command.Run(t.Context(), command.Program{
			Name: "sidestep", Args: append(strings.Fields(line), "-n", "n"), Stdout: &out, Stderr: &out,
			Connect: func(context.Context, command.Cluster) (*command.Fleet, error) {
				f := &command.Fleet{Namespace: "n"}
				for _, r := range replicas {
					_, _, admin := r.Addresses()
					f.Dispatchers = append(f.Dispatchers, command.Dispatcher{Name: admin, Client: &adminapi.Client{URL: "http://" + admin, Token: token}})
				}
				return f, nil
			},
		})
		if got != status || !strings.Contains(out.String(), want) || strings.Contains(out.String(), "strangers") {
			t.Errorf("%s of a %s ends with %d and\n%s\nwant %d and %q", line, token, got, &out, status, want)
		}
		return out.String()
	}
	for query, want := range map[string]int{
		"/run?namespace=n&id=order-1&data=true": 200, "/why?namespace=n&id=order-1&data=true": 200, "/counts?namespace=n&every=1m&since=1h": 200,
		"": 403, "/runs": 403, "/counts?flow=strangers/of-strangers": 403, "/run?namespace=strangers&id=order-1": 403, "/why?id=order-1": 403,
		"/run?namespace=n": 400, "/runs?namespace=n&type=t": 400, "/runs?namespace=n&after=nonsense": 400, "/counts?namespace=n&every=1s": 400,
	} {
		_, _, admin := replicas[1].Addresses()
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+admin+adminapi.ReachPath+query, nil)
		req.Header.Set("Authorization", "Bearer viewer")
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(resp.Body)
		if resp.Body.Close(); resp.StatusCode != want || bytes.Contains(body, []byte("hidden-")) {
			t.Errorf("%s is answered %s, want %d: %s", query, resp.Status, want, body)
		}
	}
	if out := says("viewer", "why order-1 -o json", 0, "of-n has a gap"); strings.Contains(out, "4242") || strings.Contains(out, "body") {
		t.Errorf("data is told unasked: %s", out)
	}
	says("viewer", "why order-1 --data", 0, "Declined: card 4242")
	says("viewer", "runs of-n --count", 0, "3  faulted") // the flow exists only in the history
	says("viewer", "runs --status all", 0, "of-n has a gap")
	says("viewer", "runs --status failed", 2, "want one of completed")
	says("viewer", "runs --label customer", 2, "want NAME=VALUE")
	says("viewer", "runs --status all --reason retry", 2, "choose among waiting")
	says("viewer", "forget order-1 --yes", 1, "may not")
	says("operator", "forget twice --yes", 1, "none was erased")
	says("operator", "forget twice --source /a --yes", 0, "1 run")
	says("operator", "forget order-1 --yes", 0, "1 run")
	says("viewer", "why order-1", 1, "History reaches back")
	if left, err := store.List(t.Context(), history.Query{}); err != nil || len(left) != 2 {
		t.Errorf("left are %v, %v; want the runs of the other namespace and of the other source", left, err)
	}
	for want, err := range map[string]error{"cannot be asked": errors.New("refused"), "off: no volume": fmt.Errorf("%w: no volume", history.ErrOff)} {
		trouble.Store(&err)
		says("viewer", "why twice", 1, want)
		says("viewer", "runs --status all", 1, want)
		says("viewer", "runs", 0, "no unfinished run")
	}
}

func TestRecorded_PagesHaveEachEntryOfALongRun(t *testing.T) {
	t.Parallel()
	store, entries := historytest.New(t), make([]history.Entry, 5010)
	for i := range entries {
		at := time.Now().Add(time.Duration(i) * time.Millisecond)
		entries[i] = history.Entry{Key: history.Key{Namespace: "n", Flow: "f", Run: "r"}, Activation: fmt.Sprint(i), ID: "long", Keep: time.Hour, Began: at, Ended: at}
		entries[i].Kind, entries[i].Status = "Workflow", history.Completed
	}
	entries[0].Input = &history.Data{ContentType: "application/json", Body: []byte("{}")}
	for i := 1900; i < 3100; i++ {
		entries[i].Steps = []history.Step{{Kind: history.Call, Task: fmt.Sprint("task", i), At: entries[i].Began, Status: http.StatusOK}}
	}
	entries[2505].Files = &history.Files{Others: 7}
	if err := store.Write(t.Context(), &history.Batch{Entries: entries}); err != nil {
		t.Fatal(err)
	}
	_, _, admin := pausedFleet(t, func(e *Engine) { e.RunHistory = func(string) (history.Store, error) { return store, nil } })[0].Addresses()
	page := func(after string) adminapi.RecordedRun {
		api := adminapi.Client{URL: "http://" + admin, Token: "viewer"}
		found, err := api.Recorded(t.Context(), adminapi.Choice{Namespace: "n", ID: "long", After: after}, false)
		if len(found.Runs) != 1 {
			t.Fatalf("after %q: %+v, %v", after, found.Reach, err)
		}
		return found.Runs[0]
	}
	var read []history.Entry
	for run := page(""); run.NextEntries != ""; read = append(read, run.Entries...) {
		run = page(run.NextEntries)
	}
	if !slices.EqualFunc(read, entries, func(a, b history.Entry) bool { return a.Activation == b.Activation }) {
		t.Errorf("the pages have %d entries, want all %d in order", len(read), len(entries))
	}
	fleet := &command.Fleet{Namespace: "n", Dispatchers: []command.Dispatcher{{Client: &adminapi.Client{URL: "http://" + admin, Token: "operator"}}}}
	for _, c := range [][2]string{{"why --all", "task2505"}, {"capture -o -", "task2505"}, {"forget --yes", "7 of its files"}} {
		var out bytes.Buffer
		command.Run(t.Context(), command.Program{
			Args: strings.Fields(c[0] + " long -n n"), Stdout: &out, Stderr: &out,
			Connect: func(context.Context, command.Cluster) (*command.Fleet, error) { return fleet, nil },
		})
		if !strings.Contains(out.String(), c[1]) {
			t.Errorf("%s lacks %q from the middle of the run: %.600s", c[0], c[1], &out)
		}
	}
}
