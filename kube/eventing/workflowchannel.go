package eventing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
	"knative.dev/pkg/apis"
	duckv1 "knative.dev/pkg/apis/duck/v1"
	"knative.dev/pkg/kmeta"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/watch"
	"github.com/sidestep-dev/sidestep/sequence"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// lookup resolves the references in one workflow definition, and collects the failures.
type lookup struct {
	*workflow
	problems manifest.Problems
}

// resolve returns the workflow's desired channel, and the workflow's Broker, if any. On error, the channel lacks some addresses.
func (w *workflow) resolve(ctx context.Context) (*v1alpha1.SidestepChannel, *brokerOfWorkflow, error) {
	w.track(ctx)
	l, file := &lookup{workflow: w}, w.file
	of := &v1alpha1.WorkflowOfChannel{Definition: file.Definition, Hosts: file.Hosts, Listens: listensOf(file.Listens), Subscriber: w.subscriber()}
	broker := l.broker(ctx)
	if broker != nil {
		of.Broker = broker.channel
	}
	of.Targets = make(map[string]duckv1.Addressable, len(file.Targets))
	for _, name := range slices.Sorted(maps.Keys(file.Targets)) {
		if name == flow.LifecycleTarget {
			of.Targets[name] = l.address(ctx, file.Targets[name])
		} else {
			of.Targets[name] = l.target(ctx, file.Targets[name])
		}
	}
	s, reply := &of.Subscriber, l.address(ctx, file.Reply)
	s.ReplyURI, s.ReplyCACerts, s.ReplyAudience = reply.URL, reply.CACerts, reply.Audience
	if d := file.Channel.Delivery; d != nil {
		if s.Delivery = deliveryOf(d); d.BackoffMax > 0 {
			of.BackoffMax = *iso(&d.BackoffMax)
		}
		if sink := l.address(ctx, d.DeadLetterSink); sink.URL != nil {
			s.Delivery.DeadLetterSink = &duckv1.Destination{URI: sink.URL, CACerts: sink.CACerts, Audience: sink.Audience}
		}
	}
	c := &v1alpha1.SidestepChannel{ObjectMeta: w.owned(w.Name), Spec: specOf(&file.Channel)}
	if c.Spec.Workflow = of; len(l.problems) > 0 {
		return c, nil, l.problems
	}
	return c, broker, nil
}

func (w *workflow) subscriber() eventingduckv1.SubscriberSpec {
	return eventingduckv1.SubscriberSpec{UID: w.UID, Name: new(w.Name)}
}

// owned returns the metadata for a channel that the workflow owns.
func (w *workflow) owned(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: w.Namespace, Name: name, OwnerReferences: []metav1.OwnerReference{*kmeta.NewControllerRef(w.SidestepWorkflow)}}
}

// track watches the objects that the workflow refers to, so that a change requeues the workflow.
func (w *workflow) track(ctx context.Context) {
	named := append(slices.Collect(maps.Values(w.file.Targets)), w.file.Reply)
	if d := w.file.Channel.Delivery; d != nil {
		named = append(named, d.DeadLetterSink)
	}
	refs := []ref{{eventingv1.SchemeGroupVersion.WithKind(sequence.BrokerKind), types.NamespacedName{Namespace: w.Namespace, Name: w.file.Broker}}}
	for _, d := range named {
		refs = append(refs, refOf(destinationOf(d), w.Namespace))
	}
	w.Refs.Track(ctx, client.ObjectKeyFromObject(w), refs...)
}

// brokerOfWorkflow is the Broker that a workflow names.
type brokerOfWorkflow struct {
	channel string // "namespace/name"
	mode    v1alpha1.ShortCircuit
}

func (l *lookup) broker(ctx context.Context) *brokerOfWorkflow {
	if l.file.Broker == "" {
		return nil
	}
	b := new(eventingv1.Broker)
	err := l.Client.Get(ctx, types.NamespacedName{Namespace: l.Namespace, Name: l.file.Broker}, b)
	switch {
	case err != nil:
	case !ours(b):
		err = fmt.Errorf("the Broker %s is not of the class %s", b.Name, Class)
	case b.Status.Address == nil:
		err = errors.New("the Broker has no address yet")
	default:
		mode, _ := shortCircuit(b) // ignore the error, which the Broker's own status reports
		return &brokerOfWorkflow{watch.Key(b.Namespace, (&sequence.Broker{Name: b.Name}).ChannelName()), mode}
	}
	l.problems = append(l.problems, l.file.ProblemAt(nil, err))
	return nil
}

// address resolves d. It returns the zero value if d is nil or cannot be resolved.
func (l *lookup) address(ctx context.Context, d *sequence.Destination) duckv1.Addressable {
	if d == nil {
		return duckv1.Addressable{}
	}
	a, err := l.Sinks.Resolve(ctx, destinationOf(d), l.Namespace)
	if err != nil {
		l.problems = append(l.problems, l.file.ProblemAt(d, err))
		return duckv1.Addressable{}
	}
	return duckv1.Addressable{URL: a.URL, CACerts: a.CACerts, Audience: a.Audience}
}

