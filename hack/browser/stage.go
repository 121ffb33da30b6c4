package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// stage is a dispatcher with some flows, and the steps that they call.
type stage struct {
	folder string
	events string // base URL for posting events
	page   string
	steps  []net.Listener
	// broken makes the step "ship" reject every event.
	broken atomic.Bool
	// unwell makes the step "ship" respond with 503, so that it is retried.
	unwell atomic.Bool
	// hangs blocks the step "ship" for as long as it is set.
	hangs atomic.Bool
	// mu guards ran, which counts the answered calls of each step.
	mu  sync.Mutex
	ran map[string]int

	dispatcher *exec.Cmd
	sidecar    *exec.Cmd // nil until addPod is called
	log        strings.Builder
	read       sync.WaitGroup
}

// flows is the default YAML for the dispatcher. STEPS is a placeholder for the address of the steps.
const flows = `
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: orders, namespace: shop}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {shortCircuit: Always}}
  steps:
    - {uri: "STEPS/check"}
    - {uri: "STEPS/price"}
    - {uri: "STEPS/ship", delivery: {retry: 1, backoffDelay: PT0.1S, backoffPolicy: linear}}
---
apiVersion: flows.knative.dev/v1
kind: Parallel
metadata: {name: notify, namespace: shop}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {shortCircuit: Always}}
  branches:
    - {filter: {uri: "STEPS/has-mail"}, subscriber: {uri: "STEPS/mail"}}
    - {filter: {uri: "STEPS/has-phone"}, subscriber: {uri: "STEPS/text"}}
---
apiVersion: eventing.knative.dev/v1
kind: Broker
metadata: {name: studio, namespace: media, annotations: {eventing.knative.dev/broker.class: Sidestep}}
---
apiVersion: eventing.knative.dev/v1
kind: Trigger
metadata: {name: thumb, namespace: media}
spec: {broker: studio, filter: {attributes: {type: picture}}, subscriber: {uri: "STEPS/thumb"}}
---
apiVersion: eventing.knative.dev/v1
kind: Trigger
metadata: {name: label, namespace: media}
spec: {broker: studio, filter: {attributes: {type: picture}}, subscriber: {uri: "STEPS/label"}}
`

// open starts the steps, and a dispatcher with the given flows and flags.
func open(ctx context.Context, dispatcher, folder, flows string, flags ...string) (*stage, error) {
	s := &stage{folder: folder, ran: make(map[string]int)}
	steps, err := s.serve("")
	if err != nil {
		return nil, err
	}
	text := strings.ReplaceAll(flows, "STEPS", "http://"+steps.Addr().String())
	if err := os.WriteFile(s.flowsFile(), []byte(text), 0o600); err != nil {
		return nil, errors.Join(err, s.close())
	}
	args := append([]string{
		"standalone", "-f", s.flowsFile(), "--slip-key", s.slipKey(), "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--data", filepath.Join(folder, "data"), "--drain", "1s",
	}, flags...)
	s.dispatcher = exec.CommandContext(ctx, dispatcher, args...)
	log, err := s.dispatcher.StderrPipe()
	if err != nil {
		return nil, errors.Join(err, s.close())
	}
	if err := s.dispatcher.Start(); err != nil {
		s.dispatcher = nil
		return nil, errors.Join(err, s.close())
	}
	ready := make(chan struct{})
	s.read.Go(func() { s.follow(log, ready) })
	<-ready
	if s.page == "" {
		return nil, fmt.Errorf("the dispatcher did not start:\n%s", errors.Join(s.close(), errors.New(s.log.String())))
	}
	return s, nil
}

var (
	eventsAt = regexp.MustCompile(`msg=serving events=(\S+)`)
	pageAt   = regexp.MustCompile(` page=(\S+)`)
)

