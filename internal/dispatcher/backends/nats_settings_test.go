package backends

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// strict configures a NATS account with tight limits, a JetStream domain and a required inbox prefix.
const strict = `
	listen: "ADDRESS"
	jetstream: {store_dir: "FOLDER", domain: hub}
	accounts: {A: {
		jetstream: {max_file: 500MB, max_mem: 1MB, max_streams: 3, max_bytes_required: true}
		users: [{user: a, password: secret, permissions: {
			publish: {allow: ["$JS.API.>", "$JS.ACK.>", "sidestep.>"]}
			subscribe: {allow: ["_INBOX_a.>"]}
		}}]
	}}`

const settings = `apiVersion: v1
kind: ConfigMap
metadata: {name: config-sidestep}
data:
  backend: nats
  nats: |
    url: nats://ADDRESS
    user: a
    passwordFile: FOLDER/password
    domain: hub
    inboxPrefix: _INBOX_a
    streams: 2
    maxBytes: 400Mi
`

// The NATS settings in config-sidestep must take effect on the server.
func TestNATSSettingsAreThoseOfTheConnection(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	dir := t.TempDir()
	fill := strings.NewReplacer("ADDRESS", brokertest.FreeAddress(t), "FOLDER", dir)
	write := func(name, text string) string {
		file := filepath.Join(dir, name)
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return file
	}
	write("password", "secret\n")
	o, err := server.ProcessConfigFile(write("nats.conf", fill.Replace(strict)))
	if err != nil {
		t.Fatal(err)
	}
	o.NoLog, o.NoSigs = true, true
	s, err := server.NewServer(o)
	if err != nil {
		t.Fatal(err)
	}
	s.Start()
	t.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
	if !s.ReadyForConnections(10 * time.Second) {
		t.Fatal("the server does not become ready")
	}

	set, err := manifest.Parse("config.yaml", []byte(fill.Replace(settings)))
	if err != nil {
		t.Fatal(err)
	}
	b, err := NATS(ctx, &set.Config.NATS, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close(ctx)
	logs := []string{"a/1", "a/2", "a/3", "a/4", "a/5"}
	for _, log := range logs {
		if _, err := b.EnsureLog(ctx, backend.Log{Name: log}); err != nil {
			t.Fatal(err)
		}
	}
	// Publish only after all stream updates. Publishing creates a consumer, which in nats-server races with a stream update.
	for _, log := range logs {
		if err := b.Publish(ctx, log, &backend.Record{Data: []byte("1")}); err != nil {
			t.Fatal(err)
		}
	}
}
