package reconcile

import (
	"cmp"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// quota sets a warning condition if the channel rejects new events because of a quota, its backlog limit or a full disk.
func (w *work) quota() {
	manage := w.c.Conditions()
	most, lag := cmp.Or(w.c.Spec.MaxBacklog, w.settings.State.Config.Dispatch.MaxBacklog), w.c.Status.Lag
	switch is := w.settings.Spent[w.c.Namespace]; {
	case w.settings.DiskFull && w.c.Status.Backend == manifest.BackendEmbedded:
		manage.MarkFalse(v1alpha1.ConditionWithinQuota, "DiskFull",
			"the disk of sidestep-store is full: new events get 503, and those under way go on; clear the channel with the greatest lag, or enlarge the claims data-sidestep-store-N")
	case most > 0 && lag != nil && *lag >= most:
		manage.MarkFalse(v1alpha1.ConditionWithinQuota, "BacklogFull",
			"the slowest subscription has %d events left, and may have %d: the channel takes no new ones until some were delivered", *lag, most)
	case is.Log:
		manage.MarkFalse(v1alpha1.ConditionWithinQuota, "LogQuotaUsedUp",
			"the logs of this namespace keep as much as they may: its channels take no new events until subscribers have taken some; look for the channel with the greatest lag")
	case is.Payloads:
		manage.MarkFalse(v1alpha1.ConditionWithinQuota, "PayloadQuotaUsedUp",
			"the large payloads of this namespace take as much room as they may: its channels take only small events until subscribers have taken some of the others")
	default:
		_ = manage.ClearCondition(v1alpha1.ConditionWithinQuota)
	}
}
