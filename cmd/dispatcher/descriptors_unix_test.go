//go:build unix

package main

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// Clients open more connections than the process has file descriptors, on each of its listeners in turn. The process must survive
// until they disconnect, and log the problem once.
func TestTooManyClientsDoNotEndTheProcess(t *testing.T) {
	t.Parallel()
	var delivered atomic.Int64
	step := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		delivered.Add(1)
		w.WriteHeader(http.StatusAccepted)
	}))
	defer step.Close()
	i := install(t, fmt.Sprintf(`
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: s}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel}
  steps: [{uri: %q}]
`, step.URL), "")
	limited := filepath.Join(t.TempDir(), "dispatcher")
	if err := os.WriteFile(limited, []byte("#!/bin/sh\nulimit -n 100; exec '"+i.binary+"' \"$@\"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	i.binary = limited
	url := i.start(t)
	client := &http.Client{Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true}}
	send := func() {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader("{}"))
		if err != nil {
			t.Fatal(err)
		}
		for name, value := range map[string]string{"ce-specversion": "1.0", "ce-id": "1", "ce-source": "/x", "ce-type": "t"} {
			r.Header.Set(name, value)
		}
		a, err := client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		a.Body.Close()
		if a.StatusCode != http.StatusAccepted {
			t.Errorf("an event is answered with %s", a.Status)
		}
	}
	send()
	for n, address := range []string{i.listen, i.admin} {
		var held []net.Conn
		for range 200 {
			c, err := net.DialTimeout("tcp", address, time.Second)
			if err != nil {
				break // the kernel's accept queue is full
			}
			defer c.Close()
			held = append(held, c)
		}
		await.For(t, "the process to say what it lacks", func() bool { return i.stderr.count("LimitNOFILE") > 0 })
		if address == i.listen { // a flood on the event listener must not block the admin server
			a, err := client.Get("http://" + i.admin + "/healthz")
			if err != nil {
				t.Fatal(err)
			}
			a.Body.Close()
		}
		for _, c := range held {
			c.Close()
		}
		send()
		await.For(t, "the event", func() bool { return delivered.Load() == int64(n+2) })
	}
	i.alive(t)
	if n := i.stderr.count("LimitNOFILE"); n != 1 {
		t.Errorf("it was said %d times", n)
	}
}
