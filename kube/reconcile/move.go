package reconcile

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherpoll"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

const (
	// movePoll is how often a moving log is checked while its old backend drains.
	movePoll = 250 * time.Millisecond
	// nextStep is the requeue delay when a move can continue immediately.
	nextStep = time.Millisecond
)

func isNotFound(err error) bool { return errors.Is(err, backend.ErrNotFound) }

// locate prepares the backend client w.admin for this channel, by telling it where the log is stored. That comes from the channel's
// status, and defaults to the namespace's backend.
func (w *work) locate(ctx context.Context) (err error) {
	if w.admin, err = w.Backend(ctx); err != nil {
		return err
	}
	if err := w.admin.Set(w.log(), w.place()); err != nil {
		return fmt.Errorf("%w: %w", backend.ErrUnavailable, err)
	}
	return nil
}

// leavePlace unregisters a deleted channel's log, so that the log no longer keeps its backend from being closed.
func (r *Reconciler) leavePlace(ctx context.Context, key types.NamespacedName) {
	if all, err := r.Backend(ctx); err == nil { // an error means that there is no backend yet, and so nothing to unregister
		all.Leave(watch.Key(key.Namespace, key.Name))
	}
}

func (w *work) place() swapbackend.Place {
	if p := w.c.Status.Place; p != nil {
		return channellog.PlaceOf(p, w.description().Ordered)
	}
	return swapbackend.Place{Home: w.belongs(), Ordered: w.description().Ordered, Partitions: w.wantsPartitions()}
}

// belongs returns the ID of the backend that is configured for the channel's namespace.
func (w *work) belongs() string { return w.settings.State.Homes.Of(w.c.Namespace) }

// setPlace records the log's backends and partition count in the channel's status.
func (w *work) setPlace(p swapbackend.Place) {
	w.c.Status.Place = &v1alpha1.Place{
		Home: p.Home, Next: p.Next, Former: slices.Clone(p.Former), Partitions: p.Partitions, Growing: p.Growing,
	}
	w.c.Status.Backend = w.settings.State.KindOf(p.Home)
}

// moves reports whether the log is moving to another backend, or needs to.
func (w *work) moves() bool {
	p := w.c.Status.Place
	return p != nil && w.belongs() != "" && (p.Home != w.belongs() || channellog.PlaceOf(p, false).Moving())
}

// move advances the log's migration to its configured backend by one phase; see swapbackend. Each phase is saved in status.place before it
// takes effect. The next phase begins only when every dispatcher has applied this one.
func (w *work) move(ctx context.Context) error {
	manage := w.c.Conditions()
	if !w.moves() {
		_ = manage.ClearCondition(v1alpha1.ConditionMoved)
		return nil
	}
	to, at := w.belongs(), w.place()
	waiting := func(format string, args ...any) {
		manage.MarkFalse(v1alpha1.ConditionMoved, "Moving", "from backend %s to %s: "+format,
			append([]any{at.All()[0], to}, args...)...)
	}
	f := w.Dispatchers.Await(w.key(), w.want())
	switch {
	case f == nil:
		waiting("dispatchers are being asked where they are")
		return nil
	case f.Elsewhere != "":
		waiting("%s", f.Elsewhere)
		return nil
	}
	if err := w.confirm(ctx); err != nil {
		return err
	}
	if err := w.carryHeld(ctx); err != nil {
		manage.MarkFalse(v1alpha1.ConditionMoved, "MoveFailed", "from backend %s to %s: %v", at.All()[0], to, err)
		return err
	}
	next, err := w.admin.Step(ctx, w.description(), w.groups(), to)
	if err != nil {
		manage.MarkFalse(v1alpha1.ConditionMoved, "MoveFailed", "from backend %s to %s: %v", at.All()[0], to, err)
		return err
	}
	if next.Equal(at) {
		waiting("what is stored there is being delivered")
		w.soon(movePoll)
		return nil
	}
	w.setPlace(next)
	if err := w.save(ctx); err != nil {
		return err
	}
	if err := w.admin.Set(w.log(), next); err != nil {
		return err
	}
	if !next.Moving() && next.Home == to {
		w.event(normal, "Moved", "The log has moved to backend %s", to)
		_ = manage.ClearCondition(v1alpha1.ConditionMoved)
		return nil
	}
	waiting("going on")
	w.soon(nextStep)
	return nil
}

