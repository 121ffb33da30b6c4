package standalone

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/config/payloadurl"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

func (r *running) awaitLog(text string) {
	r.t.Helper()
	await.For(r.t, "the log to say "+text, func() bool { return r.logs.find(text) != "" })
}

func TestAnEditDuringAnOutageIsAppliedAfterIt(t *testing.T) {
	if testing.Short() {
		t.Skip("it waits for a request to time out")
	}
	t.Parallel()
	broker := brokertest.Start(t)
	s := newSite(t)
	one, two := s.step("one"), s.step("two")
	s.write("flow.yaml", sequenceYAML("flow", "Never", one))
	s.write("config.yaml", configDataYAML("  backend: nats\n  nats: 'url: nats://"+broker.Address+"'\n"))
	r := s.start()
	broker.Kill()
	s.write("flow.yaml", sequenceYAML("flow", "Never", one, two))
	r.awaitLog("not applied")
	broker.Restart(t)
	r.applied(1)
	r.accept("/"+flowLog, "e")
	s.wantDelivered("two", "e")
}

// A broken file changes nothing: not even that an earlier edit is yet to be applied.
func TestAnEditIsAppliedOnceItsPayloadStoreCanBeOpened(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.write("flow.yaml", sequenceYAML("flow", "Never", s.step("one")))
	r := s.start()
	obstacle := filepath.Join(t.TempDir(), "mount")
	if err := os.WriteFile(obstacle, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	store := filepath.Join(obstacle, "payloads")
	s.write("config.yaml", configDataYAML("  claim-check: 'store: "+payloadurl.FolderURL(store)+"'\n"))
	r.awaitLog("not applied")
	s.write("broken.yaml", "kind: [")
	r.awaitLog("broken.yaml")
	if err := os.Remove(obstacle); err != nil {
		t.Fatal(err)
	}
	r.applied(1)
	if _, err := os.Stat(store); err != nil {
		t.Error(err)
	}
}
