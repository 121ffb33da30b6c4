package main

import (
	_ "embed"
	"flag"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

//go:embed testdata/order.yaml
var orderWorkflow string

var screenshots = flag.String("screenshots", "", "`FOLDER` for pictures of the workflow")

func taskBox(path string) string { return fmt.Sprintf(`.task[data-task=%q]`, path) }

// has waits until exactly the given tasks, in definition order, match a selector.
func has(selector, paths string) action {
	return until(fmt.Sprintf(`[...document.querySelectorAll(%q)].map(e => e.dataset.task).join(" ") === %q`, ".task"+selector, paths))
}

// line waits until the edge between two top-level tasks is drawn as taken, or as not taken.
func line(from, to int, taken bool) action {
	return until(fmt.Sprintf(`document.querySelector('[data-line="%d %d read"]')?.matches(".direct") === %t`, from, to, taken))
}

// flaws is a script that lists the layout problems of the workflow diagram.
const flaws = `(() => {
	const boxes = [...document.querySelectorAll(".task")].map(e => ({ e, path: e.dataset.task, at: e.getBoundingClientRect() }))
	const all = boxes.length === 30 ? [] : [boxes.length + " tasks"]
	const picture = document.querySelector(".picture")
	if (document.documentElement.scrollWidth > innerWidth || picture.scrollWidth > picture.clientWidth) all.push("it scrolls sideways")
	const covers = (at, x, y, inset) => x > at.left + inset && x < at.right - inset && y > at.top + inset && y < at.bottom - inset
	const origin = picture.querySelector("svg").getBoundingClientRect()
	const points = [...picture.querySelectorAll("path.way")].flatMap(p => Array.from({ length: p.getTotalLength() / 24 }, (_, i) => p.getPointAtLength(24 * i + 12)))
	const light = color => color.match(/\d+/g).slice(0, 3).reduce((sum, n) => sum + +n, 0) / 3
	boxes.forEach(({ e, path, at }, i) => {
		const name = e.querySelector("b")
		if (name.scrollWidth > name.clientWidth || e.scrollHeight > e.clientHeight + 1) all.push(path + " is cut")
		if (boxes.slice(0, i).some(({ at: b }) => at.left < b.right && b.left < at.right && at.top < b.bottom && b.top < at.bottom)) all.push(path + " covers another task")
		if (points.some(p => covers(at, origin.x + p.x, origin.y + p.y, 2))) all.push("a line crosses " + path)
		if (Math.abs(light(getComputedStyle(name).color) - light(getComputedStyle(e).backgroundColor)) < 120) all.push(path + " is faint")
	})
	return all
})()`

func TestAWorkflowIsDrawnWithItsRuns(t *testing.T) {
	s, tab := visitFlows(t, orderWorkflow)
	order := func(id, input, wait string, want int) {
		t.Helper()
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, s.events+"/shop/order", strings.NewReader(input))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Idempotency-Key", id)
		req.Header.Set("Prefer", wait)
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		if resp.Body.Close(); resp.StatusCode != want {
			t.Fatalf("%s is answered %s", id, resp.Status)
		}
	}
	order("large", `{"total": 5000}`, "", http.StatusAccepted)
	order("larger", `{"total": 9000}`, "", http.StatusAccepted)
	order("small", `{"total": 20}`, "wait=60", http.StatusOK)
	s.broken.Store(true)
	order("refused", `{"total": 200}`, "wait=60", http.StatusBadGateway)
	order("urgent", `{"total": 0, "urgent": true}`, "wait=60", http.StatusBadGateway)

	readable := func(name string) {
		t.Helper()
		for _, look := range []struct {
			scheme string
			width  int64
		}{{"light", 360}, {"dark", 1180}, {"dark", 390}, {"light", 1180}} {
			var found []string
			do(t, tab, emulateScheme(look.scheme), chromedp.EmulateViewport(look.width, 800),
				until(`Math.abs(document.querySelector(".picture svg").clientWidth - document.querySelector(".picture").clientWidth) < 12`), evaluate(&found, flaws))
			if len(found) > 0 {
				t.Errorf("%s, %v: %s", name, look, strings.Join(found, "; "))
			}
			if *screenshots != "" {
				var png []byte
				do(t, tab, into(&png, chromedp.FullScreenshot(100)))
				if err := os.WriteFile(filepath.Join(*screenshots, fmt.Sprintf("%s-%s-%d.png", name, look.scheme, look.width)), png, 0o600); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	const dead = "deliver/catch/<b>urgent/ship"
	do(t, tab, says(".about", "Workflow in shop"), has(".has-runs", "approval/remind/patience approval/expire "+dead),
		says(taskBox("approval/expire"), "2 wait"), says(taskBox(dead), "1 dead letter"), says(taskBox("deliver/catch/<b>urgent"), "<b>urgent"),
		until(`fetch("/api/v1/workflows").then(r => r.text()).then(text => text.includes("approval") && !/SECRET|127\.0\.0\.1|\$context/.test(text))`))
	readable("all")
	do(t, tab, click(taskBox("approval/expire")), says("#title", "2 unfinished runs"), says(".runs li", "its time at tasks approval/remind/patience, approval/expire"),
		click(".runs a"), says(".fate", "waiting"), has(".has-runs", "approval/remind/patience approval/expire"), line(2, 3, true), line(3, 4, false))

	do(t, tab, goTo("#event?id=small"), says(".fate", "completed"), has(".has-runs", ""), says(taskBox("price/quote"), "3 times"), says(taskBox("track"), "twice"),
		has(`.lit[data-task$="notify"]`, "deliver/prepare/notify"), has(`:not(.lit)[data-task^="price"]`, "price/discount"),
		line(2, 4, true), line(2, 3, false), line(2, 6, false), line(9, 7, true), line(12, 13, true))

	do(t, tab, goTo("#event?id=refused"), has(".level2", "deliver/catch/refuse"), says(taskBox("deliver/catch/refuse")+" q", "Not delivered"), line(6, 7, false))

	do(t, tab, goTo("#event?id=urgent"), says(".fates", "at task "+dead+" of order"), has(".level2", dead), has(".level1", "deliver/prepare/parcel/ship"),
		says(taskBox(dead)+" q", "Answered 422: no such street: <b>Elm</b>"), line(2, 6, true), line(2, 4, false),
		until(`!document.querySelector('[data-line="0 1 deliver/prepare/invoice"]').matches(".direct")`)) // not taken, because the enclosing fork failed
	readable("dead")

	order("again", `{"total": 0}`, "wait=60", http.StatusBadGateway) // start another run, because rates cover only the last minute
	do(t, tab, goTo("#flows"), says(taskBox("check"), "/min"), says(taskBox("deliver/prepare/parcel/ship"), "failed"),
		click(`[data-do="tasks"]`), has("", ""))
}
