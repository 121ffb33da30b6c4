package installation

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"
	"sigs.k8s.io/controller-runtime/pkg/event"

	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
)

func TestAFlawOfThePayloadStoreReachesTheChannels(t *testing.T) {
	s := &System{
		Reader: fake.NewClientBuilder().Build(), state: new(clusterbackends.State), changed: make(chan event.TypedGenericEvent[*corev1.ConfigMap], 1),
	}
	for _, flaw := range []string{"it ignores If-None-Match", ""} {
		s.namesFlawed(flaw)
		if len(s.changed) == 0 {
			t.Fatal("the channels are not reconciled")
		}
		<-s.changed
		settings, err := s.Settings(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if settings.NamesFlaw != flaw {
			t.Errorf("the flaw is %q, want %q", settings.NamesFlaw, flaw)
		}
	}
}
