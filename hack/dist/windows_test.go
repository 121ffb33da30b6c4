package main

import (
	"bufio"
	"bytes"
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
)

// windows is a fixture that runs the Windows builds under Wine, in a folder of its own.
type windows struct {
	t        *testing.T
	dir      string // working directory of the commands
	programs string
	env      []string
}

func newWindows(t *testing.T) *windows {
	t.Helper()
	if _, err := exec.LookPath("wine"); err != nil {
		t.Skip("wine is not installed: the programs for Windows are not run")
	}
	home := t.TempDir()
	w := &windows{t: t, dir: filepath.Join(t.TempDir(), "my flows"), programs: t.TempDir()}
	w.env = append(os.Environ(), "HOME="+home, "WINEPREFIX="+filepath.Join(home, "wine"), "WINEDEBUG=-all",
		"WINEDLLOVERRIDES=mscoree,mshtml=", "DISPLAY=")
	if err := os.Mkdir(w.dir, 0o700); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { // Wine's background processes would linger otherwise
		end := exec.Command("wineserver", "-k")
		end.Env = w.env
		_ = end.Run()
	})
	command(t, w.dir, w.env, "wineboot", "--init")
	w.addRandomness(filepath.Join(home, "wine", "drive_c", "windows", "system32", "bcryptprimitives.dll"))

	r := &release{version: "v0.0.1", root: "../..", log: io.Discard}
	if err := r.find(t.Context()); err != nil {
		t.Fatal(err)
	}
	chosen, err := choose("windows/amd64")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.build(t.Context(), chosen[0], w.programs); err != nil {
		t.Fatal(err)
	}
	return w
}

// addRandomness installs the DLL that Go programs need for random bytes, because older Wine versions lack it. The DLL only
// forwards to Wine's own random number function.
func (w *windows) addRandomness(library string) {
	if _, err := os.Stat(library); err == nil {
		return
	}
	exports := filepath.Join(w.programs, "exports.def")
	if err := os.WriteFile(exports, []byte("LIBRARY bcryptprimitives.dll\nEXPORTS\n  ProcessPrng = ADVAPI32.SystemFunction036\n"), 0o600); err != nil {
		w.t.Fatal(err)
	}
	if out, err := exec.CommandContext(w.t.Context(), "ld", "-m", "i386pep", "--shared", "-o", library, exports).CombinedOutput(); err != nil {
		w.t.Skipf("this Wine lacks bcryptprimitives.dll, and ld cannot make it: %v: %s", err, out)
	}
}

func (w *windows) command(program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(w.t.Context(), "wine", append([]string{filepath.Join(w.programs, program+".exe")}, args...)...)
	cmd.Dir, cmd.Env = w.dir, w.env
	return cmd
}

func (w *windows) write(name, text string) {
	w.t.Helper()
	// Use CRLF line endings, as Windows editors do.
	if err := os.WriteFile(filepath.Join(w.dir, name), []byte(strings.ReplaceAll(text, "\n", "\r\n")), 0o600); err != nil {
		w.t.Fatal(err)
	}
}

// dispatcher is a running dispatcher process.
type dispatcher struct {
	*exec.Cmd
	t    *testing.T
	flow string // the flow's URL
	log  *book
}

// book collects a process's output.
type book struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *book) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *book) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// start starts a dispatcher that runs greet.yaml. The name of its data folder deliberately contains a space.
func (w *windows) start() *dispatcher {
	w.t.Helper()
	d := &dispatcher{t: w.t, log: new(book)}
	d.Cmd = w.command("dispatcher", "standalone", "-f", `.\greet.yaml`, "--data", w.path("its data"), "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0")
	d.Stderr = d.log
	stdout, err := d.StdoutPipe()
	if err != nil {
		w.t.Fatal(err)
	}
	if err := d.Start(); err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = d.Process.Kill() })
	stuck := time.AfterFunc(2*time.Minute, func() { _ = d.Process.Kill() })
	defer stuck.Stop()
	line, err := bufio.NewReader(stdout).ReadString('\n')
	fields := strings.Fields(line)
	if err != nil || len(fields) != 3 || fields[1] != "default/greet" {
		w.t.Fatalf("%v: it prints %q and logs\n%s", err, line, d.log)
	}
	d.flow = fields[2]
	return d
}

