package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
)

// Paths of the programs, found or built once for all tests.
var chromium, dispatcher, sidecar string

func TestMain(m *testing.M) {
	chromium = findChromium()
	if chromium == "" {
		fmt.Println("no Chromium on PATH: the page is not tested (on Debian: apt-get install chromium)")
		return
	}
	folder, err := os.MkdirTemp("", "sidestep-browser-")
	if err == nil {
		dispatcher, err = build(context.Background(), folder, "dispatcher")
	}
	if err == nil {
		sidecar, err = build(context.Background(), folder, "sidecar")
	}
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	code := m.Run()
	os.RemoveAll(folder)
	os.Exit(code)
}

// visit starts a fresh dispatcher with steps, and opens its page in a browser.
func visit(t *testing.T, flags ...string) (*stage, context.Context) {
	t.Helper()
	return visitFlows(t, flows, flags...)
}

func visitFlows(t *testing.T, flows string, flags ...string) (*stage, context.Context) {
	t.Helper()
	s, ctx := openStage(t, flows, flags...)
	tab := openTab(ctx, t, chromedp.WithListener(func(event any) {
		switch e := event.(type) {
		case *network.EventRequestWillBeSent:
			if strings.HasPrefix(e.Request.URL, "http") && !strings.HasPrefix(e.Request.URL, s.page) {
				t.Errorf("the page calls another host: %s", e.Request.URL)
			}
		case *log.EventEntryAdded:
			// Browsers log every status of 400 or more as an error. Ignore the expected 502 of a failed flow.
			if e.Entry.Level == log.EntryLevelError && !(strings.Contains(e.Entry.URL, "/api/v1/send?") && strings.Contains(e.Entry.Text, "502")) {
				t.Errorf("the console says %s (%s)", e.Entry.Text, e.Entry.URL)
			}
		case *runtime.EventExceptionThrown:
			t.Errorf("a script of the page fails: %v", e.ExceptionDetails)
		}
	}))
	do(t, tab, chromedp.Navigate(s.page))
	return s, tab
}

// newStage starts a dispatcher with steps, and a browser with no page open.
func newStage(t *testing.T, flows string, flags ...string) (*stage, context.Context) {
	t.Helper()
	s, ctx := openStage(t, flows, flags...)
	return s, openTab(ctx, t)
}

// openStage starts a dispatcher with steps, and returns the context that bounds the test.
func openStage(t *testing.T, flows string, flags ...string) (*stage, context.Context) {
	t.Helper()
	// t.Context ends before cleanups run. Detach from it, so that the dispatcher can shut down gracefully.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), 5*time.Minute)
	t.Cleanup(cancel)
	s, err := open(ctx, dispatcher, t.TempDir(), flows, flags...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.close(); err != nil {
			t.Error(err)
		}
	})
	return s, ctx
}

func openTab(ctx context.Context, t *testing.T, options ...chromedp.ContextOption) context.Context {
	profile := t.TempDir()
	tab, stop := browse(ctx, chromium, profile, options...)
	t.Cleanup(func() {
		stop()
		// Retry the removal, because the browser's child processes outlive it for a moment and may still create files.
		for end := time.Now().Add(10 * time.Second); os.RemoveAll(profile) != nil && time.Now().Before(end); {
			time.Sleep(50 * time.Millisecond)
		}
	})
	return tab
}

func do(t *testing.T, tab context.Context, actions ...action) {
	t.Helper()
	if err := chromedp.Do(tab, actions...); err != nil {
		seen, _ := chromedp.Run(tab, chromedp.Text(chromedp.CSS("body")))
		t.Fatalf("%v; the page says:\n%s", err, seen)
	}
}

// evaluate stores the value of a JavaScript expression, or of the promise that it returns.
func evaluate[T any](result *T, expression string) action {
	return into(result, chromedp.Evaluate[T](expression, chromedp.EvalAwaitPromise))
}

// until waits until a JavaScript expression is true.
func until(condition string) action {
	return chromedp.Poll[chromedp.Void](condition, chromedp.WithPollingInterval(50*time.Millisecond), chromedp.WithPollingTimeout(time.Minute))
}

// says waits until an element that matches selector contains text.
func says(selector, text string) action {
	return until(fmt.Sprintf(`[...document.querySelectorAll(%q)].some(e => e.textContent.includes(%q))`, selector, text))
}

