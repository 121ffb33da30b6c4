package standalone

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestPayloadsAreFoundOnTheBackendThatTheLogsHaveLeft(t *testing.T) {
	t.Parallel()
	const store, large = "  claim-check: 'store: nats://claims'\n", 300 << 10
	n := startServer(t, server.Options{})
	s, w := newSite(t), newWard(t)
	s.write("fan.yaml", fanYAML+subscriptionYAML("step", w.URL+"/step", "  delivery: {retry: 999, backoffDelay: PT2S, backoffMax: PT2S}\n"))
	s.write("config.yaml", configDataYAML(store))
	r := s.start()
	if status, err := r.sendData("/default/fan", "large", strings.Repeat("x", large)); status != http.StatusAccepted || err != nil {
		t.Fatalf("status %d, %v", status, err)
	}
	s.write("config.yaml", configDataYAML(store+"  backend: nats\n  nats: 'url: "+n.ClientURL()+"'\n"))
	await.For(t, "the move", func() bool {
		p := r.places(t)["default/fan"]
		return strings.HasPrefix(p.Home, "nats") && !p.Moving()
	})
	r.finish()

	w.ill.Store(false)
	s.start()
	await.For(t, "the event to come", func() bool { got, _ := w.at("/step"); return len(got) > 0 })
	if got, _ := w.at("/step"); got[0] != fmt.Sprintf("large %d x", large) {
		t.Errorf("the step got %q", got)
	}
}
