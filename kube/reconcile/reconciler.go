package reconcile

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/events"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
	"sigs.k8s.io/controller-runtime/pkg/event"
	"sigs.k8s.io/controller-runtime/pkg/log"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/remover"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/channellog"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherpoll"
	"github.com/sidestep-dev/sidestep/sequence"
)

const (
	// drainPoll is how often a draining channel or subscription is checked.
	drainPoll = 500 * time.Millisecond
	// The interval between a channel's lag measurements is lagEach times the number of channels, but at least minLagPoll and at
	// most maxLagPoll.
	minLagPoll = 5 * time.Second
	lagEach    = 100 * time.Millisecond
	maxLagPoll = time.Minute
	// sinkPoll is how often a dead letter sink is resolved again, because sinks are not watched.
	sinkPoll = 5 * time.Minute
	// leaveWait is how long we wait for dispatchers to stop using a channel before we delete its log anyway. That is safe: a publish to
	// the deleted log fails, and the dispatcher then switches to its newest routing table.
	leaveWait = 5 * time.Second
	// startPoll is how often a channel is reconciled while the configuration in effect is not known yet.
	startPoll = 100 * time.Millisecond
	// endPoll is how often a channel in a terminating namespace is reconciled.
	endPoll = time.Second
)

// Reconciler reconciles SidestepChannels. Its fields must not change once it runs.
type Reconciler struct {
	// Client reads from a cache; Direct reads from the API server.
	Client client.Client
	Direct client.Reader
	// Backend returns a single backend that combines all configured ones, or an error if there are none yet.
	Backend func(ctx context.Context) (*swapbackend.Backend, error)
	// Settings returns the settings in effect.
	Settings func(ctx context.Context) (Settings, error)
	// CACerts returns the CA certificates of the dispatchers' TLS server, or nil if there are none.
	CACerts     func(ctx context.Context) (*string, error)
	Dispatchers *Dispatchers
	// Roll is used if Dispatchers is nil.
	//
	// Deprecated: use Dispatchers.
	Roll *Roll
	// Changed, if not nil, triggers the reconciliation of all channels.
	Changed <-chan event.TypedGenericEvent[*corev1.ConfigMap]
	// Filled, if not nil, triggers the reconciliation of a namespace's channels.
	Filled <-chan event.TypedGenericEvent[*corev1.Namespace]
	Events events.EventRecorder
	// Discarded counts the undelivered records that were dropped with a channel or subscription.
	Discarded prometheus.Counter
	// Dispatcher is the host name of the dispatchers' Service.
	Dispatcher, ClusterDomain string
	// Now defaults to time.Now.
	Now func() time.Time

	writes      writes
	stepObjects *stepObjects
	snapshots   snapshots

	mu         sync.Mutex
	lagChecked map[types.NamespacedName]time.Time // time of each channel's last lag measurement
	templates  map[types.UID]string               // cached warnings about unknown channelTemplate fields, by owner UID
	remaining  map[types.NamespacedName]remaining
	edits      map[types.NamespacedName]time.Time // start time of each flow's ongoing edit
}

// Reconcile implements reconcile.Reconciler.
func (r *Reconciler) Reconcile(ctx context.Context, req ctrl.Request) (ctrl.Result, error) {
	c := new(v1alpha1.SidestepChannel)
	if err := r.Client.Get(ctx, req.NamespacedName, c); err != nil {
		r.forget(req.NamespacedName)
		if apierrors.IsNotFound(err) {
			r.leavePlace(ctx, req.NamespacedName)
		}
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	if r.writes.isStale(c) {
		return ctrl.Result{RequeueAfter: cacheWait}, nil // wait until the cache has our last write
	}
	s, err := r.Settings(ctx)
	if err != nil {
		return ctrl.Result{}, fmt.Errorf("read settings: %w", err)
	}
	if s.Starting {
		return ctrl.Result{RequeueAfter: startPoll}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, channellog.AdminTimeout)
	defer cancel()
	w := &work{Reconciler: r, c: c.DeepCopy(), stored: c, settings: &s, now: r.now()}
	if !c.DeletionTimestamp.IsZero() {
		err = w.remove(ctx)
	} else {
		err = w.keep(ctx)
	}
	return outcome(ctx, w.again, err)
}

// outcome converts a requeue delay (0 for none) and an error to a reconcile result. Expected errors cause a requeue and are not
// reported as failures.
func outcome(ctx context.Context, again time.Duration, err error) (ctrl.Result, error) {
	switch {
	case err == nil:
		return ctrl.Result{RequeueAfter: again}, nil
	case apierrors.IsConflict(err) || errors.Is(err, errBehind):
		// The cached channel was stale, so retry shortly, when the cache has caught up.
		log.FromContext(ctx).V(1).Info("the object has changed meanwhile", "error", err.Error())
		return ctrl.Result{RequeueAfter: 20 * time.Millisecond}, nil
	case apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause):
		// This is not a failure, because the channel is about to be deleted along with its namespace.
		log.FromContext(ctx).V(1).Info("the namespace is being deleted", "error", err.Error())
		return ctrl.Result{RequeueAfter: endPoll}, nil
	}
	return ctrl.Result{}, err
}

