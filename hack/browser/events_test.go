package main

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
)

// The event list can load further pages, and can be filtered by flow and time.
func TestTheListOfEventsGoesOnWithOlderOnes(t *testing.T) {
	s, tab := visit(t)
	post(t, s, "the-first", "a lamp")
	// Events are listed by their last call, so the first must end before the others begin.
	do(t, tab, click(`nav a[href="#events"]`), says(".event", "completed"))
	for i := range 60 {
		if err := s.post(t.Context(), "shop/notify-kn-parallel", fmt.Sprint("note-", i), "order", "a lamp"); err != nil {
			t.Fatal(err)
		}
	}
	listed := func(n int) action {
		return until(fmt.Sprintf(`document.querySelectorAll(".event").length === %d`, n))
	}
	do(t, tab, listed(50), says(".event .in", "notify"), says(".legend", "stored first"),
		click(".pages a"), listed(11), says(".event", "the-first"), says(".event .in", "orders"), says("h1", "Events before"),
		says(".pages", "Newest"), click(".pages a"), listed(50), says("h1", "Last events"),
		choose(`[data-look="flow"]`, "shop/orders"), says("h1", "1 event found"), says(".event", "the-first"),
		choose(`[data-look="before"]`, "2020-01-31T14:05:30"), says("#view", "No such event is remembered"))
}

// choose sets a form field as a user would.
func choose(selector, value string) action {
	return chromedp.Evaluate[chromedp.Void](fmt.Sprintf(`{
		const field = document.querySelector(%q)
		field.value = %q
		field.dispatchEvent(new Event("change", { bubbles: true }))
	}`, selector, value))
}

// With no events yet, the page shows a command that posts the first one. That command must work.
func TestAFirstEventIsAtHand(t *testing.T) {
	s, tab := visit(t)
	var command string
	do(t, tab, click(`nav a[href="#events"]`), says("#view", "A first event"), into(&command, chromedp.Text(chromedp.CSS(".post pre"))))
	run := func(id string) {
		if out, err := exec.CommandContext(t.Context(), "sh", "-c", strings.Replace(command, "ce-id: 1", "ce-id: "+id, 1)).Output(); err != nil || !strings.Contains(string(out), " 202 ") {
			t.Fatalf("%s\nanswers %q, %v", command, out, err)
		}
	}
	run("by-hand")
	do(t, tab, says(".event", "by-hand"), click(`nav a[href="#flows"]`), click(`[data-do="post"][data-flow="Brokermedia/studio"]`),
		says(".post code", s.events+"/media/studio-kn-broker"), into(&command, chromedp.Text(chromedp.CSS(".post pre"))),
		click(`[data-do="copy"]`), says(`[data-do="copy"]`, "Copied"))
	run("a-picture") // the command shown for the Broker must post an event that a Trigger matches
	for end := time.Now().Add(20 * time.Second); s.calls("thumb") == 0; time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("no Trigger wants the event of\n%s", command)
		}
	}
	do(t, tab, chromedp.KeyEvent("\x1b"), until(`!document.querySelector(".post")`))
}
