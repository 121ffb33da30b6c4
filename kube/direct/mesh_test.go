package direct

import (
	"errors"
	"strings"
	"testing"
)

func TestTheGatewayIsPassedIfTheWayToItIsInAMesh(t *testing.T) {
	t.Parallel()
	open := Guard(func(string) error { return nil })
	for name, tt := range map[string]struct {
		meshed string // URLs that contain this string are behind a proxy
		want   error
	}{
		"the dispatcher":      {"", errMeshOnTheWay},
		"the gateway":         {"kourier-internal.kourier-system", errMeshOnTheWay},
		"OpenShift's gateway": {"kourier-internal.knative-serving-ingress", errMeshOnTheWay},
		"something else":      {"bank", nil},
	} {
		g := open.AndMesh(func(url string) bool { return strings.Contains(url, tt.meshed) })
		if got := guarded(map[string]*ingress{"a": {class: kourierClass}}, g)["a"].barred; !errors.Is(got, tt.want) {
			t.Errorf("%s is in a mesh: got %v, want %v", name, got, tt.want)
		}
	}
}
