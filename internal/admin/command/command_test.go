package command

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/letters/listed"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/internal/testing/freeport"
)

// run runs a command line against the dispatchers of f.
func run(t *testing.T, name string, f *Fleet, args ...string) (stdout, stderr string, status int) {
	t.Helper()
	var out, notes bytes.Buffer
	status = Run(t.Context(), Program{
		Name: name, Args: args, Version: "v1", In: strings.NewReader(""), Stdout: &out, Stderr: &notes,
		Connect: func(context.Context, Cluster) (*Fleet, error) {
			if f == nil {
				return nil, errors.New("no cluster")
			}
			return f, nil
		},
	})
	return out.String(), notes.String(), status
}

func TestHelpFitsATerminal(t *testing.T) {
	t.Parallel()
	for _, line := range []string{
		"", "flows", "events", "why", "capture", "dead", "dead list", "dead show", "dead redrive", "dead drop", "replay", "pause", "resume", "shadow", "advise", "capacity", "wrap",
	} {
		out, _, status := run(t, "sidestep", nil, append(strings.Fields(line), "--help")...)
		if status != 0 || !strings.Contains(out, "Usage:") {
			t.Errorf("%s --help: %d, %s", line, status, out)
		}
		for _, l := range strings.Split(out, "\n") {
			if terminal.Columns(l) > 82 { // pflag's wrapping can exceed 80 by a few columns
				t.Errorf("%s --help has a line of %d columns: %s", line, terminal.Columns(l), l)
			}
		}
	}
	for _, shell := range []string{"bash", "zsh", "fish", "powershell"} {
		if out, _, status := run(t, "sidestep", nil, "completion", shell); status != 0 || !strings.Contains(out, "sidestep") {
			t.Errorf("completion for %s: %d", shell, status)
		}
	}
	if out, _, status := run(t, "sidestep", nil, "--version"); out != "v1\n" || status != 0 {
		t.Errorf("the version is %q, %d", out, status)
	}
}

// served returns a fake dispatcher that serves fixed JSON lines for each path.
func served(t *testing.T, name string, answers map[string][]any) Dispatcher {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		lines, known := answers[r.URL.Path]
		if !known {
			http.Error(w, `{"error":"not today"}`, http.StatusServiceUnavailable)
			return
		}
		for _, l := range lines {
			json.NewEncoder(w).Encode(l)
		}
	}))
	t.Cleanup(s.Close)
	return Dispatcher{Name: name, Client: &adminapi.Client{URL: s.URL}}
}

