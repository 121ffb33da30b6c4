package standalone

import (
	"net/http"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestRemoval_AShortenedFlowKeepsItsRetainedEvents(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	a, b, c := s.step("a"), s.step("b"), s.step("c")
	s.write("all.yaml", sequenceYAML("order", "Never, retain: 24h", a, b, c))
	r := s.start()
	r.accept(orders, "small")
	if status, err := r.sendData(orders, "large", strings.Repeat("x", 300<<10)); status != http.StatusAccepted {
		t.Fatal(status, err)
	}
	s.wantDelivered("c", "small", "large")
	await.For(t, "everything to be settled", r.settled)
	r.editAll(1, sequenceYAML("order", "Never, retain: 24h", b, c))
	await.For(t, "the deletion of the third position", func() bool { return len(r.places(t)) == 2 })
	res, err := client.Post(r.admin+adminapi.ReplayPath+"?flow=default/order&subscription=default/order-kn-sequence-1", "", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		t.Fatal(res.Status)
	}
	await.For(t, "both events at c again", func() bool { return s.got("c")["small"] == 2 && s.got("c")["large"] == 2 })
}
