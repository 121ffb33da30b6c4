package eventing

import (
	"context"
	"errors"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/events"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	"knative.dev/eventing/pkg/apis/eventing"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
	"knative.dev/eventing/pkg/apis/feature"
	"knative.dev/pkg/apis"
	duckv1 "knative.dev/pkg/apis/duck/v1"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/cache/informertest"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"
	ctrlreconcile "sigs.k8s.io/controller-runtime/pkg/reconcile"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/sink"
)

// cluster is a fake API server with the Broker and Trigger reconcilers. It also stands in for the channel controller.
type cluster struct {
	t        *testing.T
	api      client.Client
	features map[string]string
	events   *events.FakeRecorder
	brokers  *Brokers
	triggers *Triggers
}

func newCluster(t *testing.T, objects ...client.Object) *cluster {
	t.Helper()
	s := runtime.NewScheme()
	if err := errors.Join(clientgoscheme.AddToScheme(s), v1alpha1.AddToScheme(s), eventingv1.AddToScheme(s)); err != nil {
		t.Fatal(err)
	}
	c := &cluster{t: t, events: events.NewFakeRecorder(10), api: fake.NewClientBuilder().WithScheme(s).WithObjects(objects...).
		WithStatusSubresource(&eventingv1.Broker{}, &eventingv1.Trigger{}, &v1alpha1.SidestepChannel{}, &v1alpha1.SidestepWorkflow{}).Build()}
	shared := func() Shared {
		return Shared{
			Client: c.api, Direct: c.api, Refs: NewRefs(&informertest.FakeInformers{Scheme: s}), Events: c.events,
			Sinks:    sink.Resolver{Reader: c.api, Domain: "cluster.local"},
			Features: func(context.Context) (feature.Flags, error) { return feature.NewFlagsConfigFromMap(c.features) },
		}
	}
	c.brokers, c.triggers = &Brokers{shared()}, &Triggers{shared()}
	return c
}

func meta(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: "n", Name: name, UID: types.UID("uid-" + name), Generation: 1}
}

func broker(class string) *eventingv1.Broker {
	b := &eventingv1.Broker{ObjectMeta: meta("b")}
	b.Annotations = map[string]string{eventing.BrokerClassKey: class}
	return b
}

func toService(name string) duckv1.Destination {
	return duckv1.Destination{Ref: &duckv1.KReference{APIVersion: "v1", Kind: "Service", Name: name}}
}

func wanting(broker string) *eventingv1.Trigger {
	t := &eventingv1.Trigger{ObjectMeta: meta("t")}
	t.Spec.Broker, t.Spec.Subscriber = broker, toService("step")
	t.Spec.Filter = &eventingv1.TriggerFilter{Attributes: map[string]string{"type": "a"}}
	return t
}

func step() *corev1.Service { return &corev1.Service{ObjectMeta: meta("step")} }

func (c *cluster) get(o client.Object, name string) {
	c.t.Helper()
	if err := c.api.Get(c.t.Context(), types.NamespacedName{Namespace: "n", Name: name}, o); err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) run(r ctrlreconcile.Reconciler, name string) {
	c.t.Helper()
	if _, err := r.Reconcile(c.t.Context(), ctrl.Request{NamespacedName: types.NamespacedName{Namespace: "n", Name: name}}); err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) channel(name string) *v1alpha1.SidestepChannel {
	c.t.Helper()
	is := new(v1alpha1.SidestepChannel)
	c.get(is, name)
	return is
}

