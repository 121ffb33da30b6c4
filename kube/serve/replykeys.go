package serve

import (
	"context"
	"fmt"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/fields"
	toolscache "k8s.io/client-go/tools/cache"

	"github.com/sidestep-dev/sidestep/channel/filter"
)

// followReplyKeys keeps the given keys in sync with the Secret of Knative's RequestReply feature. Without the keys, Brokers would drop the
// replies to a RequestReply, so it blocks until the Secret has been read once. If RBAC forbids the read, it only logs a warning, because no
// other feature needs the keys.
func (p *process) followReplyKeys(ctx context.Context, keys *filter.ReplyKeys) error {
	informer := toolscache.NewSharedInformer(toolscache.NewListWatchFromClient(
		p.kube.CoreV1().RESTClient(), "secrets", p.Namespace, fields.OneTermEqualSelector("metadata.name", filter.ReplyKeysSecret),
	), &corev1.Secret{}, 0)
	var forbidden atomic.Bool
	err := informer.SetWatchErrorHandlerWithContext(func(ctx context.Context, r *toolscache.Reflector, err error) {
		if !apierrors.IsForbidden(err) {
			toolscache.DefaultWatchErrorHandler(ctx, r, err)
		} else if !forbidden.Swap(true) {
			p.Logger.Warn("Knative's RequestReply gets no replies from Sidestep's Brokers: apply config/200-roles.yaml", "error", err)
		}
	})
	if err != nil {
		return fmt.Errorf("watch Secret %s: %w", filter.ReplyKeysSecret, err)
	}
	set := func(object any) {
		if s, ok := object.(*corev1.Secret); ok {
			keys.Set(s.Data)
		}
	}
	handler, err := informer.AddEventHandler(toolscache.ResourceEventHandlerFuncs{
		AddFunc: set, UpdateFunc: func(_, object any) { set(object) }, DeleteFunc: func(any) { keys.Set(nil) },
	})
	if err != nil {
		return fmt.Errorf("watch Secret %s: %w", filter.ReplyKeysSecret, err)
	}
	p.running.Go(func() { informer.RunWithContext(p.work) })
	toolscache.WaitForCacheSync(ctx.Done(), func() bool { return handler.HasSynced() || forbidden.Load() })
	return ctx.Err()
}
