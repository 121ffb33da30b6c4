package main

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// Limits on resident memory, in MiB. Keep boundsMargin and the check command's limit in sync with docs/workflows/writing.md.
const (
	podLimit      = 1024
	defaultBudget = 256
	boundsMargin  = 640
	checkLimit    = 256
)

// podEnvironment matches the environment in config/500-dispatcher.yaml, with two CPUs.
var podEnvironment = []string{"GOMEMLIMIT=1GiB", "GOMAXPROCS=2"}

// In each round two namespaces run newly generated workflows, while a greeting workflow in a third must stay responsive.
//
// SIDESTEP_BOUNDS_FOR sets the test's duration. If it is set, each greeting must also finish within a second. SIDESTEP_SEED seeds
// the first round.
func TestGeneratedWorkflowsStayWithinTheMemoryAndHoldUpNobody(t *testing.T) {
	if testing.Short() {
		t.Skip("it runs for a minute")
	}
	length, greetingLimit := time.Minute, time.Minute // generous, as other tests load the machine
	if given := os.Getenv("SIDESTEP_BOUNDS_FOR"); given == "" {
		t.Parallel()
	} else if d, err := time.ParseDuration(given); err != nil {
		t.Fatal(err)
	} else {
		length, greetingLimit = d, time.Second
	}
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv("SIDESTEP_SEED"), "1"), 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	b := startBoundsTrial(t)
	isMixed := func() bool { return b.outcomes["200"] > 0 && b.outcomes["502"] > 0 }
	for began := time.Now(); !t.Failed() && (time.Since(began) < length || !isMixed() && time.Since(began) < length+patience); seed++ {
		b.round(t, seed)
		peak, slowest := b.peak.Load(), time.Duration(b.slowest.Load())
		t.Logf("seed %d: at most %d MiB so far; the slowest greeting took %v", seed, peak, slowest.Round(time.Millisecond))
		if peak > defaultBudget+boundsMargin || slowest > greetingLimit {
			t.Errorf("want %d MiB and %v at most", defaultBudget+boundsMargin, greetingLimit)
		}
		b.alive(t)
	}
	t.Logf("outcomes: %v", b.outcomes)
	if !isMixed() {
		t.Error("want runs that complete, and runs that fail")
	}
}

type boundsTrial struct {
	*installation
	server  string
	peak    atomic.Int64 // MiB
	slowest atomic.Int64 // duration of the slowest greeting

	mu       sync.Mutex
	outcomes map[string]int
}

func boundsWorkflow(namespace, name, sink, rest string) string {
	return fmt.Sprintf("---\ndocument: {dsl: 1.0.3, namespace: %s, name: %s, version: 1.0.0, metadata: "+
		"{sidestep.dev/channel: {delivery: {deadLetterSink: {uri: '%s'}}}}}\n%s\n", namespace, name, sink, rest)
}

func (b *boundsTrial) greeter(seed uint64) string {
	return boundsWorkflow("other", "greet", b.server, fmt.Sprintf("do: [greet: {set: '%d'}]", seed))
}

func (b *boundsTrial) post(path, body string) (int, string) {
	return postAndWait("http://"+b.listen+path, body)
}

func startBoundsTrial(t *testing.T) *boundsTrial {
	server := startEndpoint(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		seed, _ := strconv.ParseUint(r.URL.Query().Get("seed"), 10, 64)
		switch r.URL.Path {
		case "/slow":
			sleep.For(r.Context(), 500*time.Millisecond)
		case "/answer":
			w.Header().Set("Content-Type", "application/json")
			_, _ = io.WriteString(w, newCostlyGenerator(seed).Data(3<<20))
		case "/document":
			_, _ = io.WriteString(w, newCostlyGenerator(seed).Document())
		}
	}))
	b := &boundsTrial{server: server.url(), outcomes: map[string]int{}}
	b.installation = install(t, b.greeter(0), "")
	b.env = podEnvironment
	b.start(t)

	var watching sync.WaitGroup
	t.Cleanup(watching.Wait)
	process := b.cmd.Process
	watching.Go(func() {
		for sleep.For(t.Context(), 20*time.Millisecond) {
			if b.peak.Store(max(b.peak.Load(), peakOf(process.Pid))); b.peak.Load() > podLimit {
				_ = process.Kill() // simulate the pod's OOM kill
			}
		}
	})
	watching.Go(func() { b.timeGreetings(t) })
	return b
}

