package standalone

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestEditsInSubfoldersApplyWithTheGivenAddresses(t *testing.T) {
	s := newSite(t)
	s.data = filepath.Join(s.dir, "data")
	s.write("a.yaml", `{apiVersion: eventing.knative.dev/v1, kind: Trigger, metadata: {name: t},
  spec: {subscriber: {ref: {apiVersion: serving.knative.dev/v1, kind: Service, name: pay}}}}`)
	r := s.start(func(c *Config) {
		c.Recursive, c.Services = true, map[string]string{"pay": s.step("pay"), "mail": s.step("mail")}
	})
	if status, text := r.get("/api/v1/objects"); status != http.StatusOK || !strings.Contains(text, `"kind":"Broker"`) {
		t.Errorf("the implied Broker is not among the objects: %d, %s", status, text)
	}
	if err := os.MkdirAll(filepath.Join(s.dir, "new", "config"), 0o700); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"mail", "pay"} {
		s.write("new/config/flow.yaml", sequenceYAML(name, "Always", "http://"+name+".default.svc.cluster.local/"))
		await.For(t, "the flow "+name, func() bool { return r.post("/default/"+name+"-kn-sequence-0", "1") == http.StatusAccepted })
		s.wantDelivered(name, "1")
	}
	if err := os.Rename(filepath.Join(s.dir, "new"), filepath.Join(t.TempDir(), "gone")); err != nil {
		t.Fatal(err)
	}
	await.For(t, "the flow to go with its folder", func() bool { return r.post("/default/pay-kn-sequence-0", "2") == http.StatusNotFound })
}

func TestAManifestThatIsCutOffIsNotTakenForAnotherToolsFile(t *testing.T) {
	s := newSite(t)
	p := &process{Config: Config{Paths: []string{s.dir}, Recursive: true}}
	s.write("flow.yaml", sequenceYAML("a", "Always", "http://127.0.0.1:1"))
	p.filled = withContent(p.snapshot())
	s.write("flow.yaml", "apiVersion: flows")
	if err := p.parseEdit(p.snapshot()); err == nil || !strings.Contains(err.Error(), "has no kind any more") {
		t.Errorf("got %v", err)
	}
}
