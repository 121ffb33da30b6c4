package main

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

func boxOf(step string) string { return `.box[data-step="` + step + `"]` }

// A step's details include charts of its last hour. The test fetches /metrics, which samples the backlog and saves a minute's wait.
func TestAStepShowsItsLastHour(t *testing.T) {
	s, tab := visit(t)
	s.broken.Store(true)
	post(t, s, "order-1", "a lamp")
	ship, price := boxOf("shop/orders-kn-sequence-2"), boxOf("shop/orders-kn-sequence-1")
	do(t, tab, says("#dead-count", "1"), click(ship), says(".hour li:nth-child(1)", "1 a minute at most"), says(".hour li:nth-child(2)", "1 a minute at most"),
		until(`document.querySelectorAll(".hour .failed rect").length === 1`),
		click(price), says(".hour li:nth-child(2)", "none"), click(`[data-what="pause"]`), says(price, "paused"))
	post(t, s, "order-2", "a lamp")
	do(t, tab, says(price, "1 waits"))
	resp, err := http.Get(s.page + "metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if _, err := io.Copy(io.Discard, resp.Body); err != nil {
		t.Fatal(err)
	}
	do(t, tab, says(".hour li:nth-child(3)", "1 at most, 1 now"), chromedp.WaitVisible(chromedp.CSS(".hour .lag rect")))
}

// shadowed is YAML for a step whose events are also copied to a shadow service, and for Triggers that all call the same address.
const shadowed = `---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: photos, namespace: media}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel}
  steps: [{ref: {apiVersion: v1, kind: Service, name: resize}}]
---
apiVersion: v1
kind: Service
metadata: {name: resize, namespace: media, annotations: {sidestep.dev/address: "STEPS", sidestep.dev/shadow: "STEPS/ship"}}
spec: {ports: [{port: 80}]}
---
apiVersion: eventing.knative.dev/v1
kind: Trigger
metadata: {name: archive, namespace: media}
spec: {broker: studio, filter: {attributes: {type: film}}, subscriber: {uri: "STEPS/thumb"}}
`

func TestAStepShowsItsShadow(t *testing.T) {
	s, tab := visitFlows(t, flows+shadowed)
	if err := s.post(t.Context(), "media/photos-kn-sequence-0", "photo-1", "picture", "a lamp"); err != nil {
		t.Fatal(err)
	}
	do(t, tab, click(boxOf("media/photos-kn-sequence-0")), says(".shadow", "all of its events, too"),
		says(".shadow", "1 event answered by both"), says(".shadow", "100 % differently"), says(".shadow td", "photo-1"))
}

func TestTriggersHaveTheirNamesAndFilters(t *testing.T) {
	_, tab := visitFlows(t, flows+shadowed)
	do(t, tab, says(boxOf("media/archive"), "archive"), says(boxOf("media/archive"), "type=film"), says(boxOf("media/thumb"), "type=picture"),
		click(boxOf("media/archive")), says(".details dd", "events with type=film"))
}

// For a step that hangs, the page shows which events it is processing, and for how long.
func TestAStepShowsWhatItWorksOn(t *testing.T) {
	s, tab := visit(t)
	s.hangs.Store(true)
	defer s.hangs.Store(false)
	post(t, s, "order-1", "a lamp")
	ship := boxOf("shop/orders-kn-sequence-2")
	do(t, tab, says(ship, "under way for"), click(ship), says(".running li", "order-1 for"), says(".running li", "its timeout ends in"))
	// The page must count the event at the step that is processing it, not at the first step, where it is stored.
	do(t, tab, says(".details dd", "1 event, the oldest for"), click(boxOf("shop/orders-kn-sequence-0")), says(".details dd", "1/min"),
		until(`!document.querySelector(".details").textContent.includes("1 event")`), click(ship), says(".running li", "order-1 for"))
	do(t, tab, click(".running a"), says(".fate", "under way"), says(".fates", "at ship"), says(".timeline", "has it now"), chromedp.NavigateBack(), says(".running li", "order-1"))
	s.hangs.Store(false)
	do(t, tab, until(`!document.querySelector(".running")`))
}

// The page lets the user retry events immediately, although their next attempt is an hour away.
func TestTryNowWhatWaitsAtAStep(t *testing.T) {
	s, tab := visitFlows(t, strings.ReplaceAll(flows, "retry: 1, backoffDelay: PT0.1S", "retry: 6, backoffDelay: PT1H"))
	s.unwell.Store(true)
	post(t, s, "order-1", "a lamp")
	post(t, s, "order-2", "a chair")
	now := `[data-what="try-now"]`
	do(t, tab, click(boxOf("shop/orders-kn-sequence-2")), says(now, "Try 2 events now"))
	s.unwell.Store(false)
	do(t, tab, click(now), until(`!document.querySelector('[data-what="try-now"]')`))
	wantCalls(t, s, "ship", 2)
}

// A single flow is not labeled "1 of 1". A dead letter shows its step's name, and the same reason as the command line does.
func TestThePageSaysThingsAsPeopleDo(t *testing.T) {
	s, tab := visitFlows(t, `
apiVersion: v1
kind: Service
metadata: {name: courier, namespace: shop, annotations: {sidestep.dev/address: "STEPS"}}
spec: {ports: [{port: 80}]}
---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: orders, namespace: shop}
spec: {steps: [{ref: {apiVersion: v1, kind: Service, name: courier}, uri: /ship}]}
`)
	s.broken.Store(true)
	post(t, s, "order-1", "a lamp")
	do(t, tab, says("h1", "The flow needs a look"), click(`nav a[href="#dead"]`), says(".letters .about", "courier"),
		until(`/^\d+\ss ago$/.test(document.querySelector(".letters time").textContent)`),
		until(`[...document.querySelectorAll(".letter dd")].some(e => e.textContent === "answered 422")`))
}