// timeGreetings runs the call timer until the test ends, and records its slowest greeting.
func (b *boundsTrial) timeGreetings(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), os.Args[0], callTimerCommand, "http://"+b.listen+"/other/greet")
	cmd.SysProcAttr, cmd.Stderr = childAttr(), os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Error(err)
		return
	}
	cmd.Cancel = in.Close // the default is a kill, which would hide a greeting that still hangs
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Error(err)
		return
	}
	for lines := bufio.NewScanner(out); lines.Scan(); {
		took, err := time.ParseDuration(lines.Text())
		if err != nil {
			t.Errorf("the workflow of another namespace answers %s", lines.Text())
		}
		b.slowest.Store(max(b.slowest.Load(), int64(took)))
	}
	if err := cmd.Wait(); t.Context().Err() == nil {
		t.Errorf("the call timer has ended before the test: %v", err)
	}
}

var residentPeak = regexp.MustCompile(`VmHWM:\s*(\d+) kB`)

// peakOf returns a process's peak memory in MiB, or 0 if it has exited.
func peakOf(pid int) int64 {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	found := residentPeak.FindSubmatch(status)
	if found == nil {
		return 0
	}
	kib, _ := strconv.ParseInt(string(found[1]), 10, 64)
	return kib >> 10
}

func (b *boundsTrial) count(outcome string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.outcomes[outcome]++
}

// round replaces the workflows, posts many copies of one input to each, and waits for all runs.
func (b *boundsTrial) round(t *testing.T, seed uint64) {
	g, file := newCostlyGenerator(seed), b.greeter(seed)
	paths := []string{"/a/first", "/a/second", "/b/first"}
	for _, path := range paths {
		namespace, name, _ := strings.Cut(path[1:], "/")
		for valid := false; !valid && !t.Failed(); {
			text := boundsWorkflow(namespace, name, b.server, g.Workflow(b.server))
			if valid = b.check(t, text); valid {
				file += text
			}
		}
	}
	b.configure(t, file)
	await.For(t, "the workflows of the round", func() bool {
		b.alive(t)
		_, text := b.post("/other/greet", "{}")
		return text == strconv.FormatUint(seed, 10)
	})
	var posting sync.WaitGroup
	for _, path := range paths {
		input := g.Data([]int{100, 200 << 10, 3 << 20}[g.IntN(3)])
		for range 1 + g.IntN(12) {
			posting.Go(func() {
				status, text := b.post(path, input)
				if b.count(strconv.Itoa(status)); status == 0 || status == http.StatusInternalServerError {
					t.Errorf("seed %d: %s answers %d %.200s", seed, path, status, text)
				}
			})
		}
	}
	posting.Wait()
}

// check reports whether a file is valid.
func (b *boundsTrial) check(t *testing.T, text string) bool {
	file := filepath.Join(filepath.Dir(b.flow), "checked.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	var said strings.Builder
	cmd := exec.Command(b.binary, "check", "-f", file)
	cmd.Env, cmd.SysProcAttr, cmd.Stderr = append(os.Environ(), podEnvironment...), childAttr(), &said
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended, peak := make(chan struct{}), int64(0)
	go func() {
		defer close(ended)
		_ = cmd.Wait() // the exit status is checked below
	}()
	// Poll the child's memory, because its rusage would include this process's memory at the time of the fork.
	for stuck, running := time.Now().Add(patience), true; running; {
		select {
		case <-ended:
			running = false
		case <-time.After(5 * time.Millisecond):
			if peak = max(peak, peakOf(cmd.Process.Pid)); peak > checkLimit || time.Now().After(stuck) {
				_ = cmd.Process.Signal(syscall.SIGKILL)
			}
		}
	}
	status := cmd.ProcessState.ExitCode()
	if status != exitOK && status != exitUsage || strings.Contains(said.String(), "goroutine ") {
		t.Errorf("check has ended with the status %d at %d MiB: %.2000s\nfor %.2000s", status, peak, &said, text)
	}
	if status != exitOK {
		b.count("refused by check")
	}
	return status == exitOK
}
