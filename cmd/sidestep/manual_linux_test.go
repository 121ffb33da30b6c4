package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"
)

// followed lists the pages whose examples this test runs. Each page comes after the pages that it builds on.
var followed = [][]string{
	{"README.md", "docs/reference/http.md"},
	{"README.md", "docs/steps/writing.md"},
	{"README.md", "docs/flows/sequences.md"},
	{"README.md", "docs/workflows/writing.md", "docs/workflows/calls.md", "docs/workflows/waits.md"},
	{"README.md", "docs/flows/schedules-and-webhooks.md"},
	{"docs/start/first-workflow.md", "docs/workflows/testing.md"},
	{"docs/steps/once.md"},
	{"docs/repair/history.md"},
	{"README.md", "docs/speed/pods.md#Outside a cluster"},
	{"docs/start/standalone.md", "docs/flows/brokers.md", "docs/reference/settings.md", "docs/administration/capacity.md"},
}

// checkedElsewhere maps pages to the other tests that cover them. These pages' examples need misbehaving steps or extra servers.
var checkedElsewhere = map[string]string{
	"docs/speed/pods.md":           "TestAdviceCanBeFollowed, and the tests of cmd/sidecar and kube/inject",
	"docs/repair/failed-events.md": "TestDocumentedFailureIsRunAgain, TestDocumentedReplaySendsWhatWasDelivered and TestDocumentedShadowIsCompared",
	"docs/flows/joins.md":          "TestWaitsOfJoinsAreShownAndEnded, and the tests of cmd/dispatcher",
	"docs/start/installing.md":     "the tests of hack/dist, which build a release and render its chart",
	"docs/flows/answers.md":        "TestDocumentedWebServiceAsksAFlow",
	"docs/flows/streams.md":        "TestDocumentedSourceFeedsASink in internal/standalone",

	"docs/start/moving.md":         "TestDocumentedMoveOfFilesCanBeLoaded, and TestAdoptMoves... in kube/e2etest",
	"docs/start/first-sequence.md": "TestTheChannelTutorialCanBeFollowed in kube/e2etest",
}

var (
	fenced = regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```$")
	// A code block whose first line is a comment with a file name is saved under that name.
	fileName = regexp.MustCompile(`^# (\S+\.\w+)\n`)
	server   = regexp.MustCompile(`standalone |steps --all|^sidecar |^python3 `)
	// notHere matches the commands to skip: they need a cluster or Kafka's tools, or would run these tests.
	notHere = regexp.MustCompile(`(?m)^(kubectl|helm|acls|make) `)
)

// The test acts as a reader. It saves each file of a page, runs each command with the documented ports, and expects the output
// shown below the command.
func TestTheManualCanBeFollowed(t *testing.T) {
	if testing.Short() {
		t.Skip("builds four programs")
	}
	programs := readersPrograms(t)
	for _, pages := range followed {
		t.Run(filepath.Base(pages[len(pages)-1]), func(t *testing.T) {
			r := newReader(t, programs)
			for _, p := range pages {
				r.follow(p)
			}
			files, _ := filepath.Glob(filepath.Join(r.dir, "*.yaml"))
			for _, file := range files {
				if name := filepath.Base(file); !strings.Contains(r.typed, name) {
					r.run("dispatcher check -f captions.yaml -f "+name, "")
				}
			}
		})
	}
}

func checkYAML(t *testing.T, page, block string) {
	t.Helper()
	for documents := yaml.NewDecoder(strings.NewReader(block)); ; {
		var document any
		if err := documents.Decode(&document); err != nil {
			if !errors.Is(err, io.EOF) {
				t.Errorf("%s: %v in\n%s", page, err, block)
			}
			return
		}
	}
}

// Every example must be covered by a test. Commands and YAML for a cluster only get a syntax check.
func TestEveryExampleIsInATest(t *testing.T) {
	paths, err := filepath.Glob("../../docs/*/*.md")
	if err != nil || len(paths) == 0 {
		t.Fatal(paths, err)
	}
	for _, path := range paths {
		name := strings.TrimPrefix(path, "../../")
		tested := checkedElsewhere[name] != "" || slices.Contains(slices.Concat(followed...), name)
		for _, m := range fenced.FindAllStringSubmatch(openPage(t, path).text, -1) {
			if m[1] == "sh" {
				if out, err := exec.Command("bash", "-n", "-c", m[2]).CombinedOutput(); err != nil {
					t.Errorf("%s: %s%s", name, m[2], out)
				}
			}
			if m[1] == "yaml" {
				checkYAML(t, name, m[2])
			}
			if !tested && (m[1] == "sh" && !notHere.MatchString(m[2]) || fileName.MatchString(m[2])) {
				t.Errorf("no test runs this example of %s: add the page to followed\n%s", name, m[2])
			}
		}
	}
}