func (r *Reconciler) now() time.Time {
	if r.Now != nil {
		return r.Now()
	}
	return time.Now()
}

// forget drops the state kept for a channel that is gone.
func (r *Reconciler) forget(key types.NamespacedName) {
	r.Dispatchers.Done(key)
	r.writes.forget(key)
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.lagChecked, key)
	delete(r.remaining, key)
}

// work holds the state of one reconciliation of a channel.
type work struct {
	*Reconciler
	c *v1alpha1.SidestepChannel
	// stored is the channel as last read from or written to the API server.
	stored   *v1alpha1.SidestepChannel
	settings *Settings
	now      time.Time
	admin    *swapbackend.Backend
	// subscriptions caches the Subscriptions fetched during this reconciliation.
	subscriptions map[types.UID]*unstructured.Unstructured
	// reachable is set once a Service is known to lead to the channel. The channel of a Trigger or source has no Service.
	reachable bool
	// again is the requeue delay, or 0 for no requeue.
	again time.Duration
}

func (w *work) key() types.NamespacedName { return client.ObjectKeyFromObject(w.c) }

func (w *work) log() string { return w.c.Namespace + "/" + w.c.Name }

// soon schedules another reconciliation after at most d.
func (w *work) soon(d time.Duration) {
	if w.again == 0 || d < w.again {
		w.again = d
	}
}

// keep reconciles a channel that is not being deleted. A failure is recorded in a condition and retried, and does not stop
// independent work.
func (w *work) keep(ctx context.Context) error {
	if ends, err := w.ending(ctx); err != nil {
		return fmt.Errorf("look at the namespace: %w", err)
	} else if ends {
		return client.IgnoreNotFound(w.Client.Delete(ctx, w.c, client.Preconditions{UID: &w.c.UID}))
	}
	if w.c.Unreadable != "" { // stop here: an unreadable spec looks empty, and applying it would remove all subscriptions
		w.c.Conditions().MarkFalse(v1alpha1.ConditionBackendReady, "SpecUnreadable", "correct what cannot be read: %s", w.c.Unreadable)
		return w.save(ctx)
	}
	if err := w.adopt(ctx); err != nil {
		return err
	}
	if err := w.recordPauses(ctx); err != nil {
		return err
	}
	w.c.Conditions().InitializeConditions()
	if w.c.Status.ObservedGeneration == 0 {
		// This channel is new. Pin today's default for spec.shortCircuit, so that a release with another default does not affect it.
		w.c.Status.DefaultShortCircuit = v1alpha1.Always
	}
	w.c.Status.ObservedGeneration = w.c.Generation
	w.configured()
	w.quota()
	dispatcherpoll.MarkCircle(w.Dispatchers, w.c)
	dispatcherpoll.MarkLimitsKept(w.Dispatchers, w.c)
	w.runsOnce()
	var err error
	if !w.backendIsDown() {
		err = w.store(ctx)
	}
	if apierrors.IsConflict(err) || errors.Is(err, errBehind) {
		return err
	}
	w.endRestore()
	w.kafkaSettings()
	w.noteHeld()
	err = errors.Join(err, w.reach(ctx), w.deadLetterSink(ctx), w.policies(ctx))
	w.attend(ctx)
	w.template(ctx)
	w.join(ctx)
	w.branch(ctx)
	w.traps(ctx)
	if err = errors.Join(err, w.save(ctx)); err != nil {
		return err
	}
	return w.cleanUpHeld(ctx)
}