// follow reads the dispatcher's log to its end. It closes the channel when the page's URL appears, or at the end if the URL never does.
func (s *stage) follow(log io.Reader, ready chan struct{}) {
	said := false
	for lines := bufio.NewScanner(log); lines.Scan(); {
		if said {
			continue
		}
		line := lines.Text()
		fmt.Fprintln(&s.log, line)
		if m := eventsAt.FindStringSubmatch(line); m != nil {
			s.events = "http://" + m[1]
		}
		if m := pageAt.FindStringSubmatch(line); m != nil {
			s.page, said = m[1], true
			close(ready)
		}
	}
	if !said {
		close(ready)
	}
}

// close stops the steps and all child processes.
func (s *stage) close() error {
	var err error
	for _, l := range s.steps {
		err = errors.Join(err, l.Close())
	}
	if s.dispatcher != nil {
		err = errors.Join(err, s.dispatcher.Process.Signal(syscall.SIGTERM))
	}
	s.read.Wait()
	if s.dispatcher != nil {
		err = errors.Join(err, s.dispatcher.Wait())
	}
	if s.sidecar != nil {
		err = errors.Join(err, s.sidecar.Process.Signal(syscall.SIGTERM), s.sidecar.Wait())
	}
	return err
}

// serve starts a server for steps, which runs until the stage is closed. A non-empty argument replaces the path of every request.
func (s *stage) serve(only string) (net.Listener, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	s.steps = append(s.steps, l)
	s.read.Go(func() {
		_ = http.Serve(l, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { // returns when l is closed
			r.URL.Path = cmp.Or(only, r.URL.Path)
			s.step(w, r)
		}))
	})
	return l, nil
}

// step handles all steps. It echoes the event, except that the last step of a flow sends no reply.
func (s *stage) step(w http.ResponseWriter, r *http.Request) {
	name := strings.Trim(r.URL.Path, "/")
	data, err := io.ReadAll(r.Body)
	if err != nil {
		return // the dispatcher has given up
	}
	time.Sleep(map[string]time.Duration{"check": 2, "price": 6, "ship": 4, "label": 9, "crop": 3, "read": 8, "index": 2}[name] * time.Millisecond)
	if name == "bank" {
		s.bank(w, r, string(data))
		return
	}
	for name == "ship" && s.hangs.Load() && r.Context().Err() == nil {
		time.Sleep(10 * time.Millisecond)
	}
	if name == "ship" && s.broken.Load() {
		http.Error(w, "no such street: <b>Elm</b>", http.StatusUnprocessableEntity)
		return
	}
	if name == "ship" && s.unwell.Load() {
		http.Error(w, "no stock", http.StatusServiceUnavailable)
		return
	}
	s.mu.Lock()
	s.ran[name]++
	s.mu.Unlock()
	switch name {
	case "ship", "mail", "text", "thumb", "label", "index":
		w.WriteHeader(http.StatusAccepted)
		return
	}
	for _, attribute := range []string{"id", "source", "type", "specversion"} {
		w.Header().Set("Ce-"+attribute, r.Header.Get("Ce-"+attribute))
	}
	w.Header().Set("Content-Type", r.Header.Get("Content-Type"))
	_, _ = w.Write(data)
}

func (s *stage) calls(step string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ran[step]
}

// post sends an event to a channel.
func (s *stage) post(ctx context.Context, channel, id, kind, data string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.events+"/"+channel, strings.NewReader(data))
	if err != nil {
		return err
	}
	for name, value := range map[string]string{"Ce-Specversion": "1.0", "Ce-Id": id, "Ce-Source": "/till/4", "Ce-Type": kind, "Content-Type": "text/plain"} {
		req.Header.Set(name, value)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusAccepted {
		return fmt.Errorf("post %s to %s: %s", id, channel, resp.Status)
	}
	return nil
}

// build compiles a program of this repository, unless the variable SIDESTEP_<NAME> points to a prebuilt one.
func build(ctx context.Context, folder, name string) (string, error) {
	if made := os.Getenv("SIDESTEP_" + strings.ToUpper(name)); made != "" {
		return made, nil
	}
	program := filepath.Join(folder, name)
	c := exec.CommandContext(ctx, "go", "build", "-C", "../..", "-o", program, "./cmd/"+name)
	if out, err := c.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build the %s: %w\n%s", name, err, out)
	}
	return program, nil
}
