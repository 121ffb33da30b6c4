package main

import (
	"bytes"
	"fmt"
	"io"
	"log"
	"net"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/freeport"
)

// order is padded JSON whose first half is valid by itself, so a careless step would accept a truncated body.
var order = append([]byte(`{"total": 1}`), bytes.Repeat([]byte(" "), 1<<20)...)

// begin sends an event with the first n bytes of order.
func begin(t *testing.T, address string, n int) *net.TCPConn {
	t.Helper()
	c, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	if _, err := fmt.Fprintf(c, "POST / HTTP/1.1\r\nHost: step\r\nConnection: close\r\nce-specversion: 1.0\r\nce-id: 1\r\nce-source: /test\r\n"+
		"ce-type: order\r\nce-subject: lamp\r\ncontent-type: application/json\r\ncontent-length: %d\r\n\r\n%s", len(order), order[:n]); err != nil {
		t.Fatal(err)
	}
	return c.(*net.TCPConn)
}

// reset aborts a request with a TCP reset, as the dispatcher does when the previous step has failed.
func reset(c *net.TCPConn) {
	c.SetLinger(0)
	c.Close()
}

// answerToHalf sends half a request body to a step, aborts, and returns the first line of the step's answer, or "". It sends
// through a proxy, which turns the TCP reset into an ordinary close. The proxy would not read the answer, so the test intercepts
// the connection between proxy and step.
func answerToHalf(t *testing.T, step string) string {
	t.Helper()
	tap, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer tap.Close()
	reverse := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: tap.Addr().String()})
	reverse.ErrorLog = log.New(io.Discard, "", 0)
	proxy := httptest.NewServer(reverse)
	defer proxy.Close()
	to, err := net.Dial("tcp", step)
	if err != nil {
		t.Fatal(err)
	}
	defer to.Close()

	arrived, passed := make(chan struct{}), make(chan error, 1)
	go func() {
		from, err := tap.Accept()
		if err == nil {
			defer from.Close()
			_, err = io.CopyN(to, from, int64(len(order)/4))
		}
		if close(arrived); err == nil {
			_, err = io.Copy(to, from)
		}
		passed <- err
	}()
	sender := begin(t, proxy.Listener.Addr().String(), len(order)/2)
	<-arrived
	reset(sender)
	if err := <-passed; err != nil {
		t.Fatalf("the proxy has not closed its connection in order: %v", err)
	}
	to.(*net.TCPConn).CloseWrite()
	return firstLine(to)
}

func firstLine(r io.Reader) string {
	answer, _ := io.ReadAll(r) // a connection reset counts as no answer
	line, _, _ := strings.Cut(string(answer), "\r\n")
	return line
}

func TestNoSampleStepActsOnHalfABody(t *testing.T) {
	b := newBench(t)
	for name, address := range b.urls {
		// A truncated body must get 408, which is retried. A permanent error would turn a valid event into a dead letter.
		if got := answerToHalf(t, strings.TrimPrefix(address, "http://")); !strings.Contains(got, " 408 ") {
			t.Errorf("%s answers %q, want 408", name, got)
		}
	}
	if b.stdout.Len() > 0 {
		t.Errorf("steps have run:\n%s", b.stdout)
	}
}

var (
	example  = regexp.MustCompile("(?ms)^```(python|js|go)\n(.*?)^```$")
	stepPort = regexp.MustCompile(`\b9[2-4]00\b`)
)

func TestNoStepOfTheManualActsOnHalfABodyOrDiesOfIt(t *testing.T) {
	pages, err := filepath.Glob("../../../docs/*/*.md")
	if err != nil {
		t.Fatal(err)
	}
	found := 0
	for _, page := range pages {
		if filepath.Base(page) == "frameworks.md" {
			continue // it has only excerpts; hack/runtimes sends half a body to the whole steps
		}
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range example.FindAllStringSubmatch(string(text), -1) {
			if m[1] == "go" && !strings.Contains(m[2], "ListenAndServe") || m[1] == "python" && strings.HasPrefix(m[2], "def ") {
				continue // this code block is not a step
			}
			found++
			t.Run(filepath.Base(page)+" "+m[1], func(t *testing.T) {
				step := startProgram(t, m[1], m[2])
				if got := answerToHalf(t, step); strings.Contains(got, " 20") {
					t.Errorf("half a body is answered with %q", got)
				}
				reset(begin(t, step, len(order)/2))
				if got := firstLine(begin(t, step, len(order))); !strings.Contains(got, " 200 ") {
					t.Errorf("the next event is answered with %q", got)
				}
			})
		}
	}
	if found == 0 {
		t.Error("the manual has no steps")
	}
}

// startProgram runs a step from the manual, changing only its port, and returns its address.
func startProgram(t *testing.T, language, code string) string {
	t.Helper()
	address, err := freeport.Address()
	if err != nil {
		t.Fatal(err)
	}
	_, port, _ := net.SplitHostPort(address)
	code = stepPort.ReplaceAllString(code, port)
	command := map[string][]string{"python": {"python3", "-c", code}, "js": {"node", "-e", code}}[language]
	if language == "go" {
		command = []string{compile(t, code)}
	}
	if _, err := exec.LookPath(command[0]); err != nil {
		t.Skip(err)
	}
	step := exec.CommandContext(t.Context(), command[0], command[1:]...)
	step.Dir = t.TempDir() // the step may write files
	if err := step.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = step.Wait() }) // the test's context has already killed the process
	await.For(t, "the step to listen", func() error {
		conn, err := net.Dial("tcp", address)
		if err == nil {
			conn.Close()
		}
		return err
	})
	return address
}

func compile(t *testing.T, code string) (program string) {
	t.Helper()
	if testing.Short() {
		t.Skip("builds a program")
	}
	program = filepath.Join(t.TempDir(), "step")
	if err := os.WriteFile(program+".go", []byte(code), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("go", "build", "-o", program, program+".go").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return program
}
