package reconcile

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"golang.org/x/sync/errgroup"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"

	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// Uninstalling is a finalizer that keeps the controller running during an uninstall, since only the controller can remove the channels'
// finalizers. It goes on the controller's own Deployment, ServiceAccount and roles. It is there only while a controller runs to remove it
// again, so it cannot block deletion forever.
const Uninstalling = "messaging.sidestep.dev/uninstall"

const (
	uninstallPoll    = 2 * time.Second
	uninstallTimeout = 20 * time.Second
	// uninstallOrder is how long we wait for the CRD's deletion after our Deployment's has begun. Helm deletes the Deployment first, so
	// only then can we tell whether this is an uninstall.
	uninstallOrder = 10 * time.Second
)

// Uninstall keeps the controller running during an uninstall until all channels are released. It is a manager.Runnable.
//
//	controller starts --> finalizers on Deployment, account, roles
//	kubectl delete -f --> CRD: channels are being deleted ---+
//	                  '-> Deployment, account, roles: kept   v
//	                        by their finalizers    channels released, no draining
//	                                                         |
//	                        finalizers removed <-------------+
type Uninstall struct {
	// Client reads from the API server. Call HoldBodies on its rest.Config before creating it.
	Client client.Client
	// Namespace is the namespace that Sidestep is installed in.
	Namespace string
	Logger    *slog.Logger

	kept  bool      // this process has added the finalizers
	alone time.Time // when the Deployment was first seen terminating while the CRD was not
}

// NeedLeaderElection implements manager.LeaderElectionRunnable.
func (u *Uninstall) NeedLeaderElection() bool { return true }

// own returns the controller's own objects, which get the Uninstalling finalizer, in the order in which we release them. First come the
// objects that nothing depends on (leaves), then the Deployment. The ServiceAccount and cluster RBAC (rights) go last, because we need
// them to remove finalizers.
func (u *Uninstall) own() (leaves []*unstructured.Unstructured, deployment *unstructured.Unstructured, rights []*unstructured.Unstructured) {
	rbac := schema.GroupVersion{Group: "rbac.authorization.k8s.io", Version: "v1"}
	object := func(gvk schema.GroupVersionKind, namespace string) *unstructured.Unstructured {
		o := &unstructured.Unstructured{}
		o.SetGroupVersionKind(gvk)
		o.SetNamespace(namespace)
		o.SetName("sidestep-controller")
		return o
	}
	leaves = []*unstructured.Unstructured{
		object(rbac.WithKind("Role"), u.Namespace),
		object(rbac.WithKind("RoleBinding"), u.Namespace),
	}
	deployment = object(schema.GroupVersionKind{Group: "apps", Version: "v1", Kind: "Deployment"}, u.Namespace)
	rights = []*unstructured.Unstructured{
		object(schema.GroupVersionKind{Version: "v1", Kind: "ServiceAccount"}, u.Namespace),
		object(rbac.WithKind("ClusterRole"), ""),
		object(rbac.WithKind("ClusterRoleBinding"), ""),
	}
	return leaves, deployment, rights
}

// Start maintains the finalizers and polls for an uninstall until ctx ends.
func (u *Uninstall) Start(ctx context.Context) error {
	tick := time.NewTicker(uninstallPoll)
	defer tick.Stop()
	for {
		if err := u.contained(ctx, u.check); err != nil && ctx.Err() == nil {
			u.Logger.Warn("cannot see to what the controller needs until it is uninstalled; trying again", "error", err)
		}
		select {
		case <-ctx.Done():
			// Do not log Forbidden, which is expected once the controller's roles have been deleted.
			if err := u.contained(context.WithoutCancel(ctx), u.end); err != nil && !apierrors.IsForbidden(err) {
				u.Logger.Warn("cannot see to it that the controller can be uninstalled", "error", err)
			}
			return nil
		case <-tick.C:
		}
	}
}

func (u *Uninstall) contained(ctx context.Context, work func(context.Context) error) error {
	return panics.Contain(u.Logger, func() error { return work(ctx) }, "loop", "uninstall")
}

func (u *Uninstall) check(ctx context.Context) error {
	_, deployment, _ := u.own()
	err := u.Client.Get(ctx, client.ObjectKeyFromObject(deployment), deployment)
	switch {
	case apierrors.IsNotFound(err):
		return nil // the controller does not run as a Deployment
	case err != nil:
		return err
	case deployment.GetDeletionTimestamp().IsZero():
		if u.kept && controllerutil.ContainsFinalizer(deployment, Uninstalling) || scaledToNone(deployment) {
			return nil
		}
		return u.keep(ctx)
	}
	left, alone, err := u.release(ctx)
	if err != nil {
		return err
	}
	if alone && u.alone.IsZero() {
		u.alone = time.Now()
	}
	if left > 0 || alone && time.Since(u.alone) < uninstallOrder {
		return nil
	}
	return u.letGo(ctx)
}

// end runs at shutdown, and removes our finalizers if no controller will run again. It may have to finish the uninstall first, within the
// termination grace period. That is because a foreground deletion, as by Argo CD, stops the pod before its Deployment is gone.
func (u *Uninstall) end(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, uninstallTimeout)
	defer cancel()
	for {
		_, deployment, _ := u.own()
		err := u.Client.Get(ctx, client.ObjectKeyFromObject(deployment), deployment)
		switch {
		case err != nil:
			return client.IgnoreNotFound(err)
		case deployment.GetDeletionTimestamp().IsZero() && scaledToNone(deployment):
			return u.letGo(ctx)
		case deployment.GetDeletionTimestamp().IsZero() || !controllerutil.ContainsFinalizer(deployment, Uninstalling):
			return nil
		}
		if err := u.check(ctx); err != nil {
			u.Logger.Warn("cannot let go of all that is uninstalled; trying again", "error", err)
		}
		if !sleep.For(ctx, uninstallPoll/4) {
			return ctx.Err()
		}
	}
}