// known sets a channel's status as if every dispatcher had applied its current spec.
func (c *cluster) known(name string) {
	c.t.Helper()
	is := c.channel(name)
	manage := is.Conditions()
	for _, t := range []apis.ConditionType{
		v1alpha1.ConditionBackendReady, v1alpha1.ConditionChannelServiceReady, v1alpha1.ConditionDispatchersReady,
		v1alpha1.ConditionAddressable, v1alpha1.ConditionDeadLetterSinkResolved, v1alpha1.ConditionEventPoliciesReady,
	} {
		manage.MarkTrue(t)
	}
	if is.Spec.Trigger == nil {
		is.Status.Address = &duckv1.Addressable{URL: apis.HTTP(name + "-kn-channel.n.svc.cluster.local")}
	}
	is.Status.Subscribers = nil
	for _, s := range is.Spec.Consumers() {
		is.Status.Subscribers = append(is.Status.Subscribers, eventingduckv1.SubscriberStatus{
			UID: s.UID, ObservedGeneration: s.Generation, Ready: corev1.ConditionTrue,
		})
	}
	if err := c.api.Status().Update(c.t.Context(), is); err != nil {
		c.t.Fatal(err)
	}
}

// ready returns a cluster with a ready Broker and a reconciled Trigger.
func ready(t *testing.T, b *eventingv1.Broker, others ...client.Object) *cluster {
	t.Helper()
	c := newCluster(t, append(others, b, step())...)
	c.run(c.brokers, "b")
	c.known("b-kn-broker")
	c.run(c.brokers, "b")
	c.run(c.triggers, "t")
	return c
}

func (c *cluster) trigger() *eventingv1.Trigger {
	c.t.Helper()
	t := new(eventingv1.Trigger)
	c.get(t, "t")
	return t
}

func TestABrokerIsReadyWhenItsChannelIs(t *testing.T) {
	c, b := newCluster(t, broker(Class)), new(eventingv1.Broker)
	c.run(c.brokers, "b")
	is := c.channel("b-kn-broker")
	if of := is.Spec.Broker; of == nil || of.UID != "uid-b" || of.Name != "b" || !metav1.IsControlledBy(is, broker(Class)) {
		t.Errorf("its channel is %+v", is)
	}
	if c.get(b, "b"); b.IsReady() || b.Status.Address != nil {
		t.Errorf("it is ready before its channel: %+v", b.Status)
	}
	c.known("b-kn-broker")
	c.run(c.brokers, "b")
	if c.get(b, "b"); !b.IsReady() || b.Status.Address.URL.Host != "b-kn-broker-kn-channel.n.svc.cluster.local" {
		t.Errorf("its status is %+v", b.Status)
	}
}

func TestOtherClassesAreLeftAlone(t *testing.T) {
	c := newCluster(t, broker("MTChannelBasedBroker"), wanting("b"), step())
	c.run(c.brokers, "b")
	c.run(c.triggers, "t")
	var all v1alpha1.SidestepChannelList
	if err := c.api.List(t.Context(), &all); err != nil || len(all.Items) > 0 {
		t.Errorf("channels %v, %v", all.Items, err)
	}
	b := new(eventingv1.Broker)
	if c.get(b, "b"); len(b.Status.Conditions)+len(c.trigger().Status.Conditions) > 0 {
		t.Error("their status is written")
	}
}

func TestATriggerIsReadyWhenDispatchersHaveItsNewestFilter(t *testing.T) {
	c := ready(t, broker(Class), wanting("b"))
	of := c.channel("t-kn-trigger").Spec.Trigger
	if of.Broker != "n/b-kn-broker" || of.Attributes["type"] != "a" || of.Subscriber.UID != "uid-t" ||
		of.Subscriber.SubscriberURI.String() != "http://step.n.svc.cluster.local" ||
		of.Subscriber.ReplyURI.String() != "http://b-kn-broker-kn-channel.n.svc.cluster.local" {
		t.Errorf("its channel says %+v", of)
	}
	if c.trigger().Status.IsReady() {
		t.Error("it is ready, and no dispatcher knows it")
	}
	c.known("t-kn-trigger")
	c.run(c.triggers, "t")
	if is := c.trigger(); !is.Status.IsReady() || is.Status.SubscriberURI.Host != "step.n.svc.cluster.local" {
		t.Errorf("its status is %+v", is.Status)
	}
	is := c.trigger()
	is.Spec.Filters = []eventingv1.SubscriptionsAPIFilter{{Prefix: map[string]string{"type": "b"}}}
	if err := c.api.Update(t.Context(), is); err != nil {
		t.Fatal(err)
	}
	c.run(c.triggers, "t")
	if next := c.channel("t-kn-trigger").Spec.Trigger; next.Subscriber.Generation <= of.Subscriber.Generation || len(next.Filters) != 1 || next.Attributes != nil {
		t.Errorf("with other filters its channel says %+v", next)
	}
	if c.trigger().Status.IsReady() {
		t.Error("it is ready, and dispatchers have its former filter")
	}
	c.known("t-kn-trigger")
	generation := c.channel("t-kn-trigger").Spec.Trigger.Subscriber.Generation
	c.run(c.triggers, "t")
	if !c.trigger().Status.IsReady() || c.channel("t-kn-trigger").Spec.Trigger.Subscriber.Generation != generation {
		t.Error("it does not come to rest")
	}
}

