package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// patience is the timeout of every wait. It only serves to end a stuck test, so it is long enough for very slow machines.
const patience = 2 * time.Minute

// TestMain lets the test binary double as a broker (see brokertest) or a dispatcher, and deletes the built program at the end.
func TestMain(m *testing.M) {
	if brokertest.IsBroker() {
		os.Exit(brokertest.Serve())
	}
	if len(os.Args) > 1 && os.Args[1] == "standalone" {
		main()
	}
	if len(os.Args) == 3 && os.Args[1] == callTimerCommand {
		timeCalls(os.Args[2])
		os.Exit(0)
	}
	// Use a separate transport, because httptest.Server.Close closes the idle connections of the default one.
	http.DefaultClient.Transport = new(http.Transport)
	code := m.Run()
	os.RemoveAll(built.dir)
	os.Exit(code)
}

// built caches the real dispatcher binary, which is built without the race detector.
var built struct {
	once sync.Once
	dir  string
	path string
	err  error
}

// dispatcherBinary builds the dispatcher once for all tests, and returns its path. With -short nothing is built: smoke tests get
// the test binary, which can act as the dispatcher, and other tests are skipped.
func dispatcherBinary(t testing.TB) string {
	t.Helper()
	if self, err := os.Executable(); err == nil && testing.Short() && strings.HasPrefix(t.Name(), "TestSmoke_") {
		return self
	}
	if testing.Short() {
		t.Skip("builds the dispatcher and starts it: run it without -short")
	}
	built.once.Do(func() {
		if built.dir, built.err = os.MkdirTemp("", "dispatcher-test"); built.err != nil {
			return
		}
		built.path = filepath.Join(built.dir, "dispatcher")
		out, err := exec.Command("go", "build", "-ldflags=-w", "-o", built.path, ".").CombinedOutput()
		if err != nil {
			built.err = fmt.Errorf("go build: %w\n%s", err, out)
		}
	})
	if built.err != nil {
		t.Fatal(built.err)
	}
	return built.path
}

// installation is a dispatcher that can be killed and restarted with the same files, folder and ports. Only the test's goroutine
// may call its methods.
type installation struct {
	binary, flow, data string
	listen, admin      string
	args               []string // additional command-line arguments
	env                []string // additional environment variables

	stderr transcript // accumulated across restarts
	cmd    *exec.Cmd
	ended  chan error // receives the result of cmd.Wait
}

// install prepares a dispatcher for the flow in yaml. data is its state folder, or "" for a temporary folder.
func install(t testing.TB, yaml, data string) *installation {
	t.Helper()
	if data == "" {
		data = t.TempDir()
	}
	i := &installation{
		binary: dispatcherBinary(t),
		flow:   filepath.Join(t.TempDir(), "flow.yaml"),
		data:   data,
		listen: brokertest.FreeAddress(t),
		admin:  brokertest.FreeAddress(t),
	}
	if err := os.WriteFile(i.flow, []byte(yaml), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		i.kill()
		if written := i.stderr.tail(math.MaxInt); strings.Contains(written, "this is a bug in Sidestep") {
			t.Errorf("the dispatcher has contained a panic:\n%s", written)
		}
		if t.Failed() {
			t.Logf("the dispatcher wrote to stderr, last:\n%s", i.stderr.tail(40))
		}
	})
	return i
}

// launch starts a process without waiting until it is ready.
func (i *installation) launch(t testing.TB) io.Reader {
	t.Helper()
	i.cmd = exec.Command(i.binary, append([]string{
		"standalone", "-f", i.flow, "--listen", i.listen, "--admin", i.admin,
		"--data", i.data, "--output", "json", "--log-level", "warn",
	}, i.args...)...)
	i.cmd.SysProcAttr = childAttr()
	i.cmd.Env = append(os.Environ(), i.env...)
	i.cmd.Stderr = &i.stderr
	stdout, w, err := os.Pipe() // Wait would close a StdoutPipe while it is still being read
	if err != nil {
		t.Fatal(err)
	}
	i.cmd.Stdout = w
	err = i.cmd.Start()
	w.Close()
	if err != nil {
		stdout.Close()
		t.Fatal(err)
	}
	i.ended = make(chan error, 1)
	go func(cmd *exec.Cmd, ended chan<- error) {
		ended <- cmd.Wait()
		stdout.Close()
	}(i.cmd, i.ended)
	return stdout
}

// start starts a process, waits until it has printed its addresses, and returns the URL of the Sequence, workflow or Broker.
func (i *installation) start(t testing.TB) string {
	t.Helper()
	url, ready := i.tryStart(t)
	if !ready {
		t.Fatal("the dispatcher ended before it was ready")
	}
	return url
}

// tryStart is like start, but reports false if the process ends before it is ready.
func (i *installation) tryStart(t testing.TB) (url string, ready bool) {
	t.Helper()
	found := make(chan string, 1)
	stdout := i.launch(t)
	go func() {
		defer close(found)
		for lines := bufio.NewScanner(stdout); lines.Scan(); {
			var a struct{ Kind, URL string }
			if json.Unmarshal(lines.Bytes(), &a) == nil && (a.Kind == "Sequence" || a.Kind == "Workflow" || a.Kind == "Broker") {
				found <- a.URL
				return
			}
		}
	}()
	select {
	case url, ready = <-found:
	case <-time.After(patience):
		t.Fatal("the dispatcher does not become ready")
	}
	return url, ready
}

// kill ends the process with SIGKILL, and returns once it is gone.
func (i *installation) kill() {
	if i.cmd == nil {
		return
	}
	_ = i.cmd.Process.Kill() // the process may have exited already
	<-i.ended
	i.cmd = nil
}

// terminate asks the process to stop, and returns its exit status.
func (i *installation) terminate(t testing.TB) int {
	t.Helper()
	if err := i.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatalf("the dispatcher has ended by itself: %v", err)
	}
	var exit *exec.ExitError
	select {
	case err := <-i.ended:
		i.cmd = nil
		switch {
		case err == nil:
			return 0
		case errors.As(err, &exit):
			return exit.ExitCode()
		}
		t.Fatal(err)
	case <-time.After(patience):
		t.Fatal("the dispatcher does not stop")
	}
	return -1
}

// alive fails the test if the process has ended by itself.
func (i *installation) alive(t testing.TB) {
	t.Helper()
	select {
	case err := <-i.ended:
		i.ended <- err
		t.Fatalf("the dispatcher has ended by itself: %v", err)
	default:
	}
}

// metric returns a metric's value from the admin server's /metrics.
func (i *installation) metric(t testing.TB, name string) string {
	t.Helper()
	answer, err := http.Get("http://" + i.admin + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	for lines := bufio.NewScanner(answer.Body); lines.Scan(); {
		if value, ok := strings.CutPrefix(lines.Text(), name+" "); ok {
			return value
		}
	}
	t.Fatalf("there is no metric %s", name)
	return ""
}

// transcript collects the output of processes.
type transcript struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *transcript) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

// count returns how often s occurs in the output.
func (l *transcript) count(s string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), s)
}

// tail returns the last n lines.
func (l *transcript) tail(n int) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	lines := strings.SplitAfter(l.text.String(), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "")
}
