package reconcile

import (
	"context"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
)

// notifyDropped is called when a deleted channel's events are dropped. It ends the waits for their answers, both by senders and at callback
// URLs. A failure does not block the deletion, because deleting may be the only way to free a full payload store.
func (w *work) notifyDropped(ctx context.Context) {
	if w.settings.DropNotice == nil || w.holdTime() > 0 || w.c.Spec.Broker != nil {
		return // nobody to notify: the events were moved and not dropped, or nobody waits for them
	}
	for i := range w.c.Status.Positions {
		if err := w.notifyDroppedAt(ctx, &w.c.Status.Positions[i]); err != nil {
			w.event(warning, "DropNotTold", "Some callers and links of the dropped events go on waiting: %v", err)
			return
		}
	}
}

func (w *work) notifyDroppedAt(ctx context.Context, p *v1alpha1.Position) error {
	if !p.Delivered() {
		return nil
	}
	if left, err := w.left(ctx, p); err != nil || left == 0 {
		return err
	}
	notice, err := w.settings.DropNotice(ctx)
	if err != nil {
		return err
	}
	notice.Backend = w.admin
	return notice.Tell(ctx, w.group(w.c, p), channellog.NameOf(&p.Subscriber))
}