func TestAnswersOfAllDispatchersAreJoined(t *testing.T) {
	t.Parallel()
	begin := time.Now().Add(-time.Minute)
	step := adminapi.Step{Flow: "shop/greet", Kind: "Sequence", Channel: "shop/c", Subscription: "shop/s", Destination: "http://print.shop.svc/", Lag: 7, InFlight: 1}
	busy := adminapi.Activity{Channel: step.Channel, Subscription: step.Subscription, Seconds: 60, Calls: 60, Failed: 6, Took: time.Minute}
	hop := func(at time.Duration, id, answer string) adminapi.Hop {
		return adminapi.Hop{
			Start: begin.Add(at), Took: time.Second, ID: id, Source: "/s", AnswerID: answer, AnswerSource: "/s", Leg: adminapi.ToStep,
			Namespace: "shop", Channel: "c", Subscription: "s", Dest: "http://print.shop.svc/", Status: 200, Attempt: 1,
		}
	}
	step.Servers = []adminapi.Servers{{Pods: []adminapi.Pod{{Name: "p", Calls: 1, Rate: 2, LeftOut: "it failed"}}}}
	first := served(t, "one", map[string][]any{
		adminapi.FlowsPath: {step}, adminapi.ActivityPath: {busy},
		adminapi.EventsPath: {adminapi.Seen{Since: begin, Events: []adminapi.Event{{Hops: []adminapi.Hop{hop(0, "a", "b")}}}}},
	})
	step.RoundTrip = time.Millisecond // only the second dispatcher reports a round-trip time
	second := served(t, "two", map[string][]any{
		adminapi.FlowsPath: {step}, adminapi.ActivityPath: {busy},
		adminapi.EventsPath: {adminapi.Seen{Since: begin, Events: []adminapi.Event{{Hops: []adminapi.Hop{hop(2*time.Second, "b", "")}}}}},
	})
	f := &Fleet{Namespace: "shop", Dispatchers: []Dispatcher{first, served(t, "three", nil), second}}

	out, notes, status := run(t, "kubectl-sidestep", f, "flows", "-o", "json")
	var got flowStep
	if err := json.Unmarshal([]byte(out), &got); err != nil || status != 0 {
		t.Fatalf("%d, %v: %s%s", status, err, out, notes)
	}
	if got.Lag != 7 || got.InFlight != 2 || got.Rate != 2 || got.Calls != 120 || got.Failed != 12 || got.Took != time.Second || got.RoundTrip != time.Millisecond {
		t.Errorf("joined to %+v", got)
	}
	if lines := strings.Join(remarks(&got), "\n"); !strings.Contains(lines, "pod p: 2 under way, 4.0/s; left out, as it failed") {
		t.Errorf("the remarks are %s", lines)
	}
	if !strings.Contains(notes, "three does not answer") || !strings.Contains(notes, "not today") {
		t.Errorf("of the one that does not answer it says %q", notes)
	}
	unused, err := freeport.Address()
	if err != nil {
		t.Fatal(err)
	}
	gone := Dispatcher{Name: "gone", Client: &adminapi.Client{URL: "http://" + unused}}
	none := &Fleet{Namespace: "shop", Dispatchers: []Dispatcher{gone, served(t, "three", nil)}}
	if _, notes, status := run(t, "kubectl-sidestep", none, "flows"); status == 0 || !strings.Contains(notes, "not today") {
		t.Errorf("where one is gone, and the other says what is wrong: %d, %s", status, notes)
	}
	out, _, _ = run(t, "sidestep", f, "events", "-n", "shop", "-o", "json")
	var way adminapi.Event
	if err := json.Unmarshal([]byte(out), &way); err != nil || len(way.Hops) != 2 || way.Hops[0].ID != "a" {
		t.Errorf("a way through two dispatchers is %s, %v", out, err)
	}
}

// On a cluster, steps are paused through their channel objects. The command returns once all dispatchers have seen the pause.
func TestAPauseIsTheClustersAndIsAwaited(t *testing.T) {
	t.Parallel()
	var paused atomic.Bool
	var asked atomic.Int64 // requests to the second dispatcher since the pause
	dispatcher := func(name string, late int64) Dispatcher {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			knows := paused.Load() && (late == 0 || asked.Add(1) > late)
			for _, s := range []string{"shop/one", "shop/two"} {
				json.NewEncoder(w).Encode(adminapi.Step{Flow: "shop/greet", Channel: s, Subscription: s, Destination: "http://" + s[5:], Paused: knows})
			}
		}))
		t.Cleanup(s.Close)
		return Dispatcher{Name: name, Client: &adminapi.Client{URL: s.URL}}
	}
	f := &Fleet{Namespace: "shop", Dispatchers: []Dispatcher{dispatcher("a", 0), dispatcher("b", 2)}}
	f.Pause = func(_ context.Context, steps []adminapi.Step, pause bool) error {
		if len(steps) != 2 || !pause {
			t.Errorf("pause %t %+v", pause, steps)
		}
		paused.Store(pause)
		return nil
	}
	out, notes, status := run(t, "kubectl-sidestep", f, "pause", "greet")
	if status != 0 || asked.Load() <= 2 {
		t.Errorf("%d after %d answers: %s%s", status, asked.Load(), out, notes)
	}
	f.Pause = func(context.Context, []adminapi.Step, bool) error {
		return errors.New("you may not patch sidestepchannels")
	}
	if _, notes, status := run(t, "kubectl-sidestep", f, "pause", "greet"); status == 0 || !strings.Contains(notes, "you may not patch") {
		t.Errorf("who may not: %d, %s", status, notes)
	}
}

