package workflowtest

import (
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/command"
	"github.com/sidestep-dev/sidestep/internal/standalone"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
	"github.com/sidestep-dev/sidestep/with/sqlite"
)

// dispatcher is a real dispatcher, with its store and history, that runs in the test's process.
type dispatcher struct {
	t     *testing.T
	urls  map[string]string // keyed by object name
	admin atomic.Pointer[string]
}

// Write receives one line of the dispatcher's log, and picks the admin address out of the "serving" line.
func (d *dispatcher) Write(line []byte) (int, error) {
	var l struct{ Msg, Admin string }
	if json.Unmarshal(line, &l) == nil && l.Msg == "serving" {
		d.admin.Store(&l.Admin)
	}
	return len(line), nil
}

func startDispatcher(t *testing.T, c standalone.Config, objects int) *dispatcher {
	t.Helper()
	d, ready, ended := &dispatcher{t: t, urls: map[string]string{}}, make(chan manifest.Address, objects), make(chan struct{})
	c.Data, c.Listen, c.Admin, c.Drain, c.Guest = t.TempDir(), "127.0.0.1:0", "127.0.0.1:0", time.Second, true
	c.Announce, c.Logger, c.Clients.SQLite = func(a manifest.Address) { ready <- a }, slog.New(slog.NewJSONHandler(d, nil)), sqlite.Open
	var err error
	go func() {
		defer close(ended)
		err = standalone.Run(t.Context(), c)
	}()
	t.Cleanup(func() { <-ended })
	for range objects {
		select {
		case a := <-ready:
			d.urls[a.Name] = a.URL
		case <-ended:
			t.Fatal(err)
		}
	}
	await.For(t, "the admin address", func() bool { return d.admin.Load() != nil })
	return d
}

// sidestep runs a CLI command and returns its output as one line.
func (d *dispatcher) sidestep(args ...string) string {
	var out, notes strings.Builder
	command.Run(d.t.Context(), command.Program{Args: append(args, "--address", *d.admin.Load()), Stdout: &out, Stderr: &notes})
	return strings.Join(strings.Fields(out.String()+notes.String()), " ")
}

func (d *dispatcher) awaitStatus(flow, id, statuses string) {
	d.t.Helper()
	await.For(d.t, id+" to be "+statuses, func() bool {
		return strings.Contains(d.sidestep("runs", flow, "--id", id, "--status", statuses, "-o", "json"), `"id":"`+id+`"`)
	})
}

// capture runs "sidestep capture" to write a test file into dir, and returns the file's text.
func (d *dispatcher) capture(id, workflow, dir string) string {
	d.t.Helper()
	file := filepath.Join(dir, id+".test.yaml")
	if said := d.sidestep("capture", id, "--workflow", workflow, "-o", file); !strings.Contains(said, "has a case") {
		d.t.Fatal(said)
	}
	return string(must(os.ReadFile(file)))
}

const capturedFlows = `document:
  {dsl: 1.0.3, namespace: t, name: order, version: 1.0.0, metadata: {sidestep.dev/env: {SHOP: null, VAT: 1}, sidestep.dev/channel: {history: {data: true}}}}
use: {secrets: [bank, my-shop]}
do:
  - all:
      metadata: {sidestep.dev/parallel: 4}
      for: {in: .items}
      do:
        - one:
            call: http
            with:
              method: post
              endpoint: {uri: '${ $env.SHOP }', authentication: {bearer: {use: bank}}}
              headers: {x-key: '${ $secrets["my-shop"].key }'}
              body: '${ $item }'
      output: {as: '$input + {answers: .}'}
  - pause: {if: .pause, wait: P1D}
  - tax: {set: '.total += $env.VAT'}
---
{document: {dsl: 1.0.3, namespace: t, name: private, version: 1.0.0}, do: [a: {set: .}]}
---
document: {dsl: 1.0.3, namespace: t, name: raw, version: 1.0.0, metadata: {sidestep.dev/env: {SHOP: null}, sidestep.dev/channel: {history: {data: true}}}}
do:
  - race: {fork: {compete: true, branches: [a: {set: '{} + 1'}, b: {wait: PT0.01S}]}}
  - charge: {call: http, with: {method: post, endpoint: '${ $env.SHOP }', body: {amount: 30, at: '${ now }'}}}
  - a: {call: http, with: {method: get, endpoint: '${ $env.SHOP }', output: raw}}
`

