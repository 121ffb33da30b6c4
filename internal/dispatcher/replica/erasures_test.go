package replica

import (
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

func TestErasures_EvictTheLargestNamespace(t *testing.T) {
	var e erasures
	e.add(adminapi.Choice{Namespace: "quiet"})
	for range maxErasures + 10 {
		e.add(adminapi.Choice{Namespace: "noisy"})
	}
	if len(e.all) != maxErasures || e.all[0].namespace != "quiet" {
		t.Errorf("%d are remembered, the first one of %s", len(e.all), e.all[0].namespace)
	}
}