// path returns the Windows path of a file in w.dir.
func (w *windows) path(name string) string {
	return "Z:" + strings.ReplaceAll(filepath.Join(w.dir, name), "/", `\`)
}

func (d *dispatcher) post(id string, size int) {
	d.t.Helper()
	req, err := http.NewRequestWithContext(d.t.Context(), http.MethodPost, d.flow, bytes.NewReader(make([]byte, size)))
	if err != nil {
		d.t.Fatal(err)
	}
	for name, value := range map[string]string{"ce-specversion": "1.0", "ce-id": id, "ce-source": "/test", "ce-type": "t"} {
		req.Header.Set(name, value)
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		d.t.Fatalf("%v\n%s", err, d.log)
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusAccepted {
		text, _ := io.ReadAll(res.Body)
		d.t.Errorf("event %s: %s: %s\n%s", id, res.Status, text, d.log)
	}
}

// interrupt sends Ctrl+C to the dispatcher.
func (d *dispatcher) interrupt() {
	d.t.Helper()
	if err := d.Process.Signal(os.Interrupt); err != nil {
		d.t.Fatal(err)
	}
	if err := d.Wait(); err != nil {
		d.t.Errorf("after Ctrl+C: %v\n%s", err, d.log)
	}
}

// step is the flow's subscriber. It responds with 500 until the test marks it as healthy.
type step struct {
	url    string
	mended atomic.Bool
	came   chan string
}

func newStep(t *testing.T) *step {
	s := &step{came: make(chan string, 100)}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, err := io.Copy(io.Discard, r.Body)
		if err != nil || !s.mended.Load() {
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		s.came <- r.Header.Get("ce-id")
	}))
	t.Cleanup(server.Close)
	s.url = server.URL
	return s
}

func (s *step) gets(t *testing.T, id string, log *book) {
	t.Helper()
	select {
	case got := <-s.came:
		if got != id {
			t.Errorf("event %s came, want %s", got, id)
		}
	case <-time.After(time.Minute):
		t.Fatalf("event %s does not come\n%s", id, log)
	}
}

func greetTo(url string) string {
	return `apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: greet}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel}
  steps:
    - uri: ` + url + `
      delivery: {retry: 1000, backoffPolicy: linear, backoffDelay: PT0.1S}
`
}

// On Windows, events must pass through a flow, and survive on disk while the step is down and the dispatcher is stopped.
func TestTheProgramsRunOnWindows(t *testing.T) {
	if testing.Short() {
		t.Skip("compiles the module anew")
	}
	t.Parallel()
	w := newWindows(t)
	for _, program := range []string{"dispatcher", "sidestep"} {
		out, err := w.command(program, "--version").CombinedOutput()
		if err != nil || !strings.HasPrefix(string(out), "sidestep v0.0.1, commit ") || !strings.Contains(string(out), "windows/amd64") {
			t.Fatalf("%s --version: %v: %s", program, err, out)
		}
	}
	first, second := newStep(t), newStep(t)
	w.write("greet.yaml", greetTo(first.url))
	d := w.start()
	d.post("waits", 100)
	d.post("large", 4<<20)

	out, err := w.command("dispatcher", "standalone", "-f", "greet.yaml", "--data", "its data", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0").CombinedOutput()
	if err == nil || !strings.Contains(string(out), "is in use by another process") {
		t.Errorf("a second one with the same data: %v: %s", err, out)
	}
	_, port, _ := strings.Cut(strings.TrimPrefix(d.flow, "http://"), ":")
	port, _, _ = strings.Cut(port, "/")
	out, err = w.command("dispatcher", "standalone", "-f", "greet.yaml", "--data", "other", "--listen", "127.0.0.1:"+port, "--admin", "127.0.0.1:0").CombinedOutput()
	if err == nil || !strings.Contains(string(out), "--listen 127.0.0.1:"+port+": another process listens there") {
		t.Errorf("a second one at the same address: %v: %s", err, out)
	}

	d.interrupt()
	first.mended.Store(true)
	d = w.start()
	got := map[string]bool{<-first.came: true, <-first.came: true}
	if !got["waits"] || !got["large"] {
		t.Errorf("after a restart %v came", got)
	}

	second.mended.Store(true)
	w.write("greet.yaml", greetTo(second.url))
	d.logs(regexp.MustCompile(`applied the changed files`))
	d.post("moved", 100)
	second.gets(t, "moved", d.log)

	page := d.logs(regexp.MustCompile(`http://(127\.0\.0\.1:\d+)/`))
	out, err = w.command("sidestep", "flows", "--address", page).CombinedOutput()
	if err != nil || !strings.Contains(string(out), "default/greet") {
		t.Errorf("sidestep flows: %v: %s", err, out)
	}
	d.interrupt()
}

// logs waits until the log matches the expression, and returns the first capture group.
func (d *dispatcher) logs(match *regexp.Regexp) string {
	d.t.Helper()
	for range 600 {
		if m := match.FindStringSubmatch(d.log.String()); m != nil {
			return m[len(m)-1]
		}
		time.Sleep(100 * time.Millisecond)
	}
	d.t.Fatalf("%s is not in the log\n%s", match, d.log)
	return ""
}
