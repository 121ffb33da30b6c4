package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
)

var update = flag.Bool("update", false, "write the transcripts anew")

// waitTimeout limits every wait in these tests. It is long enough for very slow machines.
const waitTimeout = 2 * time.Minute

const greet = `apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: greet}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {retain: 24h}}
  steps:
  - uri: %[1]s/translate
  - uri: %[1]s/print
    delivery: {retry: 1, backoffPolicy: linear, backoffDelay: PT0.05S}
`

// build compiles the real programs once for all tests, and returns their folder.
var build = sync.OnceValues(func() (string, error) {
	dir, err := os.MkdirTemp("", "sidestep-test")
	if err != nil {
		return "", err
	}
	compile := exec.Command("go", "build", "-ldflags=-w", "-tags", "nocluster", "-o", dir+"/", "./cmd/dispatcher", "./cmd/sidestep", "./cmd/sidecar")
	compile.Dir = "../.."
	if out, err := compile.CombinedOutput(); err != nil {
		return dir, fmt.Errorf("%w\n%s", err, out)
	}
	return dir, nil
})

func TestMain(m *testing.M) {
	flag.Parse()
	status := m.Run()
	if !testing.Short() {
		if dir, _ := build(); dir != "" {
			os.RemoveAll(dir)
		}
	}
	os.Exit(status)
}

// session runs sidestep commands on a terminal, against a dispatcher with a two-step flow.
type session struct {
	t                    *testing.T
	dir                  string // the commands' working directory
	sidestep, admin, url string
	broken               atomic.Bool // the second step answers 500
	transcript           strings.Builder
	ports                map[string]string
}

func newSession(t *testing.T) *session {
	t.Helper()
	w := &session{t: t, dir: t.TempDir(), ports: make(map[string]string)}
	steps := httptest.NewServer(http.HandlerFunc(w.step))
	t.Cleanup(steps.Close)
	w.run(fmt.Sprintf(greet, steps.URL))
	return w
}

// run starts a dispatcher with the given flow.
func (w *session) run(flow string) {
	w.t.Helper()
	programs, err := build()
	if err != nil {
		w.t.Fatal(err)
	}
	w.sidestep = filepath.Join(programs, "sidestep")
	file := filepath.Join(w.t.TempDir(), "greet.yaml")
	if err := os.WriteFile(file, []byte(flow), 0o600); err != nil {
		w.t.Fatal(err)
	}
	w.start(exec.Command(filepath.Join(programs, "dispatcher"), "standalone", "-f", file, "--listen", "127.0.0.1:0",
		"--admin", "127.0.0.1:0", "--data", filepath.Join(w.t.TempDir(), "data"), "--output", "json", "--log-format", "json"))
}

// step serves both steps. The first echoes the event, and /print responds without an event.
func (w *session) step(rw http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/print" {
		if w.broken.Load() {
			rw.WriteHeader(http.StatusInternalServerError)
			io.WriteString(rw, "\x1b[2J\x1b[31mout of paper\a\n") // the terminal must not interpret these escapes
		}
		return
	}
	for name, values := range r.Header {
		if strings.HasPrefix(name, "Ce-") || name == "Content-Type" {
			rw.Header()[name] = values
		}
	}
	io.Copy(rw, r.Body)
}

// start runs the dispatcher until the test ends, and reads its addresses from its output.
func (w *session) start(run *exec.Cmd) {
	w.t.Helper()
	logs, err := run.StderrPipe()
	if err != nil {
		w.t.Fatal(err)
	}
	addresses, err := run.StdoutPipe()
	if err != nil {
		w.t.Fatal(err)
	}
	if err := run.Start(); err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() {
		run.Process.Signal(os.Interrupt)
		run.Wait()
	})
	for lines := bufio.NewScanner(logs); w.admin == "" && lines.Scan(); {
		var l struct{ Msg, Admin string }
		if json.Unmarshal(lines.Bytes(), &l) == nil && l.Msg == "serving" {
			w.admin = l.Admin
		}
	}
	go io.Copy(io.Discard, logs)
	for lines := bufio.NewScanner(addresses); w.url == "" && lines.Scan(); {
		var l struct{ Kind, URL string }
		if json.Unmarshal(lines.Bytes(), &l) == nil && l.Kind == "Sequence" {
			w.url = l.URL
		}
	}
	if w.admin == "" || w.url == "" {
		w.t.Fatalf("the dispatcher did not start: it has %q and %q", w.url, w.admin)
	}
}

