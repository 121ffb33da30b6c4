package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// orders defines flows in which a pricing step changes the event ID. An order then waits for approval, or fails to be charged.
const orders = `apiVersion: v1
kind: Service
metadata: {name: approve, annotations: {sidestep.dev/address: "%[2]s", sidestep.dev/answers-within: 72h}}
---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: order}
spec: {steps: [{uri: %[1]s/price}, {ref: {apiVersion: v1, kind: Service, name: approve}}, {uri: %[1]s/print}]}
---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: bill}
spec:
  steps:
  - uri: %[1]s/price
  - {uri: %[1]s/chargeCard, delivery: {retry: 5, backoffPolicy: exponential, backoffDelay: PT1H}}
  - uri: %[1]s/print
`

func TestAnOrderIsFoundAndCancelledByItsOwnIDAfterARestart(t *testing.T) {
	if testing.Short() {
		t.Skip("builds two programs")
	}
	w := &session{t: t, dir: t.TempDir(), ports: make(map[string]string)}
	steps := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/chargeCard" {
			rw.WriteHeader(http.StatusInternalServerError)
			return
		}
		r.Header.Set("ce-id", "priced-"+r.Header.Get("ce-id"))
		w.step(rw, r)
	}))
	t.Cleanup(steps.Close)
	links := make(chan string, 10)
	approve := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		links <- r.Header.Get("ce-answerlink")
		rw.WriteHeader(http.StatusAccepted)
	}))
	t.Cleanup(approve.Close)
	programs, err := build()
	if err != nil {
		t.Fatal(err)
	}
	w.sidestep = filepath.Join(programs, "sidestep")
	file, data, flows := filepath.Join(t.TempDir(), "flows.yaml"), t.TempDir(), fmt.Sprintf(orders, steps.URL, approve.URL)
	var running *exec.Cmd
	var events string
	restart := func() {
		t.Helper()
		if running != nil {
			running.Process.Signal(os.Interrupt)
			running.Wait()
		}
		if err := os.WriteFile(file, []byte(flows), 0o600); err != nil {
			t.Fatal(err)
		}
		running = exec.Command(filepath.Join(programs, "dispatcher"), "standalone", "-f", file, "--listen", "127.0.0.1:0",
			"--admin", "127.0.0.1:0", "--data", data, "--output", "json", "--log-format", "json")
		w.admin, w.url = "", ""
		w.start(running)
		events, _, _ = strings.Cut(w.url, "/default/")
	}
	gone := func(path string) {
		t.Helper()
		resp, err := http.Get(events + path)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if text, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusGone || !strings.Contains(string(text), "cancelled") {
			t.Errorf("%s is answered %s: %s", path, resp.Status, text)
		}
	}
	const token = "a-token-that-is-long-enough"
	restart()
	w.url = events + "/default/order-kn-sequence-0"
	w.postWith("order-1", `{"total":1500}`, "Sidestep-Token", token)
	link := <-links
	w.until("for the late answer of approve", "why order-1")
	w.types("why order-1")
	w.url = events + "/default/bill-kn-sequence-0"
	w.post("bill-1")
	w.until("its next attempt", "runs bill")

	restart()
	w.until("1 run waits for a late answer", "flows order")
	w.types("runs")
	w.types("why order-1")
	w.types("why bill-1")
	w.types("joins list --id order-1")
	w.until(`{"total":1500}`, "capture order-1 -o -")
	w.answers("cancel order-1", "n\n")
	w.answers("cancel order-1", "y\n")
	w.types("why order-1")
	w.types("joins list")

	flows = regexp.MustCompile(`.*chargeCard.*\n`).ReplaceAllString(flows, "")
	restart()
	gone(link[strings.Index(link, "/_answer/"):])
	gone("/answers/default/" + token)
	w.types("why order-1")
	w.types("why bill-1")

	text := regexp.MustCompile(`\d+ [A-Z][a-z][a-z] \d\d:\d\d *`).ReplaceAllString(w.transcript.String(), "DD Mon HH:MM ")
	w.transcript.Reset()
	w.transcript.WriteString(regexp.MustCompile(`in (\d+ h|TIME)`).ReplaceAllString(text, "in TIME"))
	w.compare("runs.txt")

	w.url = events + "/default/order-kn-sequence-0"
	w.post("order-2")
	link = <-links
	w.until("for the late answer of approve", "why order-2")
	resp, err := http.Post(link+"?answer=approved", "", nil)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	w.until("order-2 is completed", "why order-2")
	w.transcript.Reset()
	if w.types("why order-2"); strings.Count(w.transcript.String(), "order-2 is ") != 1 {
		t.Errorf("an approved order is more than one run:\n%s", &w.transcript)
	}
}