func scaledToNone(deployment *unstructured.Unstructured) bool {
	n, found, err := unstructured.NestedInt64(deployment.Object, "spec", "replicas")
	return err == nil && found && n == 0
}

// keep makes sure that the controller's objects have the Uninstalling finalizer, which an upgrade may remove. The Deployment gets it last,
// because u.check looks only at the Deployment.
func (u *Uninstall) keep(ctx context.Context) error {
	leaves, deployment, rights := u.own()
	for _, o := range append(append(leaves, rights...), deployment) {
		err := u.Client.Get(ctx, client.ObjectKeyFromObject(o), o)
		if apierrors.IsNotFound(err) || err == nil && !o.GetDeletionTimestamp().IsZero() {
			continue
		}
		if err != nil {
			return err
		}
		was := o.DeepCopy()
		if !controllerutil.AddFinalizer(o, Uninstalling) {
			continue
		}
		if err := u.Client.Patch(ctx, o, client.MergeFromWithOptions(was, client.MergeFromWithOptimisticLock{})); client.IgnoreNotFound(err) != nil {
			return fmt.Errorf("keep %s %s until all is uninstalled: %w", o.GetKind(), o.GetName(), err)
		}
	}
	u.kept = true
	return nil
}

// release lets an uninstall proceed, by removing our finalizer from all channels. "left" counts the channels that still had the finalizer.
// If only the controller is being deleted, and the CRD stays, release changes nothing and returns alone=true.
func (u *Uninstall) release(ctx context.Context) (left int, alone bool, err error) {
	crd := &unstructured.Unstructured{}
	crd.SetGroupVersionKind(schema.GroupVersionKind{Group: "apiextensions.k8s.io", Version: "v1", Kind: "CustomResourceDefinition"})
	err = u.Client.Get(ctx, client.ObjectKey{Name: v1alpha1.Resource + "." + v1alpha1.Group}, crd)
	if apierrors.IsNotFound(err) {
		return 0, false, nil
	}
	if err != nil || crd.GetDeletionTimestamp().IsZero() {
		return 0, true, err
	}
	var all v1alpha1.SidestepChannelList
	if err := u.Client.List(ctx, &all); err != nil {
		return 0, false, client.IgnoreNotFound(err)
	}
	for i := range all.Items {
		c := &all.Items[i]
		was := c.DeepCopy()
		if !controllerutil.RemoveFinalizer(c, Finalizer) {
			continue
		}
		left++
		if err := u.Client.Patch(ctx, c, client.MergeFrom(was)); client.IgnoreNotFound(err) != nil {
			return left, false, fmt.Errorf("release channel %s/%s: %w", c.Namespace, c.Name, err)
		}
	}
	if left > 0 {
		u.Logger.Info("everything is being uninstalled: channels are let go without draining", "channels", left)
	}
	return left, false, nil
}

// letGo removes our finalizer from the controller's objects. It ignores the cancellation of ctx, because Kubernetes stops this
// process once the Deployment loses its finalizer. A failure after that point is not retried.
//
// The ServiceAccount, ClusterRole and ClusterRoleBinding come last. Losing any of them revokes the permission to patch the other
// two, so all three requests are authorized before any takes effect.
func (u *Uninstall) letGo(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), uninstallTimeout)
	defer cancel()
	leaves, deployment, rights := u.own()
	var last []func(context.Context) error
	for _, o := range rights {
		free, err := u.freeing(ctx, o)
		if err != nil {
			return err
		}
		if free != nil {
			last = append(last, free)
		}
	}
	for _, o := range append(leaves, deployment) {
		free, err := u.freeing(ctx, o)
		if err == nil && free != nil {
			err = free(ctx)
		}
		if err != nil {
			return err
		}
	}
	var g errgroup.Group
	together := authorizeTogether(ctx, len(last))
	for _, free := range last {
		g.Go(func() error { return u.contained(together, free) })
	}
	return g.Wait()
}

// freeing returns a function that removes our finalizer from o. It returns nil if o does not have the finalizer.
func (u *Uninstall) freeing(ctx context.Context, o *unstructured.Unstructured) (free func(context.Context) error, err error) {
	if err = u.Client.Get(ctx, client.ObjectKeyFromObject(o), o); err != nil {
		return nil, client.IgnoreNotFound(err)
	}
	if !controllerutil.ContainsFinalizer(o, Uninstalling) {
		return nil, nil
	}
	// Patch only our finalizer. Sending the whole list would be rejected if another finalizer had just been removed.
	remove := client.RawPatch(types.StrategicMergePatchType, []byte(`{"metadata":{"$deleteFromPrimitiveList/finalizers":["`+Uninstalling+`"]}}`))
	return func(ctx context.Context) error {
		if err := u.Client.Patch(ctx, o, remove); client.IgnoreNotFound(err) != nil {
			return fmt.Errorf("let %s %s go: %w", o.GetKind(), o.GetName(), err)
		}
		return nil
	}, nil
}