func TestRunsAreCaptured(t *testing.T) {
	t.Parallel()
	var seen sync.Map
	shop := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		item := string(must(io.ReadAll(r.Body)))
		w.Header().Set("Content-Type", "application/json")
		switch _, again := seen.LoadOrStore(item, true); {
		case item == "":
			fmt.Fprint(w, `{"b": 1, "a": 2}`)
			return
		case item == `"large"`:
			item = `"` + strings.Repeat("x", 1<<20) + `"`
		case item == `"broken"` && !again:
			w.WriteHeader(http.StatusInternalServerError)
		case strings.HasPrefix(item, `"busy`) && !again:
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		fmt.Fprintf(w, `{"item": %s, "echo": %q, "accessToken": "hush-of-the-shop"}`, item, r.Header.Get("X-Key"))
	}))
	t.Cleanup(shop.Close)
	dir, secrets := t.TempDir(), t.TempDir()
	for _, key := range []string{"t/bank/token", "t/my-shop/key"} {
		must(0, os.MkdirAll(filepath.Join(secrets, filepath.Dir(key)), 0o700))
		save(t, secrets, key, "hush-"+key)
	}
	deployed, file := t.TempDir(), filepath.Join(dir, "order.yaml")
	save(t, deployed, "order.yaml", capturedFlows)
	save(t, dir, "order.yaml", capturedFlows)
	d := startDispatcher(t, standalone.Config{Paths: []string{deployed}, Secrets: secrets, Env: map[string]string{"SHOP": shop.URL, "VAT": "19"}}, 3)
	run := func(flow, id, input, status string) {
		t.Helper()
		post(t.Context(), d.urls[flow], []byte(input), "Idempotency-Key", id)
		d.awaitStatus(flow, id, status)
	}

	run("order", "good", `{"items": ["busy1", "a", "busy2", "busy3"], "total": 100, "password": "hush", "<<": [" a\n", "010", "2030-01-01", 1e3, "null"]}`, "completed")
	if text := d.capture("good", file, dir); strings.Contains(text, "hush") || !strings.Contains(text, "total: 119") {
		t.Error(text)
	}
	run("raw", "raw", `{}`, "completed")
	d.capture("raw", file, dir)
	if said := d.sidestep("why", "raw"); !strings.Contains(said, "Expression failed") {
		t.Errorf("why hides the mistake in a competing branch: %s", said)
	}
	if said := d.sidestep("capture", "raw", "--workflow", file, "-o", file); !strings.Contains(said, "would overwrite") {
		t.Fatal(said)
	}
	run("order", "redriven", `{"items": ["broken", "b", "c"]}`, "dead")
	d.sidestep("dead", "redrive", "order")
	d.awaitStatus("order", "redriven", "completed")
	d.capture("redriven", file, dir)
	run("order", "waits", `{"items": ["a"], "pause": true}`, "unfinished")
	await.For(t, "a case that waits", func() bool { return strings.Contains(d.capture("waits", file, dir), "waiting: [pause]") })
	run("order", "dead", `{"items": ["a"], "total": "100"}`, "dead")
	dead := d.capture("dead", file, dir)
	mustPass(t, dir)

	save(t, dir, "order.yaml", strings.Replace(capturedFlows, ".total +=", ".total |= (. // 0 | tonumber) +", 1))
	save(t, dir, "dead.test.yaml", dead[:strings.Index(dead, "expect:")]+"expect: {outputHas: {total: 119}}")
	mustPass(t, dir)

	save(t, dir, "order.yaml", strings.Replace(capturedFlows, "amount: 30", "amount: 3000", 1))
	if _, out := runAll(t, filepath.Join(dir, "raw.test.yaml")); !strings.Contains(out, "body.amount: got 3000, want 30") {
		t.Errorf("another request goes unnoticed: %s", out)
	}

	run("order", "large", `{"items": ["large"]}`, "completed")
	run("private", "private", `{}`, "completed")
	for id, want := range map[string]string{"large": "history has cut", "private": "{history: {data: true}}", "unknown": "never accepted"} {
		if said := d.sidestep("capture", id, "-o", "-"); !strings.Contains(said, want) {
			t.Errorf("%s: got %.300s, want %s", id, said, want)
		}
	}
}
