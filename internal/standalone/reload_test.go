package standalone

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/payloadstores"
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

// An invalid file changes nothing. In particular, it does not cancel the retries of an earlier edit.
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
	s.write("config.yaml", configDataYAML("  claim-check: 'store: "+payloadstores.FolderURL(store)+"'\n"))
	r.awaitLog("not applied")
	s.write("broken.yaml", "kind: [")
	r.awaitLog("broken.yaml")
	if err := os.Remove(obstacle); err != nil {
		t.Fatal(err)
	}
	r.applied(1)
	if line := r.logs.find("applied the changed files"); line != "" {
		t.Errorf("the files are broken, and the log says: %s", line)
	}
	if _, err := os.Stat(store); err != nil {
		t.Error(err)
	}
}

func TestAFlowThatIsAppliedWithoutItsNewStorageIsAnnounced(t *testing.T) {
	t.Parallel()
	obstacle := filepath.Join(t.TempDir(), "mount")
	if err := os.WriteFile(obstacle, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for setting, data := range map[string]string{
		"nats.url":    "  backend: nats\n  nats: 'url: nats://" + brokertest.FreeAddress(t) + "'\n",
		"claim-check": "  claim-check: 'store: " + payloadstores.FolderURL(filepath.Join(obstacle, "payloads")) + "'\n",
	} {
		t.Run(setting, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			s.write("flow.yaml", sequenceYAML("flow", "Never", s.step("one")))
			r := s.start()
			s.write("more.yaml", sequenceYAML("added", "Never", s.step("two"))+"---\n"+configDataYAML(data))
			r.awaitLog("not applied")
			r.accept("/default/added-kn-sequence-0", "e")
			s.wantDelivered("two", "e")
			if line := r.logs.find("not applied"); !strings.Contains(line, "the flows were applied") || !strings.Contains(line, setting) {
				t.Errorf("want the log to say that the flows were applied, and to name %s: %s", setting, line)
			}
			if !strings.Contains(r.stdout.String(), "/default/added-kn-sequence-0") {
				t.Errorf("the new flow's address was not printed:\n%s", r.stdout)
			}
			r.finish()
			r = s.start()
			r.accept("/"+flowLog, "restarted")
			s.wantDelivered("one", "restarted")
			r.awaitLog("the new storage was not applied")
		})
	}
}
