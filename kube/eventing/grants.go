package eventing

import (
	"context"

	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/secrets"
)

const notGranted = "SecretNotGranted"

// checkGrants reports in the ReferencesResolved condition whether the workflow may read its Secrets. The workflow runs even without access,
// because it may catch the error. We cannot watch Secrets, so we must poll. To get the workflow requeued, checkGrants returns errUnresolved
// even when access is granted.
func (w *workflow) checkGrants(ctx context.Context) error {
	manage, names := w.Conditions(), secrets.Declared(w.file.Definition)
	if len(names) == 0 || w.Grants == nil {
		manage.MarkTrue(v1alpha1.ConditionReferencesResolved)
		return nil
	}
	remedies := w.Grants(ctx, client.ObjectKeyFromObject(w), names)
	for _, name := range names {
		if remedy := remedies[name]; remedy != "" {
			manage.MarkFalse(v1alpha1.ConditionReferencesResolved, notGranted, "the secret %s is not granted: %s", name, remedy)
			return errUnresolved
		}
	}
	if len(remedies) > 0 || manage.GetCondition(v1alpha1.ConditionReferencesResolved).GetReason() != notGranted {
		manage.MarkTrue(v1alpha1.ConditionReferencesResolved)
	}
	return errUnresolved
}