// readersPrograms returns a PATH in which "go run" starts prebuilt programs, because the examples run outside a Go module.
func readersPrograms(t *testing.T) string {
	t.Helper()
	installed, err := build()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	compile := exec.Command("go", "build", "-ldflags=-w", "-tags", "lean", "-o", dir+"/", "./cmd/dispatcher", "./config/samples/steps")
	compile.Dir = "../.."
	if out, err := compile.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	script := fmt.Sprintf(`#!/bin/sh
case "$*" in
"run -tags lean ./cmd/dispatcher "*) shift 4; exec %[1]q/dispatcher "$@" ;;
"run ./config/samples/steps "*) shift 2; exec %[1]q/steps "$@" ;;
esac
echo "the test has not built this: go $*"; exit 1
`, dir)
	if err := os.WriteFile(filepath.Join(dir, "go"), []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	return installed + ":" + dir + ":" + os.Getenv("PATH")
}

// reader simulates a reader of the manual. It has its own folder and network namespace, so every port is free.
type reader struct {
	t         *testing.T
	dir, path string
	network   int // PID of a process in the network namespace
	typed     string
	// stopDispatcher acts like Ctrl-C in the dispatcher's terminal.
	stopDispatcher func()
}

func newReader(t *testing.T, path string) *reader {
	t.Helper()
	for _, program := range []string{"ip", "nsenter", "curl", "python3"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip(err)
		}
	}
	holder := exec.Command("sh", "-c", "ip link set lo up && echo up && exec cat")
	holder.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	in, _ := holder.StdinPipe()
	out, _ := holder.StdoutPipe()
	if err := holder.Start(); err != nil {
		t.Skipf("make a network namespace: %v", err)
	}
	t.Cleanup(func() {
		in.Close()
		holder.Wait()
	})
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		t.Fatalf("loopback is not up: %v", err)
	}
	r := &reader{t: t, dir: t.TempDir(), path: path, network: holder.Process.Pid, stopDispatcher: func() {}}
	config, err := filepath.Abs("../../config")
	if err == nil {
		err = os.Symlink(config, filepath.Join(r.dir, "config"))
	}
	if err != nil {
		t.Fatal(err)
	}
	r.save("captions.yaml", openPage(t, "../../README.md").block("yaml"))
	return r
}

// follow runs the examples of a page, or of one section if name is "page#Heading".
func (r *reader) follow(name string) {
	r.t.Helper()
	path, heading, _ := strings.Cut(name, "#")
	p := openPage(r.t, "../../"+path)
	if heading != "" {
		p.section(heading)
	}
	blocks := fenced.FindAllStringSubmatch(strings.ReplaceAll(p.text, "/tmp/", r.dir+"/"), -1)
	for i, b := range blocks {
		if file := fileName.FindStringSubmatch(b[2]); file != nil {
			r.save(file[1], b[2])
			continue
		}
		if b[1] != "sh" || notHere.MatchString(b[2]) {
			continue
		}
		shown := ""
		if i+1 < len(blocks) && blocks[i+1][1] == "" {
			shown = blocks[i+1][2]
		}
		r.typed += b[2]
		if server.MatchString(b[2]) {
			r.start(b[2], shown)
		} else {
			r.run(b[2], shown)
		}
	}
}

func (r *reader) save(name, text string) {
	r.t.Helper()
	if err := os.WriteFile(filepath.Join(r.dir, name), []byte(text), 0o600); err != nil {
		r.t.Fatal(err)
	}
}

func (r *reader) shell(command string) *exec.Cmd {
	cmd := exec.Command("nsenter", fmt.Sprintf("--net=/proc/%d/ns/net", r.network), "bash", "-e", "-c", command)
	cmd.Dir, cmd.Env = r.dir, []string{"PATH=" + r.path, "HOME=" + r.dir}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// run runs a command and checks its output. Read-only commands are retried, as events take a moment to arrive.
func (r *reader) run(command, shown string) {
	r.t.Helper()
	looks := strings.HasPrefix(command, "ls ") || strings.HasPrefix(command, "cat ") || strings.HasPrefix(command, "sidestep runs ")
	for deadline := time.Now().Add(waitTimeout); ; time.Sleep(100 * time.Millisecond) {
		out, err := r.shell(command).CombinedOutput()
		if err == nil && hasLines(string(out), shown) && !refusal.Match(out) {
			return
		}
		if !looks || time.Now().After(deadline) {
			r.t.Fatalf("%s\nends with %v and prints\n%s\nwhere the page has\n%s", command, err, out, shown)
		}
	}
}

// refusal matches an HTTP error in the output of "curl -i", which still exits with 0.
var refusal = regexp.MustCompile(`(?m)^HTTP/1.1 [45]`)

// start runs a command in the background, and waits for the output that the page shows.
func (r *reader) start(command, shown string) {
	r.t.Helper()
	dispatcher := strings.Contains(command, "standalone ")
	if dispatcher {
		r.stopDispatcher()
	}
	terminal, err := os.CreateTemp(r.dir, "terminal")
	if err != nil {
		r.t.Fatal(err)
	}
	defer terminal.Close()
	cmd := r.shell("exec " + command)
	cmd.Stdout, cmd.Stderr = terminal, terminal
	if err := cmd.Start(); err != nil {
		r.t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		cmd.Wait()
		close(ended)
	}()
	printed := func() string {
		text, _ := os.ReadFile(terminal.Name())
		return string(text)
	}
	stopped := false
	stop := func(signal os.Signal) {
		select {
		case <-ended:
			if !stopped {
				r.t.Errorf("%s\nhas ended by itself:\n%s", command, printed())
			}
		default:
			cmd.Process.Signal(signal)
			<-ended
		}
		stopped = true
	}
	r.t.Cleanup(func() { stop(os.Kill) })
	if dispatcher {
		r.stopDispatcher = func() { stop(os.Interrupt) }
	}
	for deadline := time.Now().Add(waitTimeout); !hasLines(printed(), shown); time.Sleep(50 * time.Millisecond) {
		select {
		case <-ended:
			r.t.FailNow() // the stop function logs why the command exited
		default:
		}
		if time.Now().After(deadline) {
			r.t.Fatalf("%s\nprints\n%s\nwhere the page has\n%s", command, printed(), shown)
		}
	}
}

func hasLines(text, lines string) bool {
	for line := range strings.Lines(lines) {
		if !strings.Contains(text, strings.TrimSpace(line)) {
			return false
		}
	}
	return true
}
