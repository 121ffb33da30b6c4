package main

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

func TestQuota_RefusesCompressedInputsOfAFullNamespace(t *testing.T) {
	t.Parallel()
	i := install(t, "{apiVersion: v1, kind: ConfigMap, metadata: {name: config-sidestep}, data: {quotas: 'payloads: 1Mi'}}\n"+
		workflowYAML("film", "sidestep.dev/keep: reference", "do: [a: {wait: PT1H}]"), "")
	i.start(t)
	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	_, _ = z.Write(make([]byte, 700<<10))
	_ = z.Close()
	await.For(t, "a refusal", func() bool {
		status, text := ask(http.MethodPost, "http://"+i.listen+"/default/film", packed.Bytes(), "Content-Type", "video/mp4", "Content-Encoding", "gzip")
		return status == http.StatusServiceUnavailable && strings.Contains(text, "payloads of namespace")
	})
}

func TestNamespaces_ANoisyOneTakesNothingFromAQuietOne(t *testing.T) {
	if os.Getenv("SIDESTEP_LONG") == "" {
		t.Skip("fills every shared store: make test-long")
	}
	const quietRuns, definitions = 20, 100
	var sinkIsUp atomic.Bool
	var delivered sync.Map
	s := startPlainServer(t, func(w http.ResponseWriter, r *http.Request, _ int) bool {
		down := r.URL.Path == "/dead" || r.URL.Path == "/sink" && !sinkIsUp.Load()
		if down {
			w.WriteHeader(http.StatusServiceUnavailable)
		} else if r.URL.Path == "/sink" {
			delivered.Store(r.Header.Get("Ce-Id"), true)
		} else if r.URL.Path == "/film" {
			_, _ = w.Write(make([]byte, 10<<20))
			return true
		}
		return down
	})
	file := "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: config-sidestep}\ndata:\n  quotas: 'payloads: 20Mi'\n  run-history: 'maxBytes: 40Mi'\n" +
		"  claim-check: 'store: nats://claims?max-bytes=134217728'\n" +
		"  backend: nats\n  nats: '{url: \"nats://" + brokertest.Start(t).Address + "\", maxBytes: 192Mi, streams: 1}'\n"
	author := func(namespace, name, metadata, tasks string) {
		file += strings.Replace(workflowYAML(name, metadata, "do: ["+tasks+"]"), "default", namespace, 1)
	}
	sink := func(path string) string { return "sidestep.dev/lifecycle: {uri: '" + s.url() + path + "'}" }
	limited := "a: {metadata: {sidestep.dev/limit: {name: l, by: '${ $workflow.id }', rate: 1/h}}, " + s.post("echo", ".") + "}"
	author("quiet", "echo", sink("sink"), limited)
	author("noisy", "echo", sink("dead"), limited)
	author("noisy", "film", "sidestep.dev/keep: reference", "a: {wait: PT1H}")
	author("quiet", "film", "sidestep.dev/keep: reference", "a: {wait: PT1H}")
	author("noisy", "hoard", "", "a: {for: {in: '${ [range(15)] }'}, do: [b: {metadata: {sidestep.dev/keep: reference}, "+s.post("film", "1")+"}]}")
	author("noisy", "loop", "sidestep.dev/channel: {history: {data: true}}", "a: {for: {in: '${ [range(200)] }'}, do: [b: {"+s.post("echo", ".")+"}]}")
	for n := range definitions {
		author("noisy", fmt.Sprint("large", n), "", fmt.Sprintf("a: {set: {rows: %s%d}}, b: {set: {}}", strings.Repeat("x", 100_000), n))
	}
	i := install(t, file, "")
	i.env = podEnvironment
	i.start(t)
	var watching sync.WaitGroup
	t.Cleanup(watching.Wait)
	process := i.cmd.Process
	watching.Go(func() {
		for sleep.For(t.Context(), 20*time.Millisecond) {
			if peakOf(process.Pid) > podLimit {
				_ = process.Kill() // simulate the pod's OOM kill
			}
		}
	})

	api, item := adminapi.Client{URL: "http://" + i.admin}, fmt.Appendf(nil, "%q", strings.Repeat("x", 16_000))
	post := func(times int, path string, headers ...string) {
		for range times {
			headers := append([]string{"Content-Type", "application/json", "Prefer", "wait=100"}, headers...)
			if status, text := ask(http.MethodPost, "http://"+i.listen+path, item, headers...); status != http.StatusOK {
				t.Errorf("%s answers %d %.200s", path, status, text)
				return
			}
		}
	}
	awaitHistory := func(namespace, flow string, want int) {
		await.For(t, "the history of "+namespace+"/"+flow, func() bool {
			i.alive(t)
			runs, _ := api.Summaries(t.Context(), adminapi.Choice{Namespace: namespace, Flow: flow}, adminapi.RunFilter{Statuses: []history.Status{history.Completed}})
			return len(runs) == want
		})
	}
	post(1, "/quiet/echo", "Idempotency-Key", "quiet")

	// A viewer requests runs of 8 MiB, and never reads the responses.
	for n := range 4 {
		post(1, "/noisy/loop", "Idempotency-Key", "nightly")
		awaitHistory("noisy", "loop", n+1)
	}
	if found, err := api.Recorded(t.Context(), adminapi.Choice{ID: "nightly"}, true); len(found.Runs) != 4 || found.More {
		t.Errorf("the pages have %d of 4 runs: %v", len(found.Runs), err)
	}
	view := func() {
		for n := range 100 {
			conn, err := net.Dial("tcp", i.admin)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { conn.Close() })
			path := []string{adminapi.RecordedPath, adminapi.WhyPath}[n%2]
			fmt.Fprintf(conn, "GET %s?namespace=noisy&id=nightly&data=true HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n", path)
		}
	}
	view()

	// A sender posts data of unknown length and highly compressed data, and starts runs whose sink is down.
	resp, err := http.Post("http://"+i.listen+"/noisy/film", "video/mp4", io.MultiReader(bytes.NewReader(make([]byte, 21<<20))))
	if err != nil {
		t.Fatal(err)
	}
	if resp.Body.Close(); resp.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("a body beyond the quota gets %s", resp.Status)
	}
	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	_, _ = z.Write(make([]byte, 100<<20))
	_ = z.Close()
	var senders sync.WaitGroup
	for range 10 {
		senders.Go(func() { post(10*quietRuns, "/noisy/echo") })
	}
	ask(http.MethodPost, "http://"+i.listen+"/noisy/film", packed.Bytes(), "Content-Type", "video/mp4", "Content-Encoding", "gzip")
	senders.Wait()
	await.For(t, "the inflating input to be a dead letter", func() bool {
		letters, _ := api.DeadLetters(t.Context(), adminapi.Choice{Namespace: "noisy"}, false)
		return len(letters) == 1 && strings.Contains(letters[0].Reason, "quotas.payloads")
	})

	// Run workflows with large definitions, to push the run history over its size limit.
	for n := range definitions {
		post(1, fmt.Sprint("/noisy/large", n))
	}
	await.For(t, "the noisy namespace to lose history", func() bool {
		reach, _ := api.Reach(t.Context(), adminapi.Choice{Namespace: "noisy"})
		return !reach.Trimmed.IsZero()
	})
	for _, name := range []string{"sidestep_lifecycle_events_lost_total", "sidestep_admin_requests_refused_total"} {
		await.For(t, name+" to rise", func() bool { return i.metric(t, name) != "0" })
	}

	// One run tries to keep more responses than fit in the payload store. It holds its files while its answer waits for room.
	ask(http.MethodPost, "http://"+i.listen+"/noisy/hoard", item, "Content-Type", "application/json")
	await.For(t, "the run to stand still", func() bool { return i.stderr.count("noisy/hoard has not answered") > 0 })

	view()
	post(quietRuns-1, "/quiet/echo")
	awaitHistory("quiet", "echo", quietRuns)
	// This comes after the runs, because a namespace that has used half of its own quota gets no more answers.
	if status, text := ask(http.MethodPost, "http://"+i.listen+"/quiet/film", make([]byte, 15<<20), "Content-Type", "video/mp4"); status != http.StatusAccepted {
		t.Errorf("the quiet namespace cannot store a payload: %d %s", status, text)
	}
	if found, err := api.Recorded(t.Context(), adminapi.Choice{Namespace: "quiet", ID: "quiet"}, true); len(found.Runs) == 0 {
		t.Errorf("the quiet namespace cannot read its runs: %v %s", err, found.Reach.Away)
	}
	sinkIsUp.Store(true)
	await.For(t, "the start and end of each quiet run", func() bool {
		events := 0
		for range delivered.Range {
			events++
		}
		return events == 2*quietRuns
	})
	await.For(t, "the run to fail for lack of room", func() bool { return i.stderr.count("failed for good, as step hoard of noisy/hoard") > 0 })
	i.alive(t)
	t.Logf("the dispatcher has had %d MiB at most", peakOf(process.Pid))
}
