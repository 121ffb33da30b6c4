package main

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

// lists waits until the list shows exactly the given runs.
func lists(ids string) action {
	return until(fmt.Sprintf(`[...document.querySelectorAll(".runs .id")].map(e => e.textContent).sort().join(" ") === %q`, ids))
}

func filter(name, value string) action {
	return until(fmt.Sprintf(`(e => e && (e.value = %q, e.dispatchEvent(new Event("change", { bubbles: true }))))(document.querySelector('[data-look=%q]'))`, value, name))
}

func goTo(address string) action {
	return chromedp.Evaluate[chromedp.Void](fmt.Sprintf("location.hash = %q", address))
}

func TestFinishedRunsAreFoundAndDrawnOnTheirOwnDefinition(t *testing.T) {
	s, tab := visitFlows(t, checkoutWorkflow+"---"+flows, "--show-payloads")
	ctx := t.Context()
	s.broken.Store(true)
	post(t, s, "unrecorded", "a lamp")
	if err := errors.Join(s.checkOut(ctx, 1, 7, "debit", "40"), s.checkOut(ctx, 2, 7, "expired", "40"),
		s.checkOut(ctx, 3, 8, "credit", "2500"), s.checkOut(ctx, 4, 8, "credit", "null")); err != nil {
		t.Fatal(err)
	}
	do(t, tab, goTo("#runs"), lists("order-1 order-2 order-3 order-4 unrecorded"), says(`[data-status="dead"]`, "2"), says("#title", "5 runs"),
		says(".versions", "checkout 1.0.0: 1"), says(".runs li", "its time at task review"), says(".reach", "History reaches back"),
		filter("period", "hour"), filter("label", "customer=7"), lists("order-1 order-2"),
		click(`[data-status="faulted"]`), lists("order-2"), says(".runs li", "Card declined"),
		until(`!document.querySelector(".chart .completed")`), click(".chart a"), until(`location.hash.includes("until=")`), lists("order-2"),
		filter("slower-than", "1h"), says("#title", "No such run"),
		goTo("#runs"), says(".heads", "State"), filter("ended", "hour"), lists("order-1 order-2 order-4"), filter("caught", "true"), lists("order-2"),
		click(".runs .id"), says(".fates", "Caught at task pay/charge: Answered 402"), until(`document.querySelector(".lanes ~ .recorded")`),
		goTo("#flows"), says(".flow", "backend embedded"), chromedp.SendKeys(chromedp.CSS("#find"), "order-3"), lists("order-3"),
		goTo("#flows?find=customer%3D7"), lists("order-1 order-2"), goTo("#flows?find=unrecorded"), lists("unrecorded"),
		goTo("#events?find=order-2"), says(".event.faulted .state", "faulted"))

	text, err := os.ReadFile(s.flowsFile())
	edited := strings.NewReplacer("'1.0.0'", "'1.1.0'", ".total / 5", "(.total // 0) / 5", "- ship:", "- send:").Replace(string(text))
	next := s.flowsFile() + ".next" // replace the file atomically: a briefly empty file would remove its flows
	if err := errors.Join(err, os.WriteFile(next, []byte(edited), 0o600), os.Rename(next, s.flowsFile())); err != nil {
		t.Fatal(err)
	}
	do(t, tab, goTo("#flows"), says(taskBox("send"), "send"), says(".versions", "checkout 1.0.0: 1"),
		goTo("#runs?find=order-1"), lists("order-1"), click(".runs .id"), has(".lit", "check pay pay/charge tax ship"),
		click(taskBox("pay/charge")), says(".attempts", "1. answered 500"), says(".attempts li:first-child", "2. answered 200"),
		says(".attempts pre", `"card": "debit"`), says(".attempts pre", "9007199254740993"),
		goTo("#event?id=order-2&task=pay/charge"), says(".fate.faulted", "faulted"), says(".attempts pre", "<b>expired</b>"),
		goTo("#event?id=order-4"), says(".remedy", "Input of tax"), says(".remedy pre", `"total": null`),
		click(".remedy [data-newest]"), says(".fate", "completed"), says(".facts", "checkout 1.1.0"), has(".lit", "check pay pay/charge tax send"),
		chromedp.EmulateViewport(360, 800), goTo("#runs"), says(`[data-status="completed"]`, "2"), until(`document.documentElement.scrollWidth <= innerWidth`))
}