// carryHeld moves the events of paused subscriptions to the new backend. Nobody consumes them, so the old backend would never drain.
func (w *work) carryHeld(ctx context.Context) error {
	for i := range w.c.Status.Positions {
		p := &w.c.Status.Positions[i]
		if !p.Delivered() || !watch.Paused(w.c, &p.Subscriber) {
			continue
		}
		if err := w.admin.CarryHeld(ctx, w.description(), p.GroupName(), channel.HeldPurpose); err != nil {
			return err
		}
	}
	return nil
}

// confirm returns errBehind if the cached channel is stale. Acting on a stale copy could recreate a deleted log.
func (w *work) confirm(ctx context.Context) error {
	now := new(v1alpha1.SidestepChannel)
	if err := w.Direct.Get(ctx, w.key(), now); err != nil {
		return client.IgnoreNotFound(err)
	}
	if now.ResourceVersion != w.stored.ResourceVersion {
		return errBehind
	}
	return nil
}

// errBehind means that the cached object is stale.
var errBehind = errors.New("the channel has changed meanwhile")

// groups returns the names of the consumer groups in the channel's status. Some may not exist in the backend.
func (w *work) groups() []string {
	names := make([]string, len(w.c.Status.Positions))
	for i := range w.c.Status.Positions {
		names[i] = w.c.Status.Positions[i].GroupName()
	}
	return names
}

// wantPlace adds what dispatchers must do while the log migrates between backends: use the backends in status.place. Before the migration
// starts, they must also have opened the target backend.
func (w *work) wantPlace(to *dispatcherpoll.Want) {
	if !w.moves() {
		return
	}
	p := w.c.Status.Place
	to.Place = &dispatcherstatus.Place{Home: p.Home, Next: p.Next, Former: p.Former}
	if !channellog.PlaceOf(p, false).Moving() {
		to.Uses = w.belongs()
	}
}

// While a log has only one consumer group, dispatchers may delete a payload right after delivery ("early"). Every dispatcher must
// stop doing so before a second group is created. status.earlyDeletion tracks this:
//
//	"" --one subscription, ready--> Allowed --a second group is needed--> Ending --all dispatchers have stopped--> ""

// alone reports whether a log has exactly one group, and that group is active.
func alone(ps []v1alpha1.Position) bool { return len(ps) == 1 && ps[0].State == v1alpha1.Active }

// endEarlyDeletion tells dispatchers to stop deleting payloads right after delivery, once that is no longer safe. It is safe only while
// the log has a single consumer group, which is active. The result says whether the status changed.
func (w *work) endEarlyDeletion() (changed bool) {
	if w.c.Status.EarlyDeletion != v1alpha1.EarlyAllowed || alone(w.c.Status.Positions) {
		return false
	}
	w.c.Status.EarlyDeletion = v1alpha1.EarlyEnding
	return true
}

// mayMakeGroups reports whether it is safe to add consumer groups. While a log has one group, dispatchers may delete each payload right
// after delivery. A new group would need those payloads, so all dispatchers must stop doing that first.
func (w *work) mayMakeGroups() bool {
	if w.c.Status.EarlyDeletion != v1alpha1.EarlyEnding {
		return true
	}
	f := w.Dispatchers.Await(w.key(), w.want())
	if f == nil || f.Alone != "" {
		return false // the channel is requeued when the dispatchers' replies change
	}
	w.c.Status.EarlyDeletion = ""
	return true
}
