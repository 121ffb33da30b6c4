package main

import (
	"bufio"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

// This test runs the example from docs/steps/late-answers.md, changing only the port.
func TestAnOrderOverAThousandWaitsForAClick(t *testing.T) {
	python, err := exec.LookPath("python3")
	if err != nil {
		t.Skip(err)
	}
	text, err := os.ReadFile("../../docs/steps/late-answers.md")
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	port := strconv.Itoa(l.Addr().(*net.TCPAddr).Port)
	block := func(language string) string {
		_, rest, _ := strings.Cut(string(text), "```"+language+"\n")
		code, _, _ := strings.Cut(rest, "```")
		return strings.ReplaceAll(code, "9400", port)
	}
	s, tab := visitFlows(t, flows+"---\n"+block("yaml"))
	l.Close()
	// There is no need to wait until the steps listen, because the dispatcher retries.
	steps := exec.CommandContext(tab, python, "-c", block("python"))
	out, err := steps.StdoutPipe()
	if err == nil {
		err = steps.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = steps.Process.Kill() // fails only if the process has already exited
		_ = steps.Wait()
	})
	lines := bufio.NewScanner(out)
	prints := func(want string) string {
		t.Helper()
		if !lines.Scan() || !strings.HasSuffix(lines.Text(), want) {
			t.Fatalf("the steps print %q, want %q", lines.Text(), want)
		}
		return lines.Text()
	}
	order := func(id, total string) {
		t.Helper()
		if err := s.post(t.Context(), "default/order-kn-sequence-0", id, "order", `{"total": `+total+`}`); err != nil {
			t.Fatal(err)
		}
	}
	order("large", "1500")
	link := prints("?answer=approved")
	prints("?answer=refused")
	do(t, tab, click(boxOf("default/order-kn-sequence-0")), says(`[data-key="waits"]`, "1 event waits for its late answer"), says(`[data-key="waits"]`, "large"))

	person, cancel := chromedp.NewContext(tab)
	defer cancel()
	do(t, person, chromedp.Navigate(link), says("main", "waits for your answer"))
	order("small", "20")
	// The small order must ship first: merely opening the link must not have approved the large one.
	prints("order of 20 is shipped")
	if _, err := chromedp.RunResponse(person, chromedp.Click(chromedp.CSS("button"))); err != nil { // RunResponse waits for the next page
		t.Fatal(err)
	}
	do(t, person, says("main", "the flow goes on"))
	prints("order of 1500 is shipped")
	do(t, person, chromedp.Navigate(link), says("main", "answered already"))

	order("unwanted", "2500")
	prints("?answer=approved")
	do(t, person, chromedp.Navigate(prints("?answer=refused")), says("main", "waits for your answer"))
	if _, err := chromedp.RunResponse(person, chromedp.Click(chromedp.CSS("button"))); err != nil {
		t.Fatal(err)
	}
	prints("order of 2500 is not shipped")
}
