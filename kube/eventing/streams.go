package eventing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	"knative.dev/pkg/apis"
	duckv1 "knative.dev/pkg/apis/duck/v1"
	"knative.dev/pkg/kmeta"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherpoll"
	"github.com/sidestep-dev/sidestep/kube/internal/streamspec"
	"github.com/sidestep-dev/sidestep/kube/watch"
)

// streamPoll is how often the dispatchers are asked about a source or sink. They have no right to write its status themselves.
const streamPoll = 10 * time.Second

// streamObject is a SidestepSource or a SidestepSink.
type streamObject interface {
	client.Object
	kmeta.OwnerRefable
	GetStatus() *duckv1.Status
	Conditions() apis.ConditionManager
}

// streams reconciles either SidestepSources or SidestepSinks.
type streams struct {
	Shared
	kind        streamObject // an empty object
	channelName func(owner string) string
	dispatchers *dispatcherpoll.Dispatchers
}

// Reconcile implements reconcile.Reconciler.
func (r *streams) Reconcile(ctx context.Context, req ctrl.Request) (ctrl.Result, error) {
	stored := r.kind.DeepCopyObject().(streamObject)
	if err := r.Client.Get(ctx, req.NamespacedName, stored); err != nil {
		r.Refs.Track(ctx, req.NamespacedName)
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	if !stored.GetDeletionTimestamp().IsZero() {
		return ctrl.Result{}, nil // Kubernetes garbage-collects the channel
	}
	w := &streamWork{streams: r, object: stored.DeepCopyObject().(streamObject)}
	err := w.reconcile(ctx)
	if apierrors.IsConflict(err) || errors.Is(err, errBehind) {
		return outcome(ctx, err) // do not save the status, which would show a spurious failure
	}
	err = errors.Join(err, r.noteRefusal(ctx, stored, w.object.GetStatus(), r.channelName(req.Name)), r.save(ctx, stored, w.object))
	result, err := outcome(ctx, err)
	if err == nil && w.channel != nil {
		poll := streamPoll
		if is := w.object.Conditions().GetCondition(v1alpha1.ConditionStreaming); is.IsUnknown() {
			poll = min(poll, max(retryDelay, time.Since(is.LastTransitionTime.Inner.Time)/2)) // the first report usually comes soon
		}
		result.RequeueAfter = min(poll, cmp.Or(result.RequeueAfter, poll))
	}
	return result, err
}

// streamWork holds the state of one reconciliation of a source or sink.
type streamWork struct {
	*streams
	object  streamObject
	channel *v1alpha1.SidestepChannel // nil while the object has no channel
}

func (w *streamWork) reconcile(ctx context.Context) (err error) {
	c, key := new(v1alpha1.SidestepChannel), client.ObjectKey{Namespace: w.object.GetNamespace(), Name: w.channelName(w.object.GetName())}
	if err := w.Client.Get(ctx, key, c); client.IgnoreNotFound(err) != nil {
		return fmt.Errorf("read its channel: %w", err)
	}
	if c.Spec.Stream != nil && metav1.IsControlledBy(c, w.object) && c.DeletionTimestamp.IsZero() {
		w.channel = c
	}
	w.object.Conditions().InitializeConditions()
	w.object.GetStatus().ObservedGeneration = w.object.GetGeneration()
	want := &v1alpha1.StreamOfChannel{
		Name: w.object.GetName(), Subscriber: eventingduckv1.SubscriberSpec{UID: w.object.GetUID(), Name: &key.Name, Generation: 1},
	}
	switch o := w.object.(type) {
	case *v1alpha1.SidestepSource:
		if want.Source = o.Spec.DeepCopy(); w.validate(want) {
			err = w.applySource(ctx, o, want)
		}
		o.Status.Lag = w.followDispatchers(ctx, "Reading")
	case *v1alpha1.SidestepSink:
		if want.Sink = o.Spec.DeepCopy(); w.validate(want) {
			err = w.apply(ctx, want)
		}
		w.followAddress(o)
		w.followDispatchers(ctx, "Writing")
	}
	return err
}

// refuse reports why the object's spec is not put into effect.
func (w *streamWork) refuse(t apis.ConditionType, reason string, err error) {
	goesOn := ""
	if w.channel != nil {
		goesOn = "\nThe former spec stays in effect."
	}
	w.object.Conditions().MarkFalse(t, reason, "%v%s", err, goesOn)
}

func (w *streamWork) validate(want *v1alpha1.StreamOfChannel) (valid bool) {
	if err := streamspec.Validate(w.object.GetNamespace(), want); err != nil {
		w.refuse(v1alpha1.ConditionSpecValid, "SpecInvalid", err)
		return false
	}
	w.object.Conditions().MarkTrue(v1alpha1.ConditionSpecValid)
	return true
}

// applySource gives a source its ServiceAccount, resolves its flow, and then calls apply.
func (w *streamWork) applySource(ctx context.Context, s *v1alpha1.SidestepSource, want *v1alpha1.StreamOfChannel) error {
	// The account comes first, because a flow may be unready until its EventPolicy can name the source.
	if err := w.identify(ctx, s); err != nil {
		w.refuse(v1alpha1.ConditionChannelReady, "NoServiceAccount", err)
		return err
	}
	to := &duckv1.Destination{Ref: &s.Spec.Sink.Ref}
	w.Refs.Track(ctx, client.ObjectKeyFromObject(s), refOf(to, s.Namespace))
	address, err := w.Sinks.Resolve(ctx, to, s.Namespace)
	if err != nil {
		w.refuse(v1alpha1.ConditionReferencesResolved, "ReferenceUnresolved", fmt.Errorf("spec.sink.%w", err))
		return unresolved(err)
	}
	s.Conditions().MarkTrue(v1alpha1.ConditionReferencesResolved)
	s.Status.SinkURI, s.Status.ConsumerGroup = address.URL, streamspec.Source(s.Namespace, s.Name, &s.Spec).Group()
	want.FlowURI = address.URL.DeepCopy()
	return w.apply(ctx, want)
}

// identify sets status.auth. It asks the API server only once: a source uses the account's name, and never a token.
func (w *streamWork) identify(ctx context.Context, s *v1alpha1.SidestepSource) error {
	flags, err := w.Features(ctx)
	switch {
	case err != nil:
	case !flags.IsOIDCAuthentication():
		s.Status.Auth = nil
	case s.Status.Auth == nil:
		s.Status.Auth, err = w.account(ctx, s)
	}
	return err
}

// apply creates or updates the object's channel.
func (w *streamWork) apply(ctx context.Context, want *v1alpha1.StreamOfChannel) error {
	c, err := w.ensure(ctx, w.object, &v1alpha1.SidestepChannel{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: w.object.GetNamespace(), Name: w.channelName(want.Name), OwnerReferences: []metav1.OwnerReference{*kmeta.NewControllerRef(w.object)},
		},
		Spec: v1alpha1.SidestepChannelSpec{Ordering: v1alpha1.PerKey, Partitions: 1, Stream: want},
	})
	if err != nil {
		w.refuse(v1alpha1.ConditionChannelReady, reasonOf(err), err)
		return err
	}
	w.channel = c
	follow(w.object.Conditions(), v1alpha1.ConditionChannelReady, subscribed(c))
	return nil
}