func TestATriggerSaysThatItsFilterNeverMatches(t *testing.T) {
	of := wanting("b")
	of.Spec.Filters = []eventingv1.SubscriptionsAPIFilter{{CESQL: "IS_NEW(source)"}}
	c := ready(t, broker(Class), of)
	c.known("t-kn-trigger")
	c.run(c.triggers, "t")
	is := c.trigger()
	if says := is.Status.GetCondition("FilterMatches"); !is.Status.IsReady() || !says.IsFalse() || !strings.Contains(says.Message, "all[0]: cesql: there is no function IS_NEW") {
		t.Errorf("its status is %+v", is.Status)
	}
	is.Spec.Filters = []eventingv1.SubscriptionsAPIFilter{{CESQL: "EXISTS source"}}
	if err := c.api.Update(t.Context(), is); err != nil {
		t.Fatal(err)
	}
	c.run(c.triggers, "t")
	if is := c.trigger(); is.Status.GetCondition("FilterMatches") != nil {
		t.Errorf("the condition stays: %+v", is.Status)
	}
}

func TestATriggerSaysWhoseRetriesItHas(t *testing.T) {
	ten := &eventingduckv1.DeliverySpec{Retry: new(int32(10))}
	for want, tt := range map[string]struct{ broker, own *eventingduckv1.DeliverySpec }{
		"dispatch.retry in config-sidestep": {},
		"config-br-defaults":                {broker: ten},
		"of this Trigger":                   {broker: ten, own: ten},
	} {
		b, w := broker(Class), wanting("b")
		b.Spec.Delivery, w.Spec.Delivery = tt.broker, tt.own
		c := ready(t, b, w)
		c.known("t-kn-trigger")
		c.run(c.triggers, "t")
		is := c.trigger()
		if says := is.Status.GetCondition("RetriesKnown"); !is.Status.IsReady() || !says.IsTrue() || !strings.Contains(says.Message, want) {
			t.Errorf("want %q: %+v", want, is.Status)
		}
	}
}

func TestATriggerMayBeThereBeforeItsBroker(t *testing.T) {
	c := newCluster(t, wanting("b"), step())
	c.run(c.triggers, "t")
	is := c.trigger()
	if got := is.Status.GetCondition(eventingv1.TriggerConditionBroker); got == nil || got.Reason != "BrokerDoesNotExist" {
		t.Errorf("condition %+v", got)
	}
	c.run(c.triggers, "t")
	if again := c.trigger(); again.ResourceVersion != is.ResourceVersion {
		t.Error("its status is written again and again")
	}
	if err := c.api.Create(t.Context(), broker(Class)); err != nil {
		t.Fatal(err)
	}
	if requests := c.triggers.of(t.Context(), broker(Class)); len(requests) != 1 || requests[0].Name != "t" {
		t.Errorf("a new Broker has %v looked at", requests)
	}
}

