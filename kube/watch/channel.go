package watch

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
	messagingv1 "knative.dev/eventing/pkg/apis/messaging/v1"
	"knative.dev/eventing/pkg/auth"
	"knative.dev/pkg/apis"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/filter"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/tables"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
	"github.com/sidestep-dev/sidestep/kube/internal/streamspec"
	"github.com/sidestep-dev/sidestep/sequence"
)

// Options configures how Table builds a table.
type Options struct {
	// ClusterDomain is the cluster's DNS suffix. It defaults to cluster.local.
	ClusterDomain string
	// Dispatcher is the host name of the dispatchers' Service, which serves each channel at /namespace/name.
	Dispatcher string
	// ByReference, if not nil, reports whether the subscriber at url takes large payloads by reference.
	ByReference func(url string) bool
	// BehindProxy, if not nil, reports whether the subscriber at url is called through a proxy.
	BehindProxy func(url string) bool
	// Unrepeatable, if not nil, reports whether the subscriber at url must not be called twice for one event.
	Unrepeatable func(url string) bool
	// AnswersWithin, if not nil, returns how long the subscriber at url may take to post its answer after responding with 202.
	AnswersWithin func(url string) time.Duration
	// Limits, if not nil, returns the limits of the subscriber at url.
	Limits func(url string) Limits
	// Shadow, if not nil, returns the service that gets a copy of a subscriber's events, or nil if there is none.
	Shadow func(subscriber *egress.Target) *flow.Shadow
	// Annotations, if not nil, returns the annotations of a Service. It is for building a table without a Watcher.
	Annotations func(namespace, name string) map[string]string
	// ShortCircuit is the default for channels without spec.shortCircuit. If it is unset (channel.Unsaid), each channel's
	// status.defaultShortCircuit applies.
	ShortCircuit flow.ShortCircuit
	// MaxBacklog is the default for channels that do not set it. Zero means unlimited.
	MaxBacklog int64
	// NoAnswers means that senders cannot wait for a flow's result. A channel can override it with spec.answers.
	NoAnswers bool
	// Retry is the number of retries for a subscriber without a delivery spec.
	Retry int
	// Anonymous is true if OIDC is off, so that subscriptions have no identity and send no token.
	Anonymous bool
	// Admits reports whether the channel accepts every event from a ServiceAccount. If so, that account's replies are published in-process.
	// If not, they go over HTTP, so that the ingress checks each reply against the EventPolicies. A nil Admits allows everything.
	Admits func(c *v1alpha1.SidestepChannel, from string) bool
	// MayWait limits how long a Sequence is paused while Knative applies an edit to its Subscriptions. It returns false when the time is
	// up; see EditMost. If MayWait is nil, edits cause no pause.
	MayWait func(flow string) bool
	// Filter compiles the filter of a Trigger's channel. If it is nil, filters are recompiled for every table.
	Filter func(c *v1alpha1.SidestepChannel) (*filter.Filter, error)

	// services has the step settings that a Watcher has read from Service annotations. Limits, Shadow and the like override them if set.
	services services
	// logger logs recovered panics. If it is nil, the default logger is used.
	logger *slog.Logger
}

// Problem is a subscription that cannot be used.
type Problem struct {
	// Channel is the channel's "namespace/name", and Subscription is the subscription's UID.
	Channel, Subscription string
	Err                   error
}

// Key returns an object's key in tables and on the wire: "namespace/name".
func Key(namespace, name string) string { return namespace + "/" + name }

// Known reports whether a channel belongs in the dispatchers' table: its log exists and its spec is readable.
func Known(c *v1alpha1.SidestepChannel) bool { return c.Status.Backend != "" && c.Unreadable == "" }

// Table makes the table of channels, and the entries for the dispatcher's status. Unusable channels
// and subscriptions are left out and reported. The objects are not changed.
func Table(channels []*v1alpha1.SidestepChannel, o Options) (*flow.Table, map[string]dispatcherstatus.Entry, []Problem) {
	b := builder{
		Options: o, byHost: make(map[string]*v1alpha1.SidestepChannel), byKey: make(map[string]*v1alpha1.SidestepChannel),
		byUID: make(map[string]*v1alpha1.SidestepChannel, len(channels)), branches: branchesOf(channels), limitedBy: make(map[string]string),
	}
	for _, c := range channels {
		if Known(c) {
			b.index(c)
		}
	}
	edited := b.edited(channels)
	t := &flow.Table{Channels: make([]*flow.Channel, 0, len(channels))}
	status := make(map[string]dispatcherstatus.Entry, len(channels))
	held := make(map[*v1alpha1.SidestepChannel]*flow.Channel)
	for _, c := range channels {
		if !Known(c) {
			continue
		}
		out, entry := b.channelOrStandIn(c)
		for _, s := range out.Subscriptions {
			s.Editing = edited[Key(s.Namespace, s.Part.Flow)]
			s.Paused = s.Paused || s.Editing
		}
		t.Channels = append(t.Channels, out)
		status[Key(c.Namespace, c.Name)] = entry
		if isHeld(c) && len(out.Subscriptions) == 1 {
			held[c] = out
		}
	}
	b.assignLimits(t)
	b.replaceDeleted(held)
	return t, status, b.problems
}

