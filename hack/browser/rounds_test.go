package main

import (
	"testing"

	"github.com/chromedp/chromedp"
)

// pagesWorkflow gives 200 pages to Sequences. Only page 187 gets to the step "ship".
const pagesWorkflow = `
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: page, namespace: shop}
spec: {steps: [{uri: "STEPS/read"}]}
---
document:
  dsl: '1.0.3'
  namespace: shop
  name: checkout
  version: '1.0.0'
  metadata:
    sidestep.dev/targets:
      page: {ref: {apiVersion: flows.knative.dev/v1, kind: Sequence, name: page}}
      orders: {ref: {apiVersion: flows.knative.dev/v1, kind: Sequence, name: orders}}
do:
  - pages:
      metadata: {sidestep.dev/parallel: 8}
      for: {in: '${ [range(200) | "<b>leaf-\(.)"] }'}
      do:
        - read: {if: $index != 187, call: event, with: {target: page, event: {type: page}}}
        - order: {if: $index == 187, call: event, with: {target: orders, event: {type: page}}}
`

func TestAFailedRoundIsNamedOnOneScreenAndRedrivenByOneClick(t *testing.T) {
	s, tab := visitFlows(t, pagesWorkflow+"---"+flows, "--show-payloads")
	s.broken.Store(true)
	if err := s.checkOut(t.Context(), 1, 7, "credit", "40"); err != nil {
		t.Fatal(err)
	}
	do(t, tab, chromedp.EmulateViewport(1240, 860), goTo("#event?id=order-1"), says(".failed-round", "pages[187]"), says(".failed-round", "leaf-187"), says(".fates", "answered 422"),
		says(".way > .lanes .fold > summary", "inner run of pages[187]"), until(`document.documentElement.scrollHeight <= innerHeight`),
		click(`[data-key="rounds"] > summary`), until(`document.documentElement.scrollHeight > 4 * innerHeight`))
	s.broken.Store(false)
	do(t, tab, click(".remedy .main"), says(".fate", "completed"), until(`!document.querySelector(".failed-round")`))
}
