package installation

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
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
)

// Uninstalling is a finalizer on the controller's own Deployment, ServiceAccount and roles. It keeps the controller running during an
// uninstall, because nobody else would remove the channels' finalizers. A controller that is scaled to zero removes this finalizer as it
// stops, so that it cannot block a later deletion forever.
const Uninstalling = "messaging.sidestep.dev/uninstall"

const (
	uninstallPoll    = 2 * time.Second
	uninstallTimeout = 20 * time.Second
	// uninstallOrder is how long we wait to see whether the deletion of our Deployment is part of an uninstall. An uninstall also deletes
	// the CRD, but Helm deletes the Deployment first.
	uninstallOrder = 10 * time.Second
)

// Uninstall keeps the controller running during an uninstall until all channels are released. It is a manager.Runnable.
//
//	controller starts  --> it adds a finalizer to its own Deployment, ServiceAccount and roles
//	kubectl delete -f  --> the CRD and the channels start terminating; the finalizer keeps the controller running
//	                   --> the controller removes the channels' finalizers, without draining them
//	                   --> the controller removes the finalizer from its own objects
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

// own returns the controller's objects that get the Uninstalling finalizer. The finalizer must be removed in the order of the results.
// "rights" comes last, because those objects give us the permission to remove finalizers. Nothing depends on "leaves".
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

// end runs at shutdown. If the Deployment is deleted or scaled to zero, no controller will follow us, so end removes our finalizers. A
// foreground deletion, which Argo CD uses, stops this pod despite the Deployment's finalizer. In that case end first has to finish the
// uninstall, within the termination grace period.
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

// release lets an uninstall proceed. It removes our finalizer from all channels, and returns how many still had it. If the CRD is not being
// deleted, this is no uninstall: release then changes nothing and returns alone=true.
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
		if !controllerutil.RemoveFinalizer(c, channellog.Finalizer) {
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

// letGo removes our finalizer from the controller's objects. Kubernetes stops this process as soon as the Deployment loses its finalizer,
// so letGo ignores the cancellation of ctx. Nobody retries a failure after that point.
//
// The ServiceAccount, ClusterRole and ClusterRoleBinding come last. Once one is gone, we may no longer patch the other two. So we have the
// API server authorize all three patches before it applies any; see authorizeTogether.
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
