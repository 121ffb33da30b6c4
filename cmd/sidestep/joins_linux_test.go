package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// This test follows docs/flows/joins.md. To keep joins waiting, it pauses one branch and never sends order.packed.
func TestWaitsOfJoinsAreShownAndEnded(t *testing.T) {
	if testing.Short() {
		t.Skip("builds two programs")
	}
	w := &session{t: t, dir: t.TempDir(), ports: make(map[string]string)}
	steps := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/price" || r.URL.Path == "/stock" {
			w.step(rw, r)
		}
	}))
	t.Cleanup(steps.Close)
	page := openPage(t, "../../docs/flows/joins.md")
	flows := page.block("yaml") + "---\n" + page.block("yaml") +
		"---\n{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {name: s}, spec: {steps: [{uri: 'http://127.0.0.1:9201'}]}}\n"
	w.run(strings.ReplaceAll(flows, "http://127.0.0.1:9201", steps.URL))
	events, port := strings.TrimSuffix(w.url, "s-kn-sequence-0"), steps.URL[strings.LastIndexByte(steps.URL, ':'):]

	w.url = events + "quote-kn-parallel"
	w.until("is paused", "pause quote "+port+"/stock")
	w.post("q-1")
	w.until("in the join of quote, for stock", "why q-1")
	w.until("sidestep joins release default/quote --id q-1", "why q-1")
	w.until("goes on", "resume quote")
	w.until("q-1 is completed", "why q-1")
	w.until("/offer", "why q-1")

	w.url = events + "shop-kn-broker"
	for _, order := range []string{"4711", "4712"} {
		w.postWith("paid-"+order, "{}", "ce-type", "order.paid", "ce-orderid", order)
	}
	w.until("only order.paid has come with orderid 4711", "why paid-4711")
	w.until("only order.paid has come with orderid 4712", "why 4712") // 4712 is a join key, not an event ID
	w.until("say which waits", "joins drop shop")
	commands := strings.Split(strings.TrimSpace(page.block("sh")), "\n")
	for i, says := range []string{"4711  has order.paid, waits for order.packed until", "1 wait is released", "no such wait"} {
		line, _, _ := strings.Cut(strings.TrimPrefix(commands[i], "sidestep "), "#")
		w.until(says, line)
	}
	w.until("paid-4711 is completed", "why paid-4711")
	w.until("1 wait is dropped", "joins drop default/shop ship --id paid-4712")
	w.until("ship joins order.paid, order.packed by orderid within 24 h; 0 keys wait", "joins list shop")
}