func (w *session) post(id string) { w.postData(id, `{"hello":"world"}`) }

func (w *session) postData(id, data string) {
	w.t.Helper()
	w.postWith(id, data)
}

// postWith posts an event with additional headers, given as pairs of names and values.
func (w *session) postWith(id, data string, headers ...string) {
	w.t.Helper()
	req, err := http.NewRequestWithContext(w.t.Context(), http.MethodPost, w.url, strings.NewReader(data))
	if err != nil {
		w.t.Fatal(err)
	}
	for name, value := range map[string]string{
		"ce-specversion": "1.0", "ce-id": id, "ce-source": "/shop", "ce-type": "order.placed", "content-type": "application/json",
	} {
		req.Header.Set(name, value)
	}
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		w.t.Fatal(err)
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusAccepted {
		w.t.Fatalf("%s was answered %s", id, resp.Status)
	}
}

// until repeats a command until it prints a text.
func (w *session) until(text, line string) {
	w.t.Helper()
	var out []byte
	for deadline := time.Now().Add(waitTimeout); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		out, _ = exec.Command(w.sidestep, append(strings.Fields(line), "--address", w.admin)...).CombinedOutput()
		if strings.Contains(string(out), text) {
			return
		}
	}
	w.t.Fatalf("sidestep %s does not come to say %q, but\n%s", line, text, out)
}

// types runs a command on a terminal, and adds its output to the transcript.
func (w *session) types(line string) {
	w.t.Helper()
	w.answers(line, "")
}

// answers is like session.types, but enters input when the command prompts.
func (w *session) answers(line, input string) {
	w.t.Helper()
	out, status := onTerminal(w.t, w.dir, input, w.sidestep, append(strings.Fields(line), "--address", w.admin)...)
	fmt.Fprintf(&w.transcript, "$ sidestep %s\n%s", line, w.normalize(screenOf(out)))
	if status != 0 {
		fmt.Fprintf(&w.transcript, "(status %d)\n", status)
	}
	w.transcript.WriteByte('\n')
	for _, l := range strings.Split(screenOf(out), "\n") {
		if n := terminal.Columns(strings.TrimSuffix(l, " --address "+w.admin)); n > 80 { // do not count --address: suggested commands are never wrapped
			w.t.Errorf("sidestep %s writes a line of %d columns:\n%s", line, n, l)
		}
	}
	if strings.ContainsAny(screenOf(out), "\x1b\a") {
		w.t.Errorf("sidestep %s sends the terminal what users have written: %q", line, out)
	}
}

// screenOf returns the final contents of the terminal, without lines that were overwritten.
func screenOf(out string) string {
	out = strings.ReplaceAll(out, "\r\n", "\n")
	return regexp.MustCompile("[^\n]*\r\x1b\\[K").ReplaceAllString(out, "")
}

var (
	address  = regexp.MustCompile(`:\d{5}\b`)
	duration = regexp.MustCompile(` +\d+(\.\d+)? (ms|s|min)\b`)
	rate     = regexp.MustCompile(` +(\d+\.\d/s|\d+/min)`)
	clock    = regexp.MustCompile(`\d\d:\d\d:\d\d`)
	date     = regexp.MustCompile(`\d+ [A-Z][a-z][a-z] 20\d\d`)
	hangs    = regexp.MustCompile(`(?m)^    has 1 event since .*\n`) // printed only on slow machines
	percent  = regexp.MustCompile(` +\d+ %`)
	bar      = regexp.MustCompile(`[█·]{10,}`)
)

// normalize replaces output that varies between runs with placeholders of the same width.
func (w *session) normalize(text string) string {
	wide := func(with string) func(string) string {
		return func(old string) string {
			if !strings.HasPrefix(old, "  ") {
				return " " + with
			}
			return fmt.Sprintf("%*s", len(old), with)
		}
	}
	text = strings.ReplaceAll(text, " --address "+w.admin, "") // the transcript's commands omit this flag too
	text = address.ReplaceAllStringFunc(text, func(a string) string {
		if w.ports[a] == "" {
			w.ports[a] = fmt.Sprint(":", 40001+len(w.ports))
		}
		return w.ports[a]
	})
	text = hangs.ReplaceAllString(text, "")
	text = duration.ReplaceAllStringFunc(text, wide("TIME"))
	text = rate.ReplaceAllStringFunc(text, wide("N/s"))
	text = percent.ReplaceAllStringFunc(text, wide("N %"))
	text = clock.ReplaceAllString(text, "HH:MM:SS")
	text = date.ReplaceAllString(text, "TODAY")
	return bar.ReplaceAllStringFunc(text, func(b string) string { return strings.Repeat("█", len([]rune(b))) })
}