type builder struct {
	Options
	// byHost and byKey index the channels that events can be posted to. That leaves out the channels of Triggers and sources, and those
	// that only keep a removed subscription's events.
	byHost map[string]*v1alpha1.SidestepChannel
	byKey  map[string]*v1alpha1.SidestepChannel
	// byUID maps a subscription's UID to its channel.
	byUID     map[string]*v1alpha1.SidestepChannel
	branches  map[string][]int // see branchesOf
	problems  []Problem
	limitedBy map[string]string // maps a subscription's UID to the Service whose call limits apply to it
}

// index adds c to the builder's maps. If two channels share a host name or a subscription, the older one wins, because a
// dispatcher would reject a table with duplicates.
func (b *builder) index(c *v1alpha1.SidestepChannel) {
	if c.Spec.Trigger == nil && !c.Spec.Stream.IsSource() && !isClosed(c) {
		host := sequence.Host(c.Namespace, c.Name, b.ClusterDomain)
		b.byHost[host] = older(b.byHost[host], c)
		b.byKey[Key(c.Namespace, c.Name)] = c
	}
	for i := range c.Status.Positions {
		if p := &c.Status.Positions[i]; p.Delivered() {
			b.byUID[p.GroupName()] = older(b.byUID[p.GroupName()], c)
		}
	}
}

// older picks the winner when two channels have the same host name or subscription. A channel that only stores a deleted subscription's
// leftover events loses to an ordinary channel. Otherwise the older channel wins. If a is nil, b wins.
func older(a, b *v1alpha1.SidestepChannel) *v1alpha1.SidestepChannel {
	if a != nil && isHeld(a) != isHeld(b) {
		if isHeld(b) {
			return a
		}
		return b
	}
	if a == nil || b.CreationTimestamp.Before(&a.CreationTimestamp) ||
		b.CreationTimestamp.Equal(&a.CreationTimestamp) && Key(b.Namespace, b.Name) < Key(a.Namespace, a.Name) {
		return b
	}
	return a
}

func isHeld(c *v1alpha1.SidestepChannel) bool { return c.Annotations[adminapi.RemovedAnnotation] != "" }

// ReturnedLabel marks a temporary channel to which a rollback to an older release has moved another channel's undelivered events.
const ReturnedLabel = "sidestep.dev/returned"

// isClosed reports whether c only holds events left over from another channel. Such a channel must reject new events, because
// they would bypass the original channel's filter and EventPolicy.
func isClosed(c *v1alpha1.SidestepChannel) bool {
	return isHeld(c) || c.Labels[ReturnedLabel] != "" || outlivesWorkflow(c) || outlivesStream(c)
}

// claim reports whether the channel may add a subscription to the table, where each UID must appear only once. It returns false if the UID
// belongs to another channel, or was already added.
func (b *builder) claim(c *v1alpha1.SidestepChannel, uid string) bool {
	if b.byUID[uid] != c {
		return false
	}
	b.byUID[uid] = nil
	return true
}

