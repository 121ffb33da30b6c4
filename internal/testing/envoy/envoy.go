// Package envoy runs a real Envoy for tests, configured like Istio's sidecar proxy.
//
//	caller --> Outbound --mutual TLS--> Inbound --> server
//
// There is no iptables redirection, so a test must point its client at a listener's address. Istio's own filters for telemetry
// and metadata exchange are missing, because upstream Envoy does not include them.
package envoy

import (
	"encoding/json"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// Start starts Envoy with the Mesh's listeners. Envoy runs until the test ends.
func (m *Mesh) Start() {
	t := m.t
	t.Helper()
	config, err := json.Marshal(object{"static_resources": object{"listeners": m.listeners, "clusters": m.clusters}})
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	file, log := filepath.Join(dir, "envoy.json"), filepath.Join(dir, "envoy.log")
	if err := os.WriteFile(file, config, 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := os.Create(log)
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	cmd := exec.CommandContext(t.Context(), m.program, "-c", file, "--concurrency", "1", "--disable-hot-restart")
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = out, out, childAttr()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = cmd.Wait() // ignore the error: the test killed Envoy, or Envoy's log says why it exited
	}()
	t.Cleanup(func() { <-ended })
	await.For(t, "Envoy to serve", func() error {
		select {
		case <-ended:
			said, _ := os.ReadFile(log)
			t.Fatalf("Envoy has ended: %s", said[max(0, len(said)-2000):])
		default:
		}
		said, err := os.ReadFile(log)
		if err == nil && !strings.Contains(string(said), "starting workers") {
			err = errors.New("it has not started its workers")
		}
		if err != nil {
			return err
		}
		return m.listens()
	})
}

func (m *Mesh) listens() error {
	for _, address := range m.addresses {
		c, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		c.Close()
	}
	return nil
}

// New returns a Mesh without listeners. It skips the test with -short, and where Envoy cannot run.
func New(t testing.TB) *Mesh {
	t.Helper()
	if testing.Short() {
		t.Skip("starts Envoy")
	}
	if err := available(); err != nil {
		t.Skip(err)
	}
	path, err := program()
	if err != nil {
		t.Fatal(err)
	}
	return &Mesh{t: t, program: path, identity: identity(t)}
}