// adopt puts our finalizer and annotation on the object.
func (w *work) adopt(ctx context.Context) error {
	if controllerutil.ContainsFinalizer(w.c, Finalizer) && w.c.Annotations[subscribable] == "v1" {
		return nil
	}
	controllerutil.AddFinalizer(w.c, Finalizer)
	if w.c.Annotations == nil {
		w.c.Annotations = map[string]string{}
	}
	w.c.Annotations[subscribable] = "v1"
	return w.patch(ctx)
}

// patch writes changes to the channel's metadata to the API server.
func (w *work) patch(ctx context.Context) error {
	status := w.c.Status
	p := client.MergeFromWithOptions(w.stored, client.MergeFromWithOptimisticLock{})
	if err := w.Client.Patch(ctx, w.c, p); err != nil {
		return fmt.Errorf("patch channel: %w", err)
	}
	w.writes.note(w.c)
	w.stored = w.c.DeepCopy()
	w.c.Status = status
	return nil
}

// save writes the status if it has changed. It fails with a conflict if the channel was modified since it was read.
func (w *work) save(ctx context.Context) error {
	if equality.Semantic.DeepEqual(w.stored.Status, w.c.Status) {
		return nil
	}
	was := w.stored.Conditions().IsHappy()
	p := client.MergeFromWithOptions(w.stored, client.MergeFromWithOptimisticLock{})
	switch err := w.Client.Status().Patch(ctx, w.c, p); {
	case apierrors.IsNotFound(err):
		return fmt.Errorf("the channel is gone: %w", errBehind)
	case err != nil:
		return fmt.Errorf("write status: %w", err)
	}
	w.writes.note(w.c)
	w.stored = w.c.DeepCopy()
	if is := w.c.Conditions().IsHappy(); is && !was && w.c.Status.Address != nil {
		w.event(normal, "Ready", "Ready to take events at %s", w.c.Status.Address.URL)
	}
	return nil
}

func (w *work) configured() {
	if p := w.settings.Problem; p != nil {
		reason := "ConfigRefused"
		if errors.Is(p, ErrNoVolume) {
			reason = "NoVolume"
		}
		w.c.Conditions().MarkFalse(v1alpha1.ConditionConfigured, reason,
			"config-sidestep cannot be put into effect, the last one that could be is: %v", p)
		return
	}
	_ = w.c.Conditions().ClearCondition(v1alpha1.ConditionConfigured)
}

// store brings the log and its groups in line with spec.subscribers.
func (w *work) store(ctx context.Context) (err error) {
	manage := w.c.Conditions()
	defer func() {
		if err == nil {
			manage.MarkTrue(v1alpha1.ConditionBackendReady)
			return
		}
		w.invalidateLag(w.key()) // force the retry to query the backend, or it could report success without checking
		manage.MarkFalse(v1alpha1.ConditionBackendReady, reasonOf(err), "%v", err)
	}()
	if err := w.locate(ctx); err != nil {
		return err
	}
	if w.c.Status.Backend == "" || w.c.Status.Place == nil {
		if err := errors.Join(w.mayPartition(), w.mayRunOwner()); err != nil {
			return err
		}
		if err := w.restorePlace(ctx); err != nil {
			return err
		}
		if _, err := w.admin.EnsureLog(ctx, w.description()); err != nil {
			return err
		}
		w.setPlace(w.place())
	}
	if err := w.adjust(ctx); err != nil {
		return err
	}
	next, changed := positions(w.c, w.now)
	if err := w.adoptGroups(ctx, next[len(w.c.Status.Positions):]); err != nil {
		return err
	}
	w.holdEdit(ctx, next)
	w.c.Status.Positions = next
	annotated, err := w.steps(ctx)
	if err != nil {
		return err
	}
	changed = w.formats(ctx) || annotated || changed
	if w.endEarlyDeletion() || changed {
		// Save the status before creating or deleting a consumer group, so that a failure cannot leave a group unrecorded.
		if err := w.save(ctx); err != nil {
			return err
		}
	}
	if err := w.grow(ctx); err != nil {
		return err
	}
	if err := w.makeGroups(ctx); err != nil {
		return err
	}
	if err := w.retire(ctx); err != nil {
		return err
	}
	if err := w.move(ctx); err != nil {
		return err
	}
	return w.lags(ctx)
}