func TestADeliveryIsTheTriggersOwnOrTheBrokers(t *testing.T) {
	retry := func(n int32, sink string) *eventingduckv1.DeliverySpec {
		d := &eventingduckv1.DeliverySpec{Retry: &n}
		if sink != "" {
			to := toService(sink)
			d.DeadLetterSink = &to
		}
		return d
	}
	for _, tt := range []struct {
		name        string
		broker, own *eventingduckv1.DeliverySpec
		retry       int32
		sink        string
	}{
		{"the Broker's", retry(3, "dead"), nil, 3, "dead"},
		{"its own", retry(3, "dead"), retry(5, "step"), 5, "step"},
		{"its own without a sink", retry(3, "dead"), retry(5, ""), 5, "dead"},
		{"no sink at all", retry(3, ""), retry(5, ""), 5, ""},
	} {
		b, w := broker(Class), wanting("b")
		b.Spec.Delivery, w.Spec.Delivery = tt.broker, tt.own
		c := ready(t, b, w, &corev1.Service{ObjectMeta: meta("dead")})
		got := c.channel("t-kn-trigger").Spec.Trigger.Subscriber.Delivery
		host := ""
		if got.DeadLetterSink != nil {
			host, _, _ = strings.Cut(got.DeadLetterSink.URI.Host, ".")
		}
		if *got.Retry != tt.retry || host != tt.sink || got.DeadLetterSink != nil && got.DeadLetterSink.Ref != nil {
			t.Errorf("%s: %+v, sink %q", tt.name, got, host)
		}
		if told := c.trigger().Status.DeadLetterSinkURI; (told == nil) != (tt.sink == "") {
			t.Errorf("%s: the status has the sink %v", tt.name, told)
		}
	}
}

func TestATriggerShowsItsOwnTokensWhereTheyAreAskedFor(t *testing.T) {
	c := ready(t, broker(Class), wanting("b"))
	c.features = map[string]string{feature.OIDCAuthentication: string(feature.Enabled)}
	c.run(c.triggers, "t")
	as := c.channel("t-kn-trigger").Spec.Trigger.Subscriber.Auth
	if as == nil || as.ServiceAccountName == nil {
		t.Fatalf("it shows none: %+v", as)
	}
	account := new(corev1.ServiceAccount)
	if c.get(account, *as.ServiceAccountName); !metav1.IsControlledBy(account, wanting("b")) {
		t.Errorf("its account is %+v", account)
	}
}

// The short-circuit and ordering annotations of Brokers and Triggers are copied to their channels' specs.
func TestAnnotationsSayHowEventsTravel(t *testing.T) {
	b, w := broker(Class), wanting("b")
	b.Annotations["sidestep.dev/short-circuit"] = "Never"
	w.Annotations = map[string]string{"sidestep.dev/ordering": "PerKey"}
	c := ready(t, b, w)
	if is := c.channel("b-kn-broker").Spec; is.ShortCircuit != v1alpha1.Never {
		t.Errorf("the Broker's channel is %+v", is)
	}
	if is := c.channel("t-kn-trigger").Spec; is.ShortCircuit != v1alpha1.Never || is.Ordering != v1alpha1.PerKey {
		t.Errorf("the Trigger's channel is %+v", is)
	}
	edit := func(value string) {
		t.Helper()
		is := c.trigger()
		is.Annotations["sidestep.dev/ordering"] = value
		if err := c.api.Update(t.Context(), is); err != nil {
			t.Fatal(err)
		}
		c.run(c.triggers, "t")
	}
	edit("Unordered")
	if len(c.events.Events) != 1 || !strings.Contains(<-c.events.Events, "delete sidestepchannel t-kn-trigger") {
		t.Error("nobody is told that the ordering is fixed")
	}
	edit("Sorted")
	if got := c.trigger().Status.GetCondition(eventingv1.TriggerConditionSubscribed); !got.IsFalse() || !strings.Contains(got.Message, "want Unordered or PerKey") {
		t.Errorf("condition %+v", got)
	}
}

func TestATriggerOfAnotherNamespacesBroker(t *testing.T) {
	w := wanting("")
	w.Namespace = "m"
	w.Spec.BrokerRef = &duckv1.KReference{Kind: "Broker", APIVersion: "eventing.knative.dev/v1", Namespace: "n", Name: "b"}
	for flag, want := range map[feature.Flag]string{feature.Enabled: "n/b", feature.Disabled: "m/"} {
		if got := brokerOf(w, feature.Flags{feature.CrossNamespaceEventLinks: flag}).String(); got != want {
			t.Errorf("with the feature %s: %s, want %s", flag, got, want)
		}
	}
}

