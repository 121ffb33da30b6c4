package reconcile

import (
	"time"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// downPoll is how often a channel is reconciled while its backend is down, in case the recovery notification is missed.
const downPoll = 30 * time.Second

// backendIsDown reports whether the channel's backend is unavailable, and if so records that in the status. The caller then skips
// all backend calls, each of which would time out. System requeues all channels when the backend recovers.
func (w *work) backendIsDown() bool {
	id := w.place().Home
	err := w.settings.Away[id]
	if err == nil {
		return false
	}
	w.soon(downPoll)
	look := "look at its servers"
	if w.settings.State.Backends[id].Kind == manifest.BackendEmbedded {
		look = "see kubectl -n knative-eventing get pods -l app.kubernetes.io/component=store"
	}
	w.c.Conditions().MarkFalse(v1alpha1.ConditionBackendReady, reasonOf(err),
		"the backend does not answer: what was accepted waits, and new events are refused with 503; %s: %v", look, err)
	return true
}