func (b *builder) channel(c *v1alpha1.SidestepChannel) (*flow.Channel, dispatcherstatus.Entry) {
	out := b.build(c).Channel(decodeChannel(c))
	host := out.Hosts[0]
	out.URL, out.Draining = "http://"+host, !c.DeletionTimestamp.IsZero()
	// Shared keeps payloads from being deleted right after delivery, since another consumer group may still need them. Take it from the
	// channel's status, because the controller may have created a group that this table does not list yet.
	out.Shared = c.Status.EarlyDeletion != v1alpha1.EarlyAllowed
	if p := c.Status.Place; p != nil {
		out.Partitions = p.Partitions
	}
	if a := c.Status.Address; a != nil && a.URL != nil {
		out.URL = a.URL.String()
	}
	if lacksGroup(c) {
		out.Refuses = "its Subscription is missing or not ready"
	} else if name := b.lackingFilter(c); name != "" {
		out.Refuses = "its Subscription " + name + " is missing or not ready"
	}
	out.Broker, out.Webhook, out.KeepsInput = c.Spec.Broker != nil, webhookOf(c), keepsInput(c)
	if t := c.Spec.Trigger; t != nil {
		out.Hosts = nil     // a Trigger's channel has no Service
		f, _ := b.filter(c) // ignore the error, because b.subscription reports an invalid filter below
		out.Trigger = &flow.Trigger{Broker: t.Broker, Filter: f}
		out.Join = joinOf(&c.Spec)
	} else if isClosed(c) {
		out.Hosts, out.Closed = nil, true
	} else if c.Spec.Stream.IsSource() {
		out.Hosts = nil
	} else if owner := b.byHost[host]; owner != c {
		out.Hosts = nil
		b.problems = append(b.problems, Problem{
			Key(c.Namespace, c.Name), "host/" + Key(c.Namespace, c.Name),
			fmt.Errorf("its host name %s is that of channel %s: give it another name", host, owner.Name),
		})
	}
	entry := dispatcherstatus.Entry{
		UID: string(c.UID), Draining: out.Draining, Shared: out.Shared,
		Subscriptions: make(map[string]int64, len(c.Status.Positions)),
	}
	for i := range c.Status.Positions {
		p := &c.Status.Positions[i]
		if !p.Delivered() {
			out.ShortCircuit = flow.Never // store every event, so that this inactive consumer group misses none
			continue
		}
		spec := Current(c, p)
		if !b.claim(c, p.GroupName()) {
			key := Key(c.Namespace, c.Name)
			b.problems = append(b.problems, Problem{key, key + "/" + string(spec.UID), errors.New("uid: an older subscription has the same")})
			continue
		}
		sub, err := b.subscription(c, spec, p.GroupName(), p.Step)
		if err != nil {
			b.warn(c, spec, err)
			if out.Trigger != nil && spec.UID != "" {
				// Keep an invalid Trigger in the table, paused. It gets no new events, and its stored ones wait until it is fixed.
				out.Trigger = new(flow.Trigger)
				out.Subscriptions = append(out.Subscriptions, &flow.Subscription{UID: p.GroupName(), Namespace: c.Namespace, Paused: true})
			}
			continue
		}
		b.addStream(c, out, sub)
		sub.Policy.Format = format(c, p, whole(c, spec))
		sub.Paused = sub.Paused || p.Restoring || Paused(c, spec)
		out.Subscriptions = append(out.Subscriptions, sub)
		entry.Subscriptions[sub.UID] = spec.Generation
	}
	return out, entry
}

// Paused reports whether c's pause annotation covers the subscription s.
func Paused(c *v1alpha1.SidestepChannel, s *eventingduckv1.SubscriberSpec) bool {
	return s.Name != nil && adminapi.IsPaused(c.Annotations[adminapi.PausedAnnotation], *s.Name)
}

// build returns a tables.Builder with the default settings that apply to c.
func (b *builder) build(c *v1alpha1.SidestepChannel) tables.Builder {
	return tables.Builder{
		ClusterDomain: b.ClusterDomain, MaxBacklog: b.MaxBacklog, Retry: b.Retry, NoAnswers: b.NoAnswers,
		ShortCircuit: b.ShortCircuit.Or(tables.ShortCircuit(c.Status.DefaultShortCircuit)).Or(flow.Colocated),
	}
}

// Current returns the latest spec of the subscription that the status entry p describes. If the subscription has been removed from the
// channel's spec, it returns the copy saved in p.
func Current(c *v1alpha1.SidestepChannel, p *v1alpha1.Position) *eventingduckv1.SubscriberSpec {
	consumers := c.Spec.Consumers()
	for i := range consumers {
		if s := &consumers[i]; s.UID == p.Subscriber.UID {
			return s
		}
	}
	return &p.Subscriber
}

// CheckSubscriber returns an error if a subscriber cannot be used.
func CheckSubscriber(c *v1alpha1.SidestepChannel, s *eventingduckv1.SubscriberSpec) error {
	var b builder
	_, err := b.subscription(c, s, string(s.UID), nil)
	return err
}