// editedStream returns the spec.stream to store. A new generation keeps the owner unready until the dispatchers apply the change.
func editedStream(is, want *v1alpha1.StreamOfChannel) *v1alpha1.StreamOfChannel {
	if is == nil || want == nil {
		return want
	}
	next := want.DeepCopy()
	if next.Subscriber.Generation = is.Subscriber.Generation; !equality.Semantic.DeepEqual(is, next) {
		next.Subscriber.Generation++
	}
	return next
}

// followAddress copies address and policies from a sink's channel. A sink keeps its address while its servers fail, as events can wait.
func (w *streamWork) followAddress(s *v1alpha1.SidestepSink) {
	c := cmp.Or(w.channel, new(v1alpha1.SidestepChannel))
	for _, t := range []apis.ConditionType{v1alpha1.ConditionAddressable, v1alpha1.ConditionEventPoliciesReady} {
		follow(s.Conditions(), t, c.Conditions().GetCondition(t))
	}
	s.Status.AddressStatus = *c.Status.AddressStatus.DeepCopy()
	s.Status.AppliedEventPoliciesStatus = *c.Status.AppliedEventPoliciesStatus.DeepCopy()
}

// followDispatchers turns the dispatchers' report into conditions, and returns the lag. working is the reason to give if all is well.
func (w *streamWork) followDispatchers(ctx context.Context, working string) (lag *int64) {
	const streaming = v1alpha1.ConditionStreaming
	manage, c := w.object.Conditions(), w.channel
	if c == nil || !subscribed(c).IsTrue() {
		manage.MarkUnknown(streaming, "ChannelNotReady", "dispatchers connect once they all know its channel")
		return nil
	}
	report := w.dispatchers.StreamStatus(ctx, client.ObjectKeyFromObject(c))
	switch {
	case watch.Paused(c, &c.Spec.Stream.Subscriber) && (report == nil || report.Ready()):
		manage.MarkTrueWithReason(streaming, "Paused", "to go on: kubectl sidestep -n %s resume %s", c.Namespace, c.Name)
	case report == nil:
		manage.MarkUnknown(streaming, "NotRunning", "no dispatcher runs it just now; if that lasts, see the SidestepChannel %s", c.Name)
	case report.Ready():
		manage.MarkTrueWithReason(streaming, cmp.Or(string(report.Problem.Reason), working), "%s", report.Problem.Message)
	case report.Problem.Reason == stream.Connecting:
		manage.MarkUnknown(streaming, string(stream.Connecting), "%s", report.Problem.Message)
	default:
		manage.MarkFalse(streaming, string(report.Problem.Reason), "%s", report.Problem.Message)
	}
	followWarnings(manage, c.Conditions(), v1alpha1.ConditionRestored, v1alpha1.ConditionWithinQuota)
	if report == nil {
		return nil
	}
	if report.Warning != "" {
		manage.MarkFalse(v1alpha1.ConditionTrapFree, "Notice", "%s", report.Warning)
	} else {
		followWarnings(manage, c.Conditions(), v1alpha1.ConditionTrapFree)
	}
	if report.Expired > 0 {
		manage.MarkFalse(v1alpha1.ConditionEventsKept, "RecordsExpired",
			"the server deleted %d records before the source read them: raise its retention, or let the flow catch up", report.Expired)
	} else {
		followWarnings(manage, c.Conditions(), v1alpha1.ConditionEventsKept)
	}
	return report.Lag
}
