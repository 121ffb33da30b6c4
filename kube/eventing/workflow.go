package eventing

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"knative.dev/eventing/pkg/apis/feature"
	"knative.dev/pkg/apis"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/webhook"
	language "github.com/sidestep-dev/sidestep/internal/workflow"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// workflows reconciles SidestepWorkflows.
type workflows struct {
	Shared
	Options
}

// Reconcile implements reconcile.Reconciler.
func (r *workflows) Reconcile(ctx context.Context, req ctrl.Request) (ctrl.Result, error) {
	stored := new(v1alpha1.SidestepWorkflow)
	if err := r.Client.Get(ctx, req.NamespacedName, stored); err != nil {
		r.Refs.Track(ctx, req.NamespacedName)
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	if !stored.DeletionTimestamp.IsZero() {
		return ctrl.Result{}, nil // Kubernetes garbage-collects the workflow's channels
	}
	flags, err := r.Features(ctx)
	if err != nil {
		return ctrl.Result{}, err
	}
	w := &workflow{workflows: r, SidestepWorkflow: stored.DeepCopy(), flags: flags}
	w.Conditions().InitializeConditions()
	w.Status.ObservedGeneration = w.Generation
	if err = w.reconcile(ctx); apierrors.IsConflict(err) || errors.Is(err, errBehind) {
		return outcome(ctx, err) // do not save the status, which would show a spurious failure
	}
	err = errors.Join(err, r.noteRefusal(ctx, stored, &w.Status.Status, w.Name))
	return r.outcome(ctx, stored, errors.Join(err, r.save(ctx, stored, w.SidestepWorkflow)))
}

// workflow holds the state of one reconciliation of a SidestepWorkflow.
type workflow struct {
	*workflows
	*v1alpha1.SidestepWorkflow
	flags feature.Flags
	file  *manifest.Workflow // nil if the definition is invalid
}

// reconcile applies the definition to the workflow's channels. If any part of it is unusable, existing channels are unchanged.
func (w *workflow) reconcile(ctx context.Context) error {
	c, err := w.ownChannel(ctx)
	if err != nil {
		return err
	}
	defer func() { w.followChannel(c) }()
	manage, goesOn := w.Conditions(), ""
	if c != nil && c.Spec.Workflow.Definition != "" {
		goesOn = "\nThe former definition stays in effect."
	}
	var loader manifest.Loader
	if w.Spec.Env != nil {
		loader.Env = *w.Spec.Env
	}
	if w.file, err = loader.ParseWorkflow(w.Namespace, w.Name, w.Spec.Definition); err != nil {
		w.Refs.Track(ctx, client.ObjectKeyFromObject(w))
		manage.MarkUnknown(v1alpha1.ConditionReferencesResolved, "DefinitionInvalid", "they are looked up when the definition is valid")
		manage.MarkFalse(v1alpha1.ConditionDefinitionValid, "DefinitionInvalid", "%v%s", err, goesOn)
		return nil // retrying is pointless until the definition is edited
	}
	manage.MarkTrue(v1alpha1.ConditionDefinitionValid)
	w.notices(ctx)
	want, broker, missing := w.resolve(ctx)
	if missing != nil {
		manage.MarkFalse(v1alpha1.ConditionReferencesResolved, "ReferenceUnresolved", "%v%s", missing, goesOn)
		if missing = unresolved(missing); c != nil {
			return missing
		}
		// Create the channel without a definition, so that the workflow gets an address before its references resolve.
		want.Spec.Workflow = &v1alpha1.WorkflowOfChannel{Subscriber: w.subscriber()}
	} else {
		missing = w.checkGrants(ctx)
	}
	if err := w.awaitUpgrade(ctx, c, want); err != nil {
		manage.MarkFalse(v1alpha1.ConditionChannelReady, "AwaitsUpgrade", "%v%s", err, goesOn)
		return err
	}
	awaited := w.setDurability(ctx, c, want)
	ready, err := w.apply(ctx, want, broker, &c)
	if err != nil {
		manage.MarkFalse(v1alpha1.ConditionChannelReady, reasonOf(err), "%v", err)
		return err
	}
	follow(manage, v1alpha1.ConditionChannelReady, ready)
	return errors.Join(missing, awaited)
}

var errAwaitsUpgrade = errors.New("a webhook, an unrepeatable branch, a secret in parameters, a label on a task, a duration such as 1d, schedule.after, sidestep.dev/env, sidestep.dev/keep, sidestep.dev/limit or sidestep.dev/retry waits until all dispatchers are known to support it")

// awaitUpgrade keeps a workflow from adopting a new feature (see needsUpgrade) until all dispatchers are known to support it. An old
// dispatcher would fail the runs, or in the case of a webhook accept unsigned posts. The existing channel ("is") may be nil.
func (w *workflow) awaitUpgrade(ctx context.Context, is, want *v1alpha1.SidestepChannel) error {
	if is != nil && is.Spec.Workflow.Definition == want.Spec.Workflow.Definition {
		return nil // the checks below compile the definition
	}
	if w.TaskLabels != nil && needsFormat6(want) && (is == nil || !needsFormat6(is)) {
		if err := w.TaskLabels(ctx); err != nil {
			return fmt.Errorf("%w: %w", errAwaitsUpgrade, err)
		}
	}
	if w.Upgraded == nil || !needsUpgrade(want) || is != nil && needsUpgrade(is) {
		return nil
	}
	if err := w.Upgraded(ctx); err != nil {
		return fmt.Errorf("%w: %w", errAwaitsUpgrade, err)
	}
	return nil
}

// needsFormat6 reports whether a workflow needs the release that also brought labels on tasks.
func needsFormat6(c *v1alpha1.SidestepChannel) bool {
	text := c.Spec.Workflow.Definition
	return language.HasTaskLabels(text) || language.HasShortDuration(text)
}

func needsUpgrade(c *v1alpha1.SidestepChannel) bool {
	var file struct{ Schedule struct{ After any } }
	text := c.Spec.Workflow.Definition
	return webhook.In(text) != nil || language.HasRetries(text) || language.HasEnv(text) || language.HasUnrepeatableBranch(text) ||
		language.HasKeep(text) || language.LimitsIn(text) != nil || language.HasSecretParameter(text) ||
		json.Unmarshal([]byte(text), &file) == nil && file.Schedule.After != nil
}

// ownChannel returns the workflow's existing channel, or nil.
func (w *workflow) ownChannel(ctx context.Context) (*v1alpha1.SidestepChannel, error) {
	c := new(v1alpha1.SidestepChannel)
	if err := w.Client.Get(ctx, client.ObjectKeyFromObject(w), c); client.IgnoreNotFound(err) != nil {
		return nil, fmt.Errorf("read its channel: %w", err)
	}
	if of := c.Spec.Workflow; of == nil || of.Subscriber.UID != w.UID || !c.DeletionTimestamp.IsZero() {
		return nil, nil
	}
	return c, nil
}

// apply creates or updates the workflow's ServiceAccount and channels, and returns their readiness. It sets *c to the main channel.
func (w *workflow) apply(ctx context.Context, want *v1alpha1.SidestepChannel, from *brokerOfWorkflow, c **v1alpha1.SidestepChannel) (*apis.Condition, error) {
	var err error
	if !w.flags.IsOIDCAuthentication() {
		w.Status.Auth = nil // no need to delete an existing ServiceAccount: it is garbage-collected with the workflow
	} else if w.Status.Auth, err = w.account(ctx, w.SidestepWorkflow); err != nil {
		return nil, err
	}
	want.Spec.Workflow.Subscriber.Auth = w.Status.Auth
	is, err := w.ensure(ctx, w.SidestepWorkflow, want)
	if err != nil {
		return nil, err
	}
	if *c = is; is.Spec.Workflow.Definition == "" {
		return &apis.Condition{Status: corev1.ConditionUnknown, Reason: "ReferenceUnresolved", Message: "it takes events once its references are resolved"}, nil
	}
	if ready := subscribed(is); !ready.IsTrue() || is.Status.Address == nil {
		return ready, nil // do not subscribe to the Broker yet: first every dispatcher must have the definition
	}
	return w.triggers(ctx, from, is.Status.Address)
}

// notices uses the TrapFree condition to report likely mistakes in the definition, or else the channel's. It does not affect Ready.
func (w *workflow) notices(ctx context.Context) {
	w.file.Notices = append(w.file.Notices, w.file.OtherVersions(func(name string) string {
		c := new(v1alpha1.SidestepChannel)
		if w.Client.Get(ctx, client.ObjectKey{Namespace: w.Namespace, Name: name}, c) != nil || c.Spec.Workflow == nil {
			return "" // w.resolve reports a missing workflow
		}
		return c.Spec.Workflow.Definition
	})...)
	if len(w.file.Notices) == 0 {
		c := new(v1alpha1.SidestepChannel)
		_ = w.Client.Get(ctx, client.ObjectKey{Namespace: w.Namespace, Name: w.Name}, c) // a missing channel has no traps
		followWarnings(w.Conditions(), c.Conditions(), v1alpha1.ConditionTrapFree)
		return
	}
	w.Conditions().MarkFalse(v1alpha1.ConditionTrapFree, "Notice", "%v", w.file.Notices)
}

// followChannel copies address, policies and warnings from the workflow's channel, which may be nil.
func (w *workflow) followChannel(c *v1alpha1.SidestepChannel) {
	if c == nil {
		c = new(v1alpha1.SidestepChannel)
	}
	for _, t := range []apis.ConditionType{v1alpha1.ConditionAddressable, v1alpha1.ConditionEventPoliciesReady} {
		follow(w.Conditions(), t, c.Conditions().GetCondition(t))
	}
	followWarnings(w.Conditions(), c.Conditions(), v1alpha1.ConditionLimitsKept, v1alpha1.ConditionRunsOnce, v1alpha1.ConditionRestored, v1alpha1.ConditionWithinQuota)
	w.Status.AddressStatus = *c.Status.AddressStatus.DeepCopy()
	w.Status.AppliedEventPoliciesStatus = *c.Status.AppliedEventPoliciesStatus.DeepCopy()
}
