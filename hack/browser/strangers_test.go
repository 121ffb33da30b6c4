package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
)

// arrive runs an action that opens a page, and waits until the tab shows the text, possibly after redirects.
func arrive(t *testing.T, tab context.Context, text string, by action) {
	t.Helper()
	do(t, tab, by)
	var seen string
	for end := time.Now().Add(time.Minute); !strings.Contains(seen, text); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("the page never says %q, but:\n%s", text, seen)
		}
		_ = chromedp.Do(tab, evaluate(&seen, `document.readyState === "complete" ? document.body.textContent : ""`))
	}
}

// calls sends a request from the open page, and returns the status and the start of the response. If the request fails, it
// returns the error that the page's script sees.
func calls(t *testing.T, tab context.Context, method, path string) (answer string) {
	t.Helper()
	do(t, tab, evaluate(&answer, fmt.Sprintf(
		`fetch(%q, {method: %q}).then(async r => r.status + " " + (await r.text()).slice(0, 200), e => String(e))`, path, method)))
	return answer
}

// The admin server must resist DNS rebinding, where an attacker's page gains access by resolving its own host name to 127.0.0.1.
func TestAPageWhoseNameLeadsHereReadsNothing(t *testing.T) {
	s, tab := newStage(t, flows)
	post(t, s, "order-1", "a lamp")
	arrive(t, tab, "ok", chromedp.Navigate(strings.Replace(s.page, "127.0.0.1", "pages.example", 1)+"healthz"))
	for _, path := range []string{
		"/", "/page/session", "/api/v1/flows", "/api/v1/events", "/api/v1/dead-letters?data=true", "/api/v1/objects", "/debug/dead-letters", "/debug/pprof/cmdline",
	} {
		if answer := calls(t, tab, "GET", path); !strings.HasPrefix(answer, "403 ") {
			t.Errorf("%s can be read: %s", path, answer)
		}
	}
	if answer := calls(t, tab, "POST", "/api/v1/pause?all=true"); !strings.HasPrefix(answer, "403 ") {
		t.Errorf("it may act: %s", answer)
	}
}

// "sidestep ui" serves its page only to a browser that has opened the full link. Clicking that link on another page works too.
func TestOnlyTheLinkOpensThePageOfTheCommand(t *testing.T) {
	s, tab := newStage(t, flows)
	sidestep, err := build(t.Context(), t.TempDir(), "sidestep")
	if err != nil {
		t.Fatal(err)
	}
	c := exec.Command(sidestep, "ui", "--address", strings.Trim(strings.TrimPrefix(s.page, "http://"), "/"))
	out, err := c.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := c.Process.Signal(syscall.SIGINT); err != nil {
			t.Error(err)
		}
		if err := c.Wait(); err != nil {
			t.Error(err)
		}
	}()
	said, err := bufio.NewReader(out).ReadString('\n')
	link := regexp.MustCompile(`(http://127\.0\.0\.1:\d+/)\S*`).FindStringSubmatch(said)
	if err != nil || link == nil {
		t.Fatalf("it says %q, %v", said, err)
	}
	arrive(t, tab, "open the whole link", chromedp.Navigate(link[1]))
	for _, path := range []string{"/api/v1/flows", "/page/session"} {
		if answer := calls(t, tab, "GET", path); !strings.HasPrefix(answer, "403 ") {
			t.Errorf("%s can be read without the key: %s", path, answer)
		}
	}
	terminal := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `<a href="`+link[0]+`">Open</a>`)
	}))
	defer terminal.Close()
	arrive(t, tab, "Open", chromedp.Navigate(strings.Replace(terminal.URL, "127.0.0.1", "terminal.example", 1)))
	arrive(t, tab, "orders", chromedp.Click(chromedp.CSS("a")))
	var at string
	do(t, tab, into(&at, chromedp.Location()))
	if at != link[1]+"#flows" && at != link[1] {
		t.Errorf("the address is %s, want one without the key", at)
	}
	arrive(t, tab, "orders", chromedp.Reload())
	do(t, tab, click(`[data-step="shop/orders-kn-sequence-1"]`), click(`[data-what="pause"]`), says(".box", "paused"))
}