func (b *builder) subscription(c *v1alpha1.SidestepChannel, s *eventingduckv1.SubscriberSpec, group string, object *v1alpha1.Step) (*flow.Subscription, error) {
	if s.UID == "" {
		return nil, errors.New("uid: is empty")
	}
	if c.Spec.Broker != nil {
		return &flow.Subscription{UID: group, Namespace: c.Namespace, Name: c.Spec.Broker.Name}, nil
	}
	if _, err := b.filter(c); err != nil {
		return nil, err
	}
	s = whole(c, s)
	delivery, err := decodeDelivery(s.Delivery)
	if err != nil {
		return nil, fmt.Errorf("delivery.%w", err)
	}
	if delivery.BackoffMax, err = backoffMax(c, s.UID); err != nil {
		b.warn(c, s, fmt.Errorf("going on without delivery.backoffMax: %w", err))
	}
	in := &tables.Subscription{UID: group, Delivery: delivery, Inherits: inheritance(c, s.UID)}
	if s.Name != nil {
		in.Name = *s.Name
	}
	if of := c.Spec.Stream; of != nil {
		return b.build(c).Subscription(decodeChannel(c), in), streamspec.Validate(c.Namespace, of)
	}
	from := b.identity(c, s)
	in.Subscriber, err = b.destination(c.Namespace, s.SubscriberURI, s.SubscriberCACerts, s.SubscriberAudience, from)
	if err != nil && c.Spec.Trigger != nil {
		// Keep a Trigger even if its subscriber URL is invalid. Its events then fail and become dead letters, as in Knative's own Brokers.
		in.Subscriber, err = &flow.Destination{Target: egress.Target{URL: s.SubscriberURI.String()}}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("subscriberUri: %w", err)
	}
	in.Subscriber = cmp.Or(b.ownWorkflow(c), in.Subscriber)
	if in.Reply, err = b.destination(c.Namespace, s.ReplyURI, s.ReplyCACerts, s.ReplyAudience, from); err != nil {
		return nil, fmt.Errorf("replyUri: %w", err)
	}
	if d := s.Delivery; d != nil && d.DeadLetterSink != nil {
		sink := d.DeadLetterSink
		if in.DeadLetter, err = b.destination(c.Namespace, sink.URI, sink.CACerts, sink.Audience, from); err != nil {
			return nil, fmt.Errorf("delivery.deadLetterSink.uri: %w", err)
		}
	}
	if in.Reply != nil && in.Reply.Channel == "" {
		in.OfReply = b.serviceAt(in.Reply.Target.URL).Annotations
	}
	if in.DeadLetter != nil && in.DeadLetter.Channel == "" {
		in.OfDeadLetter = b.serviceAt(in.DeadLetter.Target.URL).Annotations
	}
	if w := c.Spec.Workflow; w != nil {
		out := b.build(c).Subscription(decodeChannel(c), in)
		out.Step = in.Name
		// With OIDC on, a workflow stays paused until it has a ServiceAccount.
		out.Paused = b.Admits != nil && !b.Anonymous && from == ""
		out.Workflow, err = b.workflow(c.Namespace, w, from)
		return out, err
	}
	if in.Subscriber == nil && in.Reply == nil {
		return nil, errors.New("want subscriberUri or replyUri")
	}
	if in.Subscriber != nil && in.Subscriber.Channel == "" {
		address := in.Subscriber.Target.URL
		if object == nil || object.Ref == nil || object.URL != address { // ignore annotations recorded for an earlier subscriber URL
			in.Step = b.stepAt(address)
		} else if in.Step, err = b.services.stepOf(c.Namespace, object); err != nil {
			b.warn(c, s, fmt.Errorf("%s %s: %w", object.Ref.Kind, object.Ref.Name, err))
		}
		in.Step.OfShadow = b.serviceAt(in.Step.ShadowURL).Annotations
		if in.Step.LimitedBy != "" {
			b.limitedBy[in.UID] = in.Step.LimitedBy
		}
		in.Step.BehindProxy = b.BehindProxy != nil && b.BehindProxy(address)
	}
	if c.Spec.Trigger != nil {
		in.Step.Name = in.Name
	}
	out := b.build(c).Subscription(decodeChannel(c), in)
	if b.Shadow != nil && out.Subscriber != nil {
		out.Shadow = b.Shadow(out.Subscriber)
	}
	if shadow := out.Shadow; shadow != nil {
		if u, err := url.Parse(shadow.Target.URL); err != nil || b.ours(u) != nil {
			out.Shadow = nil
			b.warn(c, s, fmt.Errorf("going on without the shadow %s: it is a channel, which would keep the events", shadow.Target.Display()))
		}
	}
	return out, nil
}

