package installation

import (
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/kube/watch"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// storeStartsWithin is how long the store of a new installation may be unavailable without a Warning. The
// kubelet takes up to two minutes to put the new password into the controller's volume.
const storeStartsWithin = 2 * time.Minute

// storeIsStarting reports whether err only means that a new installation's store is not up yet. The caller must hold s.mu.
func (s *System) storeIsStarting(config *corev1.ConfigMap, err error) bool {
	if s.firstProblem.IsZero() {
		s.firstProblem = s.now()
	}
	c, bad := watch.Config(config)
	return bad == nil && c.Backend == manifest.BackendEmbedded && s.state.Empty() &&
		errors.Is(err, backend.ErrUnavailable) && !errors.Is(err, ErrNoVolume) && s.now().Sub(s.firstProblem) < storeStartsWithin
}