func (w *work) description() backend.Log {
	l := backend.Log{Name: w.log(), Ordered: w.c.Spec.Ordering == v1alpha1.PerKey}
	always := w.c.Spec.ShortCircuit == v1alpha1.Always || w.c.Spec.ShortCircuit == "" && w.c.Status.DefaultShortCircuit == v1alpha1.Always
	l.Quiet = always && !l.Ordered && sequence.IsInner(w.c.Name)
	if k := w.c.Spec.Kafka; k != nil {
		l.Replicas = k.ReplicationFactor
		l.Retention, _ = time.ParseDuration(k.Retention) // validated by the CRD
	}
	return l
}

// makeGroups creates the consumer groups of new subscriptions. It does not save the status, as creating a group twice is harmless.
func (w *work) makeGroups(ctx context.Context) error {
	may := w.mayMakeGroups()
	for i := range w.c.Status.Positions {
		p := &w.c.Status.Positions[i]
		if p.State != v1alpha1.Pending || !may {
			continue
		}
		err := w.admin.EnsureGroup(ctx, w.log(), backend.Group{Name: p.GroupName()})
		if errors.Is(err, backend.ErrNotFound) {
			err = w.recreateGroup(ctx, p)
		}
		if err != nil {
			return err
		}
		p.State = v1alpha1.Active
	}
	return nil
}

// retire advances the removal of subscriptions that have left spec.subscribers. Each call may move them one state closer to having their
// consumer group deleted.
func (w *work) retire(ctx context.Context) error {
	ps, changed, dropped := w.c.Status.Positions, false, int64(0)
	for i := range ps {
		p := &ps[i]
		if p.State != v1alpha1.Draining && p.State != v1alpha1.Held {
			continue
		}
		gone, left := w.now.Sub(p.Since.Time), int64(0)
		if p.State == v1alpha1.Draining { // count only while draining: later records are not meant for this subscription
			var err error
			if left, err = w.left(ctx, p); err != nil {
				return err
			}
		}
		growing, late, err := w.keepsDraining(ctx, p, gone < grace, gone >= w.settings.State.Config.Dispatch.DrainOnDelete)
		if err != nil {
			return err
		}
		changed = advance(p, remover.Facts{
			Left: left > 0, Growing: growing, Recent: gone < grace, Late: late,
			Shared: true, Dropped: w.holdTime() == 0,
		}, w.now) || changed
		if left > 0 && p.State == v1alpha1.Leaving {
			dropped += left
			w.event(warning, "RecordsDiscarded", "Subscription %s was removed; %d events that it had yet to settle are dropped",
				channellog.NameOf(&p.Subscriber), left)
		}
	}
	if changed {
		if err := w.save(ctx); err != nil {
			return err
		}
		w.Discarded.Add(float64(dropped))
	}
	if err := w.deleteGroups(ctx); err != nil {
		return err
	}
	if d := nextPoll(w.c.Status.Positions, w.now); d > 0 {
		w.soon(d)
	}
	return nil
}

// deleteGroups deletes the groups of removed subscriptions once no dispatcher uses them. It first moves any events that must be
// preserved.
func (w *work) deleteGroups(ctx context.Context) error {
	if !slices.ContainsFunc(w.c.Status.Positions, isGoing) {
		return nil
	}
	f := w.Dispatchers.Await(w.key(), w.want())
	if f == nil {
		return nil
	}
	stay := make([]v1alpha1.Position, 0, len(w.c.Status.Positions))
	for _, p := range w.c.Status.Positions {
		uid := types.UID(p.GroupName())
		gone := isGoing(p) && !f.Lingering[uid]
		var err error
		if gone && p.State == v1alpha1.Moving {
			gone, err = w.hold(ctx, &p)
		}
		if gone && err == nil {
			gone, err = w.saveRetained(ctx, &p)
		}
		if err != nil {
			return err
		}
		if !gone {
			stay = append(stay, p)
			continue
		}
		if err := w.admin.DeleteGroup(ctx, w.log(), string(uid)); err != nil && !isNotFound(err) {
			return err
		}
	}
	if len(stay) == len(w.c.Status.Positions) {
		return nil
	}
	w.c.Status.Positions = stay
	w.soon(drainPoll) // reconcile again soon, in case a removed subscription has reappeared and needs a new group
	return w.save(ctx)
}

func isGoing(p v1alpha1.Position) bool {
	return p.State == v1alpha1.Moving || p.State == v1alpha1.Leaving
}