// If a dispatcher stops or dies during a redrive, another one does the rest.
func TestAnotherDispatcherGoesOnWithARedrive(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	var asked []string
	dispatcher := func(name string, answer func(http.ResponseWriter)) Dispatcher {
		gone := false
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			q := r.URL.Query()
			if old, err := time.ParseDuration(q.Get("older-than")); q.Has("older-than") && (err != nil || old <= 0) {
				t.Errorf("%s is asked for those older than %q", name, q.Get("older-than"))
			}
			mu.Lock()
			defer mu.Unlock()
			asked = append(asked, name+" limit "+q.Get("limit")+fmt.Sprintf(" old %t", q.Has("older-than")))
			if gone {
				panic(http.ErrAbortHandler)
			}
			gone = true
			answer(w)
		}))
		t.Cleanup(s.Close)
		return Dispatcher{Name: name, Client: &adminapi.Client{URL: s.URL}}
	}
	stopped := dispatcher("one", func(w http.ResponseWriter) {
		json.NewEncoder(w).Encode(adminapi.Progress{Of: 10, Looked: 3, Done: 2, Failed: 1, Why: "x", Over: true, Ending: true, Error: "it ends"})
	})
	killed := dispatcher("two", func(w http.ResponseWriter) {
		json.NewEncoder(w).Encode(adminapi.Progress{Of: 7, Looked: 2, Done: 2})
		w.(http.Flusher).Flush()
		panic(http.ErrAbortHandler)
	})
	last := dispatcher("three", func(w http.ResponseWriter) {
		json.NewEncoder(w).Encode(adminapi.Progress{Of: 5, Looked: 5, Done: 5, Over: true})
	})
	f := &Fleet{Namespace: "shop", Dispatchers: []Dispatcher{stopped, killed, last}}
	out, notes, status := run(t, "kubectl-sidestep", f, "dead", "redrive", "--all", "--limit", "10")
	if status != exitError || out != "at least 9 events sent again\n1 stays as before: x\n" {
		t.Errorf("%d: %s%s", status, out, notes)
	}
	want := []string{"one limit 10 old false", "one limit 7 old true", "two limit 7 old true", "one limit 5 old true", "two limit 5 old true", "three limit 5 old true"}
	mu.Lock()
	defer mu.Unlock()
	if !slices.Equal(asked, want) {
		t.Errorf("asked were %q, want %q", asked, want)
	}
}

func TestAProblemOfAllStepsIsToldOnceAndWhole(t *testing.T) {
	t.Parallel()
	long := "the backend does not answer: " + strings.Repeat("and it says why, ", 10) + "and what to do"
	steps := func(problems ...string) (all []any) {
		for i, p := range problems {
			all = append(all, adminapi.Step{Channel: "shop/c", Subscription: fmt.Sprintf("shop/s%d", i), Destination: "http://s", Problem: p})
		}
		return all
	}
	for _, tt := range []struct {
		problems []string
		told     int
	}{{[]string{long, long, long}, 1}, {[]string{long, "", long}, 2}, {[]string{long}, 1}} {
		f := &Fleet{Dispatchers: []Dispatcher{served(t, "a", map[string][]any{adminapi.FlowsPath: steps(tt.problems...), adminapi.ActivityPath: {}})}}
		out, errs, status := run(t, "kubectl-sidestep", f, "flows")
		if got := strings.Count(out, long); got != tt.told || status != 0 || !strings.Contains(out, " ? ") {
			t.Errorf("%d steps: it is told %d times, want %d; %d, %s\n%s", len(tt.problems), got, tt.told, status, errs, out)
		}
	}
}