// target resolves a step or flow that a task calls. It records a problem if that object has annotations that tasks do not support.
func (l *lookup) target(ctx context.Context, d *sequence.Destination) duckv1.Addressable {
	a := l.address(ctx, d)
	if a.URL == nil || d.Ref == nil {
		return a
	}
	o := new(metav1.PartialObjectMetadata)
	o.APIVersion, o.Kind = d.Ref.APIVersion, d.Ref.Kind
	err := l.Direct.Get(ctx, refOf(destinationOf(d), l.Namespace).key, o)
	if err == nil {
		err = cmp.Or(watch.CheckTarget(o.Annotations), watch.CheckTargetKind(d.Ref.Kind, o.Annotations))
	}
	if err != nil {
		l.problems = append(l.problems, l.file.ProblemAt(d, err))
	}
	return a
}

// destinationOf converts d to Knative's type. d may be nil.
func destinationOf(d *sequence.Destination) *duckv1.Destination {
	if d == nil {
		return nil
	}
	out := &duckv1.Destination{CACerts: unlessEmpty(d.CACerts), Audience: unlessEmpty(d.Audience)}
	out.URI, _ = apis.ParseURL(d.URI) // cannot fail: the URI was validated with the workflow's definition
	if r := d.Ref; r != nil {
		out.Ref = &duckv1.KReference{APIVersion: r.APIVersion, Kind: r.Kind, Namespace: r.Namespace, Name: r.Name}
	}
	return out
}

func unlessEmpty[S ~string](text S) *S {
	if text == "" {
		return nil
	}
	return &text
}

// deliveryOf converts d to Knative's type, omitting the dead letter sink and backoffMax.
func deliveryOf(d *sequence.Delivery) *eventingduckv1.DeliverySpec {
	return &eventingduckv1.DeliverySpec{
		Retry: d.Retry, Timeout: iso(d.Timeout), BackoffDelay: iso(d.BackoffDelay), RetryAfterMax: iso(d.RetryAfterMax),
		BackoffPolicy: unlessEmpty(eventingduckv1.BackoffPolicyType(d.BackoffPolicy)), Format: unlessEmpty(eventingduckv1.FormatType(d.Format)),
	}
}

func iso(d *time.Duration) *string {
	if d == nil {
		return nil
	}
	return new("PT" + strconv.FormatFloat(d.Seconds(), 'f', -1, 64) + "S")
}

// specOf converts the channel settings that a workflow may set, except for delivery.
func specOf(s *sequence.ChannelSpec) v1alpha1.SidestepChannelSpec {
	text := func(d time.Duration) string {
		if d == 0 {
			return ""
		}
		return max(d, 0).String()
	}
	out := v1alpha1.SidestepChannelSpec{
		Ordering: v1alpha1.Unordered, ShortCircuit: v1alpha1.ShortCircuit(s.ShortCircuit), KeepDeadLetters: text(s.KeepDeadLetters),
		MaxBacklog: s.MaxBacklog, Deduplicate: text(s.Deduplicate), Answers: s.Answers, Partitions: s.Partitions, History: historyOf(s.History),
	}
	if s.Carry != "" {
		out.Carry = strings.Split(s.Carry, ",")
	}
	if s.Replicas != 0 || s.Retention != 0 {
		out.Kafka = &v1alpha1.KafkaTopics{ReplicationFactor: s.Replicas, Retention: text(s.Retention)}
	}
	return out
}

func listensOf(all []flow.Listen) (out []v1alpha1.Listen) {
	for _, l := range all {
		one := v1alpha1.Listen{Filter: l.Filter, Attributes: l.Attributes}
		if !l.Until.IsZero() {
			one.Until = &metav1.Time{Time: l.Until}
		}
		out = append(out, one)
	}
	return out
}

// editedWorkflow merges the desired spec of a workflow's channel with the existing one, and returns the spec to store.
func editedWorkflow(is, want *v1alpha1.SidestepChannelSpec) v1alpha1.SidestepChannelSpec {
	if want.Workflow.Definition == "" {
		// Only a new channel is built without a definition. This one exists already, so our cache was stale. Keep the stored spec.
		return *is
	}
	next := *want.DeepCopy()
	if is.Workflow != nil {
		next.Workflow.Listens = listensOf(flow.KeepListens(watch.Listens(want.Workflow), watch.Listens(is.Workflow), time.Now()))
		next.Workflow.Subscriber.Generation = is.Workflow.Subscriber.Generation
	}
	if !equality.Semantic.DeepEqual(*is, next) {
		next.Workflow.Subscriber.Generation++ // keeps the workflow unready until the dispatchers apply the change
	}
	return next
}