// click waits until an element is shown, enabled and not covered, and clicks it. It does so in one script: the
// page is live, and may move or replace the element between two commands to the browser.
func click(selector string) action {
	return until(fmt.Sprintf(`(e => {
		if (!e || e.disabled) return false
		e.scrollIntoView({ block: "center", inline: "center", behavior: "instant" })
		const [box] = e.getClientRects()
		const hit = box && document.elementFromPoint(box.x + box.width / 2, box.y + box.height / 2)
		if (!hit || !e.contains(hit)) return false
		e.focus()
		hit.dispatchEvent(new MouseEvent("click", { bubbles: true, cancelable: true }))
		return true
	})(document.querySelector(%q))`, selector))
}

// wantCalls waits until a step has received want events, and fails the test if it has received more.
func wantCalls(t *testing.T, s *stage, step string, want int) {
	t.Helper()
	for end := time.Now().Add(20 * time.Second); s.calls(step) < want && time.Now().Before(end); {
		time.Sleep(20 * time.Millisecond)
	}
	if n := s.calls(step); n != want {
		t.Errorf("step %s took %d events, want %d", step, n, want)
	}
}

func post(t *testing.T, s *stage, id, data string) {
	t.Helper()
	if err := s.post(t.Context(), "shop/orders-kn-sequence-0", id, "order", data); err != nil {
		t.Fatal(err)
	}
}

func TestFollowAnEvent(t *testing.T) {
	s, tab := visit(t)
	do(t, tab, says("h2", "orders"), says("h2", "studio"), says(".box", "price"))
	post(t, s, "order-1", "a lamp")
	do(t, tab,
		click(`nav a[href="#events"]`), says(".event", "order-1"),
		chromedp.SendKeys(chromedp.CSS("#find"), "order-1"), says("h1", "1 event found"),
		click(`[data-do="troubled"]`), says("h1", "0 events found"), click(`[data-do="troubled"]`), says("h1", "1 event found"),
		click(".event"), says("h1", "order-1"), says(".fate", "completed"),
		says(".timeline li:nth-child(2)", "check"), says(".timeline li:nth-child(3)", "called directly"),
		says(".timeline li:nth-child(4)", "answered 202"))
}

// Redriving a search result sends only the matching dead letters. The others remain, and the page says so.
func TestDeadLettersThatASearchDidNotFind(t *testing.T) {
	s, tab := visit(t)
	s.broken.Store(true)
	for i := range 3 {
		post(t, s, fmt.Sprint("order-", i), "a lamp")
	}
	do(t, tab, says("#dead-count", "3"), chromedp.Navigate("about:blank"), chromedp.Navigate(s.page+"#dead?id=order-1"), says("h1", "1 dead letter"))
	s.broken.Store(false)
	do(t, tab, click(`[data-do="redrive"]`), says("#note", "1 sent again."), says("#view", "2 others are in the store"),
		until(`!document.querySelector("h1").textContent.includes("No dead letter")`), click(`.empty a`), says("h1", "2 dead letters"))
}

func TestEscapeClosesWhatWasOpenedLast(t *testing.T) {
	s, tab := visit(t)
	escape := chromedp.KeyEvent("\x1b")
	price := `.box[data-step="shop/orders-kn-sequence-1"]`
	do(t, tab, chromedp.WaitVisible(chromedp.CSS(price)), click(price), says(".details", "Pause"),
		escape, until(`!document.querySelector(".details") && document.activeElement.matches(".box")`))
	s.broken.Store(true)
	post(t, s, "order-1", "a lamp")
	do(t, tab, says("#dead-count", "1"), click(`nav a[href="#dead"]`), click("summary"), until(`document.querySelector("details[open]")`),
		escape, until(`!document.querySelector("details[open]")`),
		click(`[data-do="redrive"]`), says("#note", "1 sent again."), escape, until(`document.querySelector("#note").hidden`))
}

// overlaps is a script that reports whether labels of a time axis overlap or run off the screen.
const overlaps = `(() => {
	const seen = [...document.querySelectorAll(".axis i")].filter(i => getComputedStyle(i).visibility === "visible").map(i => i.getBoundingClientRect())
	return seen.some((a, n) => a.right > innerWidth || seen.slice(n + 1).some(b => a.left < b.right && b.left < a.right))
})()`

func TestLabelsOfALongTimelineStayApart(t *testing.T) {
	s, tab := visitFlows(t, strings.ReplaceAll(flows, "retry: 1, backoffDelay: PT0.1S", "retry: 6, backoffDelay: PT0.2S"))
	s.unwell.Store(true)
	post(t, s, "order-1", "a lamp")
	do(t, tab, says("#dead-count", "1"))
	for _, width := range []int64{390, 1180} {
		var overlap bool
		do(t, tab, chromedp.EmulateViewport(width, 800), chromedp.Navigate("about:blank"), chromedp.Navigate(s.page+"#event?id=order-1"),
			until(`document.querySelectorAll(".timeline li").length > 6`), evaluate(&overlap, overlaps))
		if overlap {
			t.Errorf("labels overlap where the page is %d wide", width)
		}
	}
}