func TestFlowsShowsNothingThatIsNotSo(t *testing.T) {
	t.Parallel()
	f := &Fleet{Dispatchers: []Dispatcher{served(t, "a", map[string][]any{adminapi.ActivityPath: {}, adminapi.FlowsPath: {
		adminapi.Step{Flow: "shop/p", Kind: "Parallel", Channel: "shop/p-kn-parallel", Subscription: "shop/idle", Name: "idle"},
		adminapi.Step{Flow: "shop/p", Kind: "Parallel", Channel: "shop/p-kn-parallel", Subscription: "shop/behind", Name: "behind", Lag: 1},
		// Three events are stored for a retry, but only one really waits. The other two are in flight, at this step and at the next.
		adminapi.Step{Channel: "shop/c", Subscription: "shop/c", Destination: "http://price", Lag: 3, Waiting: 3, Attempts: 1, Passed: 1},
	}})}}
	out, errs, _ := run(t, "kubectl-sidestep", f, "flows")
	if strings.Contains(out, "idle") || !strings.Contains(out, "behind") || !strings.Contains(out, "1 event waits for its next attempt") {
		t.Errorf("it says\n%s%s", out, errs)
	}
}

func TestACircleOfTriggersIsToldOnce(t *testing.T) {
	t.Parallel()
	steps := func(circle string) map[string][]any {
		return map[string][]any{adminapi.ActivityPath: {}, adminapi.FlowsPath: {
			adminapi.Step{Channel: "shop/a", Subscription: "shop/a", Destination: "http://a", Circle: circle},
			adminapi.Step{Channel: "shop/b", Subscription: "shop/b", Destination: "http://b", Circle: circle},
		}}
	}
	f := &Fleet{Dispatchers: []Dispatcher{served(t, "idle", steps("")), served(t, "busy", steps("shop/a, shop/b"))}}
	if out, errs, _ := run(t, "kubectl-sidestep", f, "flows"); strings.Count(out, "in a circle: shop/a, shop/b") != 1 {
		t.Errorf("got %s%s", out, errs)
	}
}

func TestDaysAreDurationsInCommands(t *testing.T) {
	t.Parallel()
	asked := make(chan string, 1)
	s := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
		if req.URL.Query().Has("older-than") {
			asked <- req.URL.Query().Get("older-than")
		}
	}))
	t.Cleanup(s.Close)
	f := &Fleet{Namespace: "shop", Dispatchers: []Dispatcher{{Name: "one", Client: &adminapi.Client{URL: s.URL}}}}
	out, notes, status := run(t, "kubectl-sidestep", f, "dead", "list", "--older-than", "1d")
	select {
	case got := <-asked:
		if got != "24h0m0s" {
			t.Errorf("asked for those older than %q", got)
		}
	default:
		t.Errorf("%d: %s%s", status, out, notes)
	}
}

// A command for one step must fetch only that step's backlog, because each backlog costs a broker request.
func TestOneStepIsFoundByNamesAlone(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	measured := 0
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		for i := range 50 {
			step := adminapi.Step{Channel: fmt.Sprint("n/c", i), Subscription: fmt.Sprint("n/s", i)}
			if r.URL.Path != adminapi.FlowsPath || q.Has("subscription") && q.Get("subscription") != step.Subscription {
				continue
			}
			if !q.Has("names-only") {
				mu.Lock()
				measured++
				mu.Unlock()
			}
			_ = json.NewEncoder(w).Encode(step)
		}
	}))
	t.Cleanup(s.Close)
	f := &Fleet{Dispatchers: []Dispatcher{{Client: &adminapi.Client{URL: s.URL}}}}
	if out, notes, status := run(t, "kubectl-sidestep", f, "flows", "c7", "1"); status != 0 || !strings.Contains(out, "s7") {
		t.Errorf("status %d: %s%s", status, out, notes)
	}
	mu.Lock()
	defer mu.Unlock()
	if measured != 1 {
		t.Errorf("what waits for %d steps was asked for, and one was meant", measured)
	}
}