// warn records a problem with a subscription. A Watcher tracks only one Problem per subscription, so further errors are joined to it.
func (b *builder) warn(c *v1alpha1.SidestepChannel, s *eventingduckv1.SubscriberSpec, err error) {
	if n := len(b.problems); n > 0 && b.problems[n-1].Subscription == string(s.UID) {
		b.problems[n-1].Err = errors.Join(b.problems[n-1].Err, err)
		return
	}
	b.problems = append(b.problems, Problem{Key(c.Namespace, c.Name), string(s.UID), err})
}

// stepAt returns a step's settings, taken from the annotations of the Service at address.
func (o *Options) stepAt(address string) (s tables.Step) {
	s = o.services.withShadow(o.serviceAt(address), address)
	if o.ByReference != nil {
		s.Reference = o.ByReference(address)
	}
	if o.Unrepeatable != nil {
		s.Unrepeatable = o.Unrepeatable(address)
	}
	if o.AnswersWithin != nil {
		s.AnswersWithin = o.AnswersWithin(address)
	}
	if o.Limits != nil {
		l := o.Limits(address)
		s.MaxInFlight, s.Rate, s.Elsewhere, s.LimitedBy = l.MaxInFlight, l.Rate, l.Elsewhere, ""
	}
	return s
}

// identity returns the ServiceAccount of a subscription, "namespace/name", or "" while OIDC is off. A
// subscription may only use the ServiceAccount that Knative has made for it.
func (b *builder) identity(c *v1alpha1.SidestepChannel, s *eventingduckv1.SubscriberSpec) string {
	if b.Anonymous || s.Auth == nil || s.Auth.ServiceAccountName == nil || *s.Auth.ServiceAccountName == "" {
		return ""
	}
	account := *s.Auth.ServiceAccountName
	for _, kind := range []schema.GroupVersionKind{
		messagingv1.SchemeGroupVersion.WithKind("Subscription"), eventingv1.SchemeGroupVersion.WithKind("Trigger"),
		v1alpha1.GroupVersion.WithKind(v1alpha1.WorkflowKind),
	} {
		if s.Name != nil && account == auth.GetOIDCServiceAccountNameForResource(kind, metav1.ObjectMeta{Name: *s.Name}) {
			return c.Namespace + "/" + account
		}
	}
	b.warn(c, s, fmt.Errorf("going on without a token: auth.serviceAccountName is %q, which is not the subscription's own", account))
	return ""
}

// destination converts u to an in-process channel or an HTTP target. It returns nil if u is empty.
func (b *builder) destination(namespace string, u *apis.URL, caCerts, audience *string, identity string) (*flow.Destination, error) {
	if u.IsEmpty() {
		return nil, nil
	}
	if u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
		return nil, fmt.Errorf("want an absolute http or https URL, got %q", u.URL().Redacted())
	}
	if c := b.ours(u.URL()); c != nil && !wantsSignature(c, namespace) && (b.Admits == nil || b.Admits(c, identity)) {
		return &flow.Destination{Channel: Key(c.Namespace, c.Name)}, nil
	}
	t := egress.Target{URL: u.String()}
	if caCerts != nil {
		t.CACerts = *caCerts
	}
	if audience != nil && *audience != "" && identity != "" {
		t.Audience, t.Identity = *audience, identity
	}
	return &flow.Destination{Target: t}, nil
}

// ours returns the channel that has the address u, or nil.
func (b *builder) ours(u *url.URL) *v1alpha1.SidestepChannel {
	if p := u.Port(); p != "" && p != "80" && p != "443" {
		return nil
	}
	host := u.Hostname()
	if c := b.byHost[host]; c != nil {
		if u.Path == "" || u.Path == "/" {
			return c
		}
		return nil
	}
	if b.Dispatcher == "" || host != b.Dispatcher || len(u.Path) == 0 {
		return nil
	}
	return b.byKey[u.Path[1:]]
}

// format returns the CloudEvents mode, structured or binary, in which a subscriber receives events.
func format(c *v1alpha1.SidestepChannel, p *v1alpha1.Position, s *eventingduckv1.SubscriberSpec) egress.Format {
	asked := p.Format
	if d := c.Spec.Delivery; asked == v1alpha1.FormatOfChannel && d != nil && d.Format != nil {
		asked = v1alpha1.Format(*d.Format)
	}
	if d := s.Delivery; d != nil && d.Format != nil { // prefer the subscriber's own format, should Knative ever pass it on
		asked = v1alpha1.Format(*d.Format)
	}
	if asked == v1alpha1.FormatJSON {
		return egress.Structured
	}
	return egress.Binary
}
