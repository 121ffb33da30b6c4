package standalone

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// An event that is too large for a record keeps its payload when its subscription is removed and then added again.
func TestLargeEventsOfARemovedSubscriptionKeepTheirPayloads(t *testing.T) {
	t.Parallel()
	s, w := newSite(t), newWard(t)
	const settings = "---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: config-sidestep, namespace: knative-eventing}\n" +
		"data: {dispatch: 'drainOnDelete: 0.5s'}\n"
	with := settings + "---\n" + fanYAML + subscriptionYAML("step", w.URL+"/step", "  delivery: {retry: 99, backoffPolicy: linear, backoffDelay: PT0.5S}\n")
	s.write("fan.yaml", with)
	r := s.start()
	const large = 300 << 10
	if status, err := r.sendData("/default/fan", "large", strings.Repeat("x", large)); status != http.StatusAccepted || err != nil {
		t.Fatalf("status %d, %v", status, err)
	}
	s.write("fan.yaml", settings+"---\n"+fanYAML)
	await.For(t, "the event to be kept", func() bool {
		const kept = `sidestep_removed_records_kept{reason="subscription-removed"} `
		return r.metric(kept+"1") || r.metric(kept+"2") // The event counts twice if it was just being stored for a retry.
	})
	w.ill.Store(false)
	s.write("fan.yaml", with)
	await.For(t, "the event to come", func() bool { got, _ := w.at("/step"); return len(got) > 0 })
	if got, _ := w.at("/step"); got[0] != fmt.Sprintf("large %d x", large) {
		t.Errorf("the step got %q", got)
	}
}