func TestMoreDeadLettersAreListedThanOneAnswerHas(t *testing.T) {
	t.Parallel()
	const kept = 2345
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		after, _ := strconv.Atoi(q.Get("after"))
		limit, _ := strconv.Atoi(q.Get("limit"))
		if limit > adminapi.MaxListed {
			t.Errorf("%d are asked for at once", limit)
		}
		for i := after + 1; i <= min(after+limit, kept); i++ {
			_ = json.NewEncoder(w).Encode(adminapi.DeadLetter{DeadLetter: listed.DeadLetter{ID: fmt.Sprint(i)}, Cursor: fmt.Sprint(i)})
		}
	}))
	t.Cleanup(s.Close)
	f := &Fleet{Dispatchers: []Dispatcher{{Client: &adminapi.Client{URL: s.URL}}}}
	for args, want := range map[string]int{"": 100, "--limit 10": 10, "--limit 2000": 2000, "--limit 5000": kept, "--after 2300 --limit 2000": 45} {
		out, notes, status := run(t, "kubectl-sidestep", f, append([]string{"dead", "list", "-o", "json"}, strings.Fields(args)...)...)
		if n := strings.Count(out, "\n"); status != 0 || n != want {
			t.Errorf("%q: %d dead letters, want %d; status %d: %s", args, n, want, status, notes)
		}
	}
	if out, _, status := run(t, "kubectl-sidestep", &Fleet{Dispatchers: []Dispatcher{served(t, "", nil)}}, "dead", "list", "--limit", "-5"); status == 0 {
		t.Errorf("a limit of -5 is taken: %s", out)
	}
}

// Text from users and their programs must not be able to control the operator's terminal.
func TestUsersTextStaysText(t *testing.T) {
	t.Parallel()
	evil := "\x1b[2J\x1b]0;mine\a\r\n\u202e"
	letter := adminapi.DeadLetter{
		DeadLetter: listed.DeadLetter{
			Channel: "shop/c", Subscription: "shop/s", ID: evil, Source: evil, Type: evil,
			Reason: evil, Answer: evil, Destination: "http://print/" + evil,
		},
		Cause: evil, Attributes: map[string]string{evil: evil}, ContentType: "text/plain", Bytes: 10, Data: []byte(evil),
	}
	hop := adminapi.Hop{
		Start: time.Now(), ID: evil, Source: evil, Type: evil, Leg: evil, Travel: evil, Namespace: "shop", Channel: evil, Subscription: evil,
		Dest: "http://print/" + evil, Error: evil, Pod: evil,
	}
	f := &Fleet{Dispatchers: []Dispatcher{served(t, "", map[string][]any{
		adminapi.FlowsPath:       {adminapi.Step{Channel: "shop/c", Subscription: "shop/s", Destination: evil, Problem: evil, Paused: true}},
		adminapi.ActivityPath:    {adminapi.Activity{Subscription: "shop/s", Calls: 1, Seconds: 1, InPod: 1, Pod: evil, Problem: evil}},
		adminapi.DeadLettersPath: {letter}, adminapi.HopsPath: {hop},
		adminapi.EventsPath: {adminapi.Seen{Events: []adminapi.Event{{Hops: []adminapi.Hop{hop}}}}},
		adminapi.PausePath:  {adminapi.Step{Channel: "shop/c", Destination: evil}},
		adminapi.ShadowsPath: {adminapi.Shadow{
			Channel: "shop/c", Destination: evil, Shadow: evil, Compared: 1, Different: 1, Failed: 1, Problem: evil,
			Differences: []adminapi.Difference{{At: evil, ID: evil, Step: evil, Shadow: evil}},
		}},
		adminapi.DropPath: {adminapi.Progress{Of: 1, Failed: 1, Why: evil, Over: true, Error: evil}},
	})}}
	for _, line := range []string{
		"flows", "events", "events -f", "why x", "dead list", "dead show x", "pause c", "flows nobody", "flows c nobody", "dead drop --all --yes",
		"shadow", "advise",
	} {
		out, notes, _ := run(t, "kubectl-sidestep", f, strings.Fields(line)...)
		if strings.ContainsAny(out+notes, "\x1b\a\r\u202e") || out+notes == "" {
			t.Errorf("%s prints %q%q", line, out, notes)
		}
	}
}

