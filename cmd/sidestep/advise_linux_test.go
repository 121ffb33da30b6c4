package main

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/freeport"
)

// The test requests advice for a flow, applies it, and checks that it took effect.
func TestAdviceCanBeFollowed(t *testing.T) {
	if testing.Short() {
		t.Skip("builds three programs")
	}
	programs, err := build()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	files := filepath.Join(dir, "files")
	if err := os.Mkdir(files, 0o700); err != nil {
		t.Fatal(err)
	}
	var yaml, steps strings.Builder
	for i, name := range []string{"resize", "caption", "frame"} {
		url := resizer(t, []time.Duration{40, 5, 10}[i]*time.Millisecond, func(string) int { return 100 })
		fmt.Fprintf(&yaml, "apiVersion: v1\nkind: Service\nmetadata: {name: %s, annotations: {sidestep.dev/address: %q}}\n---\n", name, url)
		fmt.Fprintf(&steps, "  - ref: {apiVersion: v1, kind: Service, name: %s}\n", name)
	}
	yaml.WriteString("apiVersion: flows.knative.dev/v1\nkind: Sequence\nmetadata: {name: photos}\nspec:\n" +
		"  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {shortCircuit: Colocated}}\n  steps:\n" + steps.String())
	if err := os.WriteFile(filepath.Join(files, "photos.yaml"), []byte(yaml.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	w := &session{t: t, ports: make(map[string]string), sidestep: filepath.Join(programs, "sidestep")}
	key := filepath.Join(dir, "slip.pem")
	w.start(exec.Command(filepath.Join(programs, "dispatcher"), "standalone", "-f", files, "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0",
		"--data", filepath.Join(dir, "data"), "--slip-key", key, "--output", "json", "--log-format", "json"))
	for i := range 20 {
		w.post(fmt.Sprint("before-", i))
	}
	w.until("photos: resize, caption and frame in one pod", "advise photos")
	page := openPage(t, "../../docs/speed/pods.md")
	w.prints(strings.TrimPrefix(strings.TrimSpace(page.block("sh")), "sidestep "), page.block(""))

	patch, err := exec.Command(w.sidestep, "advise", "photos", "--patch", "--address", w.admin).Output()
	if err != nil {
		t.Fatal(err)
	}
	free, err := freeport.Address()
	if err != nil {
		t.Fatal(err)
	}
	text := strings.ReplaceAll(string(patch), "127.0.0.1:9300", free) // the default port may be in use
	line := regexp.MustCompile(`(?m)^#   sidecar (.*)$`).FindStringSubmatch(text)
	if line == nil {
		t.Fatalf("it does not say how to start a sidecar:\n%s", text)
	}
	sidecar := exec.Command(filepath.Join(programs, "sidecar"), strings.Fields(strings.Replace(line[1], `"$(mktemp -d)"`, t.TempDir(), 1))...)
	sidecar.Dir = t.TempDir() // start without a key file, as for a user whose dispatcher creates it later
	if err := sidecar.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		sidecar.Process.Signal(os.Interrupt)
		sidecar.Wait()
	})
	await.For(t, "the sidecar to start before the key exists", func() error {
		conn, err := net.Dial("tcp", free)
		if err == nil {
			conn.Close()
		}
		return err
	})
	if err := os.Link(key+".pub", filepath.Join(sidecar.Dir, "slip.pem.pub")); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(files, "pod.yaml"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	for i, deadline := 0, time.Now().Add(waitTimeout); ; i++ {
		w.post(fmt.Sprint("after-", i))
		out, err := exec.Command(w.sidestep, "flows", "photos", "3", "-o", "json", "--address", w.admin).Output()
		var step struct{ InPod int64 }
		if err == nil && json.Unmarshal(out, &step) == nil && step.InPod > 20 {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("the steps do not share a pod: %v\n%s", err, out)
		}
		time.Sleep(20 * time.Millisecond)
	}
	w.until("Nothing is to be gained", "advise photos")
}
