package main

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"

	"github.com/chromedp/chromedp"
)

func TestALinksPageShowsItsTextAsTextAndAButtonForEachChoice(t *testing.T) {
	const text = `Order 7 for 1,500 € </blockquote><form><button>forged</button></form><img src=x>`
	links, shipped := make(chan string, 8), make(chan string, 8)
	steps := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/ship" {
			shipped <- r.Header.Get("Ce-Answer")
			return
		}
		w.Header().Set("Sidestep-Answer-Choices", "approved, refused")
		w.Header().Set("Sidestep-Answer-Text", url.PathEscape(text))
		w.WriteHeader(http.StatusAccepted)
		links <- r.Header.Get("Ce-Answerlink")
	}))
	t.Cleanup(steps.Close)
	s, tab := visitFlows(t, flows+`---
apiVersion: v1
kind: Service
metadata: {name: approve, annotations: {sidestep.dev/answers-within: 1h, sidestep.dev/address: "`+steps.URL+`"}}
---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: order}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel}
  steps: [{ref: {apiVersion: v1, kind: Service, name: approve}}, {uri: "`+steps.URL+`/ship"}]
`)
	next := func(from chan string) string {
		t.Helper()
		select {
		case got := <-from:
			return got
		case <-tab.Done():
			t.Fatal("a step was not called")
			return ""
		}
	}
	if err := s.post(t.Context(), "default/order-kn-sequence-0", "7", "order", `{}`); err != nil {
		t.Fatal(err)
	}
	link := next(links)
	do(t, tab, click(boxOf("default/order-kn-sequence-0")), says(`[data-key="waits"]`, "1 event waits for its late answer"))

	person, cancel := chromedp.NewContext(tab)
	defer cancel()
	var elements string
	do(t, person, chromedp.Navigate(link), says("blockquote", text),
		evaluate(&elements, `[...document.querySelectorAll("button, img")].map(e => e.textContent).join()`))
	if elements != "approved,refused" {
		t.Errorf("the page has the buttons and images %q", elements)
	}
	if _, err := chromedp.RunResponse(person, chromedp.Click(chromedp.CSS("form:last-child button"))); err != nil {
		t.Fatal(err)
	}
	do(t, person, says("main", "the flow goes on"))
	if got := next(shipped); got != "refused" {
		t.Errorf("the order has gone on as %q", got)
	}
}
