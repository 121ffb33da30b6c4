package main

import (
	"testing"

	"github.com/chromedp/chromedp"
)

func TestARunIsListedAndCancelledOnThePage(t *testing.T) {
	s, tab := visitFlows(t, flows)
	do(t, tab, click(boxOf("shop/orders-kn-sequence-1")), click(`[data-what="pause"][data-step]`), says(".box", "paused"))
	for _, id := range []string{"order-1", "order-2"} {
		if err := s.post(t.Context(), "shop/orders-kn-sequence-0", id, "order", "a lamp"); err != nil {
			t.Fatal(err)
		}
	}
	do(t, tab, says(".details a", "Its waiting runs"), click(`nav a[href="#runs"]`), says("#title", "2 unfinished runs"), says(".runs li", "the step to resume"),
		click(`[data-do="cancel"][data-id="order-1"]`), says("#question-text", "Cancel order-1?"), click("#question-yes"),
		says("#note-text", "order-1 is cancelled"), says("#title", "1 unfinished run"),
		chromedp.Evaluate[chromedp.Void](`location.hash = "#event?id=order-1"`), says(".fate", "cancelled"))
}