func TestALocalProcessIsAskedUnlessAClusterIsMeant(t *testing.T) {
	t.Parallel()
	here := served(t, "", map[string][]any{adminapi.FlowsPath: nil, adminapi.ActivityPath: nil})
	for _, tt := range []struct {
		name, line string
		cluster    bool
	}{
		{"sidestep", "flows --address " + here.URL, false},
		{"kubectl-sidestep", "flows --address " + here.URL, false},
		{"sidestep", "flows -n shop --address " + here.URL, false},
		{"sidestep", "flows -n shop", true},
		{"sidestep", "flows -A", true},
		{"sidestep", "flows --context c", true},
		{"/usr/bin/kubectl-sidestep", "flows", true},
	} {
		_, notes, status := run(t, tt.name, nil, strings.Fields(tt.line)...)
		if asked := strings.Contains(notes, "no cluster"); asked != tt.cluster || (status != 0) != tt.cluster {
			t.Errorf("%s %s: %d, %s", tt.name, tt.line, status, notes)
		}
	}
}

// A suggested follow-up command must repeat flags such as -n, so that it targets the same namespace, cluster and process.
func TestCommandsToTypeNextHaveTheFlagsOfThisOne(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ name, line, want string }{
		{"sidestep", "why", `"sidestep events" lists`},
		{"kubectl-sidestep", "pause", `"kubectl sidestep flows" lists`},
		{"kubectl-sidestep", "pause -n shop -o json", `"kubectl sidestep flows -n shop" lists`},
		{"sidestep", "dead show --context=prod --service-account me -A", `"sidestep dead list --context prod --service-account me -A" has`},
		{"sidestep", "why --address 127.0.0.1:9191", `"sidestep events --address 127.0.0.1:9191" lists`},
	} {
		_, notes, status := run(t, tt.name, nil, strings.Fields(tt.line)...)
		if status != exitUsage || !strings.Contains(strings.Join(strings.Fields(notes), " "), tt.want) {
			t.Errorf("%s %s: %d, %s; want %s", tt.name, tt.line, status, notes, tt.want)
		}
	}
}

func TestLimitsAreToldAsPeopleSayThem(t *testing.T) {
	t.Parallel()
	for want, l := range map[string]adminapi.Limit{
		"1 event at a time": {InFlight: 1}, "4 events at a time and 30 a minute": {InFlight: 4, Rate: 0.5},
		"750 a minute": {Rate: 12.5}, "20000 a second": {Rate: 20000}, "100 an hour": {Rate: 100. / 3600}, "0.333 a second": {Rate: 0.3333},
	} {
		if got := limits(&l); got != want {
			t.Errorf("%+v: %q, want %q", l, got, want)
		}
	}
}

func TestCommandsToTypeAreQuotedForShells(t *testing.T) {
	t.Parallel()
	for id, want := range map[string]string{
		"order-17": "order-17", "a b": "'a b'", "it's": `'it'\''s'`, "": "''", "a\x1b'\\": `$'a\x1b\'\\'`, "$(x)": "'$(x)'",
	} {
		if got := words(id); got != want {
			t.Errorf("%q is to be typed as %s, want %s", id, got, want)
		}
	}
}

func TestSend_SaysThatAnEventIsARepeat(t *testing.T) {
	t.Parallel()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Sidestep-Repeat", "true")
		json.NewEncoder(w).Encode(adminapi.Step{Channel: "shop/orders", Subscription: "shop/s"})
	}))
	defer s.Close()
	f := &Fleet{Dispatchers: []Dispatcher{{Client: &adminapi.Client{URL: s.URL}}}}
	if _, notes, _ := run(t, "kubectl-sidestep", f, "send", "orders", "--id", "7"); !strings.Contains(notes, "7 is a repeat") {
		t.Error(notes)
	}
}

func TestDeadListBlamesNoBranchForAJoin(t *testing.T) {
	t.Parallel()
	letter := adminapi.DeadLetter{Step: "price", Answered: true, Cause: "not-joined"}
	f := &Fleet{Dispatchers: []Dispatcher{served(t, "", map[string][]any{adminapi.DeadLettersPath: {letter}})}}
	if out, notes, _ := run(t, "kubectl-sidestep", f, "dead", "list"); !strings.Contains(out, "the join") || strings.Contains(out, "price") {
		t.Error(out, notes)
	}
}