func TestSendADeadLetterAgain(t *testing.T) {
	s, tab := visit(t)
	s.broken.Store(true)
	post(t, s, "order-1", "a lamp")
	post(t, s, "order-2", "a chair")
	do(t, tab, says("#dead-count", "2"), click(`nav a[href="#dead"]`), says(".letters", "answered 422"), says("h1", "2 dead letters"))
	s.broken.Store(false)
	do(t, tab,
		click(".letters .heads + li input"), says(".acts", "Send 1 again"), click(`[data-do="redrive"]`),
		says("#note", "1 sent again."), says("h1", "1 dead letter"))
	wantCalls(t, s, "ship", 1) // only the selected dead letter was sent again
	do(t, tab,                 // the user can decline the confirmation
		click(`[data-do="drop"]`), says("#question", "Drop 1 dead letter?"),
		chromedp.Evaluate[chromedp.Void](`document.querySelector("#question").onclose = () => { window.answered = true }; 0`),
		click(`#question [value="no"]`), until(`window.answered`), // wait, as the dialog closes one frame later
		says("h1", "1 dead letter"),
		click(`[data-do="drop"]`), click(`#question [value="yes"]`), says("#note", "1 dropped."), says("h1", "No dead letter"))
	wantCalls(t, s, "ship", 1)
}

func TestPauseAStep(t *testing.T) {
	s, tab := visit(t)
	price := `.box[data-step="shop/orders-kn-sequence-1"]`
	do(t, tab, chromedp.WaitVisible(chromedp.CSS(price)), click(price), says(".details", "Pause"), click(`[data-what="pause"]`), says(price, "paused"))
	post(t, s, "order-1", "a lamp")
	do(t, tab, says(price, "paused, 1 waits"))
	if n := s.calls("price"); n != 0 {
		t.Errorf("the paused step was called %d times", n)
	}
	do(t, tab, click(`[data-what="resume"]`), until(fmt.Sprintf(`!document.querySelector(%q).textContent.includes("paused")`, price)))
	paused := func(steps int) action {
		return until(fmt.Sprintf(`document.querySelectorAll(".box.paused").length === %d`, steps))
	}
	do(t, tab, says(".details", "Pause all 3 steps"), click(`[data-flow="shop/orders"][data-what="pause"]`), paused(3),
		click(`[data-flow="shop/orders"][data-what="resume"]`), paused(0))
	wantCalls(t, s, "ship", 1) // the event that was posted during the pause has been delivered
}

func TestStepsThatShareAPod(t *testing.T) {
	s, tab := visit(t)
	if err := s.addPod(context.WithoutCancel(t.Context()), sidecar); err != nil {
		t.Fatal(err)
	}
	do(t, tab, says("h2", "scan"))
	for end := time.Now().Add(20 * time.Second); ; time.Sleep(100 * time.Millisecond) {
		if err := s.post(t.Context(), "archive/scan-kn-sequence-0", "page-1", "picture", "a page"); err != nil {
			t.Fatal(err)
		}
		var together bool
		do(t, tab, evaluate(&together, `document.querySelectorAll('[aria-label="Sequence archive/scan"] .band').length === 2`))
		if together {
			break
		}
		if time.Now().After(end) {
			t.Fatal("the steps are not drawn as in one pod")
		}
	}
	do(t, tab, click(`.box[data-step="archive/scan-kn-sequence-1"]`), says(".details", "scanner-0, with crop, index"),
		click(`nav a[href="#events"]`), click(".event"), says(".timeline", "in the same pod"))
}

// hostile is an XSS payload. It changes the title if the page inserts an event's text as HTML.
const hostile = `<img src=x onerror="document.title='taken over'"><script>document.title='taken over'</script>`

func TestTextOfEventsStaysText(t *testing.T) {
	for _, allowed := range []bool{false, true} {
		t.Run(fmt.Sprint("payloads ", allowed), func(t *testing.T) {
			var flags []string
			if allowed {
				flags = append(flags, "--show-payloads")
			}
			s, tab := visit(t, flags...)
			s.broken.Store(true)
			post(t, s, "1"+hostile, hostile)
			do(t, tab, says("#dead-count", "1"), click(`nav a[href="#dead"]`), says("summary", hostile), click("summary"), says("dd", "<b>Elm</b>"))
			if allowed {
				do(t, tab, says("pre", hostile))
			} else {
				do(t, tab, says(".letter", "Payloads are not shown"), until(`!document.querySelector("pre")`))
			}
			do(t, tab, click(`nav a[href="#events"]`), says(".event", hostile), click(".event"), says("h1", hostile), says(".timeline q", "<b>Elm</b>"))
			var title string
			var foreign int
			do(t, tab, into(&title, chromedp.Title()), evaluate(&foreign, `document.querySelectorAll("main img, main script").length`))
			if strings.Contains(title, "taken over") || foreign != 0 {
				t.Errorf("the title is %q, and the events brought %d elements", title, foreign)
			}
		})
	}
}

