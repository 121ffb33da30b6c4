package main

import (
	"testing"

	"github.com/chromedp/chromedp"
)

const quoting = `---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: quote, namespace: shop}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel}
  steps: [{uri: "STEPS/price"}]
`

func TestThePageSendsAnEventAndShowsWhatCameBack(t *testing.T) {
	s, tab := visitFlows(t, flows+quoting)
	open := func(flow string) action {
		return chromedp.Steps(click(`[data-do="post"][data-flow="Sequenceshop/`+flow+`"]`), click(`[data-send="shop/`+flow+`-kn-sequence-0"]`))
	}
	send, result := click(`.send [name="send"]`), `.send [role="status"]`
	do(t, tab, open("quote"), chromedp.SendKeys(chromedp.CSS(`.send [name="data"]`), "<b>a/b</b>"), send,
		says(result, "Answered after"), says(result, "type: hello"), says(result, "<b>a/b</b>"),
		chromedp.SendKeys(chromedp.CSS(`.send [name="attributes"]`), "Wrong "), send, says(result, "is no attribute"),
		click(`.send .plain`), until(`!document.querySelector(".send")`))
	do(t, tab, open("orders"), send, says(result, "without an answer"))
	s.broken.Store(true)
	do(t, tab, send, says(result, "ship: answered 422"), says(result, "no such street: <b>Elm</b>"))
}
