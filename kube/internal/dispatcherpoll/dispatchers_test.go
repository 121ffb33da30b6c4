package dispatcherpoll

import (
	"errors"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/types"

	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
)

func TestAFindingNamesTheDispatcherThatIsMissing(t *testing.T) {
	knows := func(gen int64) *dispatcherstatus.Answer {
		return &dispatcherstatus.Answer{Epoch: 5, Observed: 5, Channels: map[string]dispatcherstatus.Channel{
			"n/c": {UID: "u", Changed: 5, Subscriptions: map[string]dispatcherstatus.Subscription{"a": {Generation: gen}}},
		}}
	}
	w := Want{UID: "u", Subscriptions: map[types.UID]int64{"a": 2}, Without: []types.UID{"b"}}

	f := w.compare("n/c", []Reply{{Replica: "d-1", Answer: knows(2)}, {Replica: "d-2", Answer: knows(2)}})
	if f.Replicas != 2 || f.Unknown != "" || len(f.Missing) != 0 || len(f.Lingering) != 0 {
		t.Errorf("all is there, and it says %+v", f)
	}
	f = w.compare("n/c", []Reply{{Replica: "d-1", Answer: knows(2)}, {Replica: "d-2", Answer: knows(1)}})
	if f.Unknown != "" || !strings.Contains(f.Missing["a"], "dispatcher d-2 does not know the subscription") {
		t.Errorf("got %+v", f)
	}
	f = w.compare("n/c", []Reply{{Replica: "d-1", Err: errors.New("refused")}, {Replica: "d-2", Answer: knows(2)}})
	if !strings.Contains(f.Unknown, "d-1 does not answer") || f.Missing["a"] == "" || !f.Lingering["b"] || f.Present == "" {
		t.Errorf("got %+v", f)
	}
}