func (w *session) compare(name string) {
	w.t.Helper()
	path := filepath.Join("testdata", name)
	got := w.transcript.String()
	if *update {
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			w.t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		w.t.Fatal(err)
	}
	if got != string(want) {
		w.t.Errorf("got\n%s\nwant, as in %s,\n%s", got, path, want)
	}
}

// One order succeeds and another fails, and an operator then deals with the failure.
func TestADayWithAFlow(t *testing.T) {
	if testing.Short() {
		t.Skip("builds two programs")
	}
	w := newSession(t)
	w.post("order-1")
	w.until("is completed", "why order-1")
	w.types("why order-1")

	w.broken.Store(true)
	w.post("order-2")
	w.until("is a dead letter", "why order-2")
	w.types("flows")
	w.types("why order-2")
	w.types("events order-2")
	w.types("dead list greet")
	w.types("dead show order-2")

	w.broken.Store(false)
	w.types("dead redrive greet")
	w.until("is completed", "why order-2")
	w.types("dead list")

	w.types("pause greet 2")
	w.post("order-3")
	w.until("paused", "why order-3")
	w.types("why order-3")
	w.types("flows greet 2")
	w.types("resume greet 2")
	w.until("is completed", "why order-3")

	w.broken.Store(true)
	w.post("order-4")
	w.until("is a dead letter", "why order-4")
	w.answers("dead drop --reason answered-5xx", "n\n")
	w.answers("dead drop --reason answered-5xx", "y\n")
	w.types("why order-4")
	w.compare("day.txt")
}

func TestMistakesNameWhatToTypeNext(t *testing.T) {
	if testing.Short() {
		t.Skip("builds two programs")
	}
	w := newSession(t)
	for _, line := range []string{
		"flow", "flows gret", "flows greet paint", "pause", "pause greet 7", "dead", "dead lst", "dead redrive", "dead drop --all",
		"dead redrive greet --rate fast", "dead show", "dead show nobody", "why", "why nobody", "events nobody", "flows --nam default", "flows -o yaml",
	} {
		w.types(line)
	}
	w.compare("mistakes.txt")
}

// Every command shown in the docs must work.
func TestDocumentedCommandsWork(t *testing.T) {
	if testing.Short() {
		t.Skip("builds two programs")
	}
	page, err := os.ReadFile("../../docs/reference/commands.md")
	if err != nil {
		t.Fatal(err)
	}
	w := newSession(t)
	w.broken.Store(true)
	w.post("order-17")
	w.until("is a dead letter", "why order-17")
	const workflow = "document: {dsl: '1.0.3', namespace: default, name: order, version: '1.0.0'}\ndo: [{pause: {wait: PT1S}}]\n"
	if err := os.WriteFile(filepath.Join(w.dir, "order.yaml"), []byte(workflow), 0o600); err != nil {
		t.Fatal(err)
	}
	ran := 0
	for _, m := range regexp.MustCompile("(?m)^(?:\\| `)?sidestep ([^`\n]+)").FindAllStringSubmatch(string(page), -1) {
		line, _, _ := strings.Cut(m[1], " #")
		if strings.Contains(line, " -n ") {
			continue // there is no cluster here
		}
		if strings.HasPrefix(line, "forget ") || strings.HasPrefix(line, "migrate ") || strings.HasPrefix(line, "release ") {
			continue // these need a workflow, history or a second process, and other tests cover them
		}
		ran++
		if out, status := onTerminal(t, w.dir, "", w.sidestep, append(strings.Fields(line), "--address", w.admin)...); status != 0 {
			t.Errorf("sidestep %s ended with %d:\n%s", line, status, out)
		}
	}
	if ran < 10 {
		t.Errorf("the page shows %d commands alone", ran)
	}
}