func TestKeysAreEnough(t *testing.T) {
	_, tab := visit(t)
	do(t, tab, says("h2", "orders"), chromedp.KeyEvent("/"), until(`document.activeElement.id === "find"`),
		chromedp.KeyEvent("noti"), says("h2", "notify"), until(`document.querySelectorAll("main h2").length === 1`),
		chromedp.KeyEvent("\t\t\t"), until(`document.activeElement.matches(".box")`),
		chromedp.KeyEvent("\r"), says(".details", "Pause"))
}

func TestAThousandFlowsStayUsable(t *testing.T) {
	if testing.Short() {
		t.Skip("a thousand flows take a while to start")
	}
	var many strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&many, `---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: flow-%d, namespace: team-%d}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel}
  steps: [{uri: "STEPS/check"}, {uri: "STEPS/ship"}]
`, i, i%20)
	}
	s, tab := visitFlows(t, many.String())
	do(t, tab, says("h1", "All 1000 flows"), until(`document.querySelectorAll(".flow").length < 200`))
	do(t, tab, chromedp.SendKeys(chromedp.CSS("#find"), "flow-999"), until(`document.querySelectorAll(".flow").length === 1`))
	s.broken.Store(true) // a failing flow must move to the top of the list
	if err := s.post(t.Context(), "team-19/flow-999-kn-sequence-0", "1", "order", ""); err != nil {
		t.Fatal(err)
	}
	do(t, tab, chromedp.Navigate("about:blank"), chromedp.Navigate(s.page), says(".flow:first-of-type h2", "flow-999"), says(".flow:first-of-type .box", "failed"))
}

// The page must work for visually impaired users and on a phone: landmarks, names, contrast, and no horizontal scrolling.
func TestThePageIsAccessible(t *testing.T) {
	npm, err := exec.LookPath("npm")
	if err != nil {
		t.Skip("no npm on PATH: the page is not checked with axe")
	}
	folder := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), npm, "install", "--prefix", folder, "--ignore-scripts", "axe-core@4.14.1").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	axe, err := os.ReadFile(filepath.Join(folder, "node_modules", "axe-core", "axe.min.js"))
	if err != nil {
		t.Fatal(err)
	}
	s, tab := visitFlows(t, flows+"---\n"+orderWorkflow)
	s.broken.Store(true)
	post(t, s, "order-1", "a lamp")
	if err := s.post(t.Context(), "shop/order", "run-1", "order", "no JSON"); err != nil {
		t.Fatal(err)
	}
	do(t, tab, says("#dead-count", "2"), protocolCall(page.SetBypassCSP, page.SetBypassCSPParams{Enabled: true}))
	for _, at := range []struct{ address, ready string }{
		{"#flows?step=shop/orders-kn-sequence-1", "#view:has(.task) .details"},
		{"#events", ".event"},
		{"#event?id=order-1", ".timeline"},
		{"#event?id=run-1", ".recorded .task"},
		{"#runs", ".chart"},
		{"#dead", ".letters"},
	} {
		for _, scheme := range []string{"light", "dark"} {
			for _, width := range []int64{1180, 390} {
				var problems []string
				var wide bool
				do(t, tab,
					emulateScheme(scheme),
					chromedp.EmulateViewport(width, 800), chromedp.Navigate("about:blank"), chromedp.Navigate(s.page+at.address),
					chromedp.WaitVisible(chromedp.CSS(at.ready)), chromedp.Evaluate[chromedp.Void](string(axe)),
					evaluate(&problems, `axe.run().then(r => r.violations.map(v => v.id + ": " + v.nodes.map(n => n.target).join(", ")))`),
					evaluate(&wide, `document.documentElement.scrollWidth > innerWidth`))
				if len(problems) > 0 || wide {
					t.Errorf("%s, %s, %d wide: scrolls sideways %v, %s", at.address, scheme, width, wide, strings.Join(problems, "; "))
				}
			}
		}
	}
}

func TestTypesFit(t *testing.T) {
	npm, err := exec.LookPath("npm")
	if err != nil {
		t.Skip("no npm on PATH: the types of the page are not checked")
	}
	c := exec.CommandContext(t.Context(), npm, "exec", "--yes", "--package=typescript@5.9.3", "--", "tsc", "-p", "../../internal/admin/page/static/tsconfig.json")
	if out, err := c.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}
