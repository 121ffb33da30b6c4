package standalone

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/payloadstores"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestARefusedEditIsShownUntilItIsCorrected(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	flow := sequenceYAML("flow", "Never", s.step("one"))
	s.write("flow.yaml", flow)
	r := s.start()
	shows := func(want string) {
		t.Helper()
		await.For(t, "the refusal to be: "+want, func() bool {
			steps, err := (&adminapi.Client{URL: r.admin, HTTP: client}).Flows(t.Context(), adminapi.Choice{})
			return err == nil && strings.Contains(steps[0].EditRefused, want) && (steps[0].EditRefused != "") == (want != "") &&
				r.metric(`sidestep_edit_refused{channel="",namespace=""} 1`) == (want != "")
		})
	}
	obstacle := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(obstacle, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for want, edit := range map[string]string{
		"flow.yaml":   "kind: [",
		"claim-check": configDataYAML("  claim-check: 'store: " + payloadstores.FolderURL(filepath.Join(obstacle, "payloads")) + "'\n"),
	} {
		s.write("flow.yaml", flow+"\n---\n"+edit)
		shows(want)
		s.write("flow.yaml", flow)
		shows("")
	}
}