// When a Broker is recreated with another class, its Triggers' channels must be deleted. Otherwise subscribers would get events twice.
func TestATriggerThatIsNoLongerOursLosesItsChannel(t *testing.T) {
	c := ready(t, broker(Class), wanting("b"))
	b := new(eventingv1.Broker)
	c.get(b, "b")
	b.Annotations[eventing.BrokerClassKey] = "Kafka"
	if err := c.api.Update(t.Context(), b); err != nil {
		t.Fatal(err)
	}
	c.run(c.triggers, "t")
	err := c.api.Get(t.Context(), types.NamespacedName{Namespace: "n", Name: "t-kn-trigger"}, new(v1alpha1.SidestepChannel))
	if client.IgnoreNotFound(err) != nil || err == nil {
		t.Errorf("its channel is there: %v", err)
	}
}

func TestWhoNamesAnObjectHearsOfItsChanges(t *testing.T) {
	c := ready(t, broker(Class), wanting("b"))
	service := corev1.SchemeGroupVersion.WithKind("Service")
	c.triggers.Refs.enqueueReferrers(service, &metav1.PartialObjectMetadata{ObjectMeta: meta("other")})
	c.triggers.Refs.enqueueReferrers(service, &metav1.PartialObjectMetadata{ObjectMeta: meta("step")})
	if n := len(c.triggers.Refs.changed); n != 1 {
		t.Fatalf("%d are told", n)
	}
	if told := (<-c.triggers.Refs.changed).Object; told.Name != "t" || told.Namespace != "n" {
		t.Errorf("%s/%s is told", told.Namespace, told.Name)
	}
}

func TestABrokerAndAWorkflowSayThatTheirRunsMayNotBeOnce(t *testing.T) {
	c, b := ready(t, broker(Class), wanting("b")), new(eventingv1.Broker)
	is := c.channel("b-kn-broker")
	is.Conditions().MarkFalse(v1alpha1.ConditionRunsOnce, "StoreLacksCondition", "why")
	if err := c.api.Status().Update(t.Context(), is); err != nil {
		t.Fatal(err)
	}
	c.run(c.brokers, "b")
	if c.get(b, "b"); !b.IsReady() || !b.Status.GetCondition(v1alpha1.ConditionRunsOnce).IsFalse() {
		t.Errorf("the Broker's status is %+v", b.Status)
	}
	w := &workflow{SidestepWorkflow: new(v1alpha1.SidestepWorkflow)}
	if w.followChannel(is); !w.Conditions().GetCondition(v1alpha1.ConditionRunsOnce).IsFalse() {
		t.Errorf("the workflow's status is %+v", w.Status)
	}
}

func TestOtherBrokersAnnotationsForOrderAreObeyedOrWarnedOf(t *testing.T) {
	for _, tt := range []struct {
		name, value string
		want        v1alpha1.Ordering
		warns       bool
	}{
		{"kafka.eventing.knative.dev/delivery.order", "Ordered", v1alpha1.PerKey, false},
		{"kafka.eventing.knative.dev/delivery.order", "UNORDERED", v1alpha1.Unordered, false},
		{"kafka.eventing.knative.dev/delivery.order", "sorted", v1alpha1.Unordered, true},
		{"rabbitmq.eventing.knative.dev/parallelism", "1", v1alpha1.Unordered, true},
	} {
		w := wanting("b")
		w.Annotations = map[string]string{tt.name: tt.value}
		c := ready(t, broker(Class), w)
		warned := len(c.events.Events) > 0 && strings.Contains(<-c.events.Events, "OrderIgnored")
		if got := c.channel("t-kn-trigger").Spec.Ordering; got != tt.want || warned != tt.warns {
			t.Errorf("%+v: the ordering is %s, warned %t", tt, got, warned)
		}
	}
}
