package reconcile

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/events"
	"knative.dev/pkg/apis"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
)

// removal is a fixture with a deleted channel and a freshly started controller, which does not know any log's backend yet.
type removal struct {
	*Reconciler
	t       *testing.T
	c       *v1alpha1.SidestepChannel
	swap    *swapbackend.Backend
	events  *events.FakeRecorder
	deleted time.Time
	now     time.Time
}

// remove deletes c. The fixture has the backends "a" (the default) and "b".
func remove(t *testing.T, c *v1alpha1.SidestepChannel, others ...client.Object) *removal {
	t.Helper()
	// Put the deletion in the future, so that everything the test publishes predates it.
	r := &removal{t: t, c: c, events: events.NewFakeRecorder(10), deleted: time.Now().Add(time.Hour).Truncate(time.Second)}
	r.now = r.deleted.Add(time.Second)
	c.Finalizers, c.DeletionTimestamp = []string{Finalizer}, &metav1.Time{Time: r.deleted}
	r.swap = swapbackend.New(swapbackend.Config{Home: func(string) string { return "a" }})
	t.Cleanup(func() { _ = r.swap.Close(context.Background()) })
	for _, name := range []string{"a", "b"} {
		if err := r.swap.Add(name, membackend.NewStore(membackend.Options{}).Connect()); err != nil {
			t.Fatal(err)
		}
	}
	state := new(clusterbackends.State)
	state.Homes.Default, state.Config.Dispatch.DrainOnDelete = "a", 30*time.Second
	state.Backends = map[string]backends.Spec{"a": {Kind: "embedded"}}
	api := apiServer(t, c, others...)
	r.Reconciler = &Reconciler{
		Client: api, Direct: api, Events: r.events, Discarded: prometheus.NewCounter(prometheus.CounterOpts{Name: "discarded"}),
		Dispatchers: NewDispatchers(api, "sys", nil, "1", slog.New(slog.DiscardHandler)),
		Backend:     func(context.Context) (*swapbackend.Backend, error) { return r.swap, nil },
		Settings:    func(context.Context) (Settings, error) { return Settings{State: state}, nil },
		Now:         func() time.Time { return r.now },
	}
	return r
}

// log creates a log with one group on the given backend.
func (r *removal) log(on, log, group string) {
	r.t.Helper()
	m := r.swap.Member(on)
	_, err := m.EnsureLog(r.t.Context(), backend.Log{Name: log})
	if err := errors.Join(err, m.EnsureGroup(r.t.Context(), log, backend.Group{Name: group})); err != nil {
		r.t.Fatal(err)
	}
}

func (r *removal) publish(on, log string) {
	r.t.Helper()
	if err := r.swap.Member(on).Publish(r.t.Context(), log, &backend.Record{Data: []byte("x")}); err != nil {
		r.t.Fatal(err)
	}
}

// ack acknowledges the group's only record in a log.
func (r *removal) ack(on, log, group string) {
	r.t.Helper()
	s, err := r.swap.Member(on).Subscribe(r.t.Context(), log, group, backend.Options{})
	if err != nil {
		r.t.Fatal(err)
	}
	defer s.Close()
	d, err := s.Receive(r.t.Context())
	if err := errors.Join(err, s.Ack(d)); err != nil {
		r.t.Fatal(err)
	}
}

// served reconciles the channel, and reports whether dispatchers would still deliver its events.
func (r *removal) served() bool {
	r.t.Helper()
	for range 5 {
		if _, err := r.Reconcile(r.t.Context(), ctrl.Request{NamespacedName: client.ObjectKeyFromObject(r.c)}); err != nil {
			r.t.Fatal(err)
		}
		r.Dispatchers.Round(r.t.Context()) // there are no dispatchers, so none blocks the removal
	}
	is := new(v1alpha1.SidestepChannel)
	err := r.Client.Get(r.t.Context(), client.ObjectKeyFromObject(r.c), is)
	if client.IgnoreNotFound(err) != nil {
		r.t.Fatal(err)
	}
	return !apierrors.IsNotFound(err) && is.Status.Backend != ""
}

// triggered returns the channels of a Broker and of its Trigger. The Broker's log is on the given backend.
func triggered(on string) (broker, trigger *v1alpha1.SidestepChannel) {
	broker, trigger = named("b"), named("t")
	broker.UID = "other"
	broker.Spec.Broker = &v1alpha1.BrokerOfChannel{Name: "b", UID: "broker"}
	trigger.Spec.Trigger = &v1alpha1.TriggerOfChannel{Broker: "n/b", Subscriber: sub("trigger", 1)}
	for c, home := range map[*v1alpha1.SidestepChannel]string{broker: on, trigger: "a"} {
		c.Status.Backend, c.Status.Place = "embedded", &v1alpha1.Place{Home: home}
		c.Status.Positions = []v1alpha1.Position{at(v1alpha1.Active, c.Spec.Consumers()[0], -1)}
	}
	return broker, trigger
}

// A deleted Trigger must wait for its Broker's backlog, because events that match several Triggers are stored only at the Broker.
func TestADeletedTriggerStaysUntilItsBrokerHasHandedOutWhatItWanted(t *testing.T) {
	for _, on := range []string{"a", "b"} {
		broker, trigger := triggered(on)
		r := remove(t, trigger, broker)
		r.log(on, "n/b", "broker")
		r.log("a", "n/t", "trigger")
		r.publish(on, "n/b")
		if !r.served() {
			t.Fatalf("on %s: it is gone while its Broker has an event that it may want", on)
		}
		// Move the event from the Broker's log to the Trigger's own, as a dispatcher does when a Trigger is slow.
		r.publish("a", "n/t")
		r.ack(on, "n/b", "broker")
		if !r.served() {
			t.Fatalf("on %s: it is gone with an event in its log", on)
		}
		r.ack("a", "n/t", "trigger")
		if r.served() {
			t.Errorf("on %s: it stays although nothing is left for it", on)
		}
		if len(r.events.Events) > 0 {
			t.Errorf("on %s: told %s", on, <-r.events.Events)
		}
	}
}

func TestATriggerThatIsRemovedBeforeItHasGotAllSaysSo(t *testing.T) {
	broker, trigger := triggered("a")
	r := remove(t, trigger, broker)
	r.log("a", "n/b", "broker")
	r.log("a", "n/t", "trigger")
	r.publish("a", "n/b")
	r.now = r.deleted.Add(time.Minute)
	if r.served() {
		t.Error("it stays for longer than drainOnDelete")
	}
	select {
	case told := <-r.events.Events:
		if !strings.Contains(told, "n/b") {
			t.Errorf("told %s", told)
		}
	default:
		t.Error("nobody is told that its Broker still had an event")
	}
}

func TestADeletedTriggerDoesNotWaitForABrokerThatIsGone(t *testing.T) {
	broker, trigger := triggered("a")
	broker.Status.Backend = ""
	for _, others := range [][]client.Object{nil, {broker}} {
		r := remove(t, trigger.DeepCopy(), others...)
		r.log("a", "n/t", "trigger")
		if r.served() {
			t.Errorf("it stays, with %d Brokers", len(others))
		}
	}
}

// A freshly started controller must find the Triggers' logs on any backend, by reading their channels' status.
func TestADeletedBrokerStaysForTheAnswersOfItsTriggersWhereverTheyAre(t *testing.T) {
	for _, on := range []string{"a", "b"} {
		trigger := named("t")
		trigger.UID = "other"
		subscriber := sub("trigger", 1)
		subscriber.ReplyURI = apis.HTTP("b-kn-channel.n.svc.cluster.local")
		trigger.Spec.Trigger = &v1alpha1.TriggerOfChannel{Broker: "n/b", Subscriber: subscriber}
		trigger.Status.Backend, trigger.Status.Place = "embedded", &v1alpha1.Place{Home: on}
		trigger.Status.Positions = []v1alpha1.Position{at(v1alpha1.Active, subscriber, -1)}
		broker, _ := triggered("a")
		r := remove(t, broker, trigger)
		r.log("a", "n/b", "broker")
		r.log(on, "n/t", "trigger")
		r.publish(on, "n/t")
		if !r.served() {
			t.Fatalf("on %s: it is gone while a Trigger has an event to answer", on)
		}
		r.ack(on, "n/t", "trigger")
		if r.served() {
			t.Errorf("on %s: it stays although all is answered", on)
		}
	}
}

// A namespace can be deleted even if its channel was moving away from a backend that never recovers.
func TestADeletedChannelDoesNotWaitForEverForABackendThatItHadLeft(t *testing.T) {
	for _, ordering := range []v1alpha1.Ordering{v1alpha1.Unordered, v1alpha1.PerKey} {
		t.Run(string(ordering), func(t *testing.T) { waitsForNoBackend(t, ordering) })
	}
}

func waitsForNoBackend(t *testing.T, ordering v1alpha1.Ordering) {
	c := named("c")
	c.Spec.Ordering = ordering
	c.Status.Backend, c.Status.Place = "embedded", &v1alpha1.Place{Home: "a", Former: []string{"away"}}
	c.Status.Positions = []v1alpha1.Position{at(v1alpha1.Active, sub("s", 1), -1)}
	r := remove(t, c)
	r.log("a", "n/c", "s")
	r.now = r.deleted.Add(time.Minute)
	if _, err := r.Reconcile(t.Context(), ctrl.Request{NamespacedName: client.ObjectKeyFromObject(c)}); !errors.Is(err, backend.ErrUnavailable) {
		t.Fatalf("while it may come back: %v", err)
	}
	r.now = r.deleted.Add(time.Hour)
	if r.served() {
		t.Error("it stays")
	}
	select {
	case told := <-r.events.Events:
		if !strings.Contains(told, "backend away") {
			t.Errorf("told %s", told)
		}
	default:
		t.Error("nobody is told that events may be left there")
	}
}

// A dispatcher may write an event from its memory to the log after the channel was found empty. Draining must then resume.
func TestADeletedChannelDrainsOnIfAnEventComesWhileItLeaves(t *testing.T) {
	for name, keep := range map[string]string{"it would be held": "", "it would be dropped": "0s"} {
		t.Run(name, func(t *testing.T) {
			c := named("c")
			c.Spec.KeepDeadLetters = keep
			c.Status.Place = &v1alpha1.Place{Home: "a"}
			c.Status.Positions = []v1alpha1.Position{at(v1alpha1.Active, sub("s", 1), -1)}
			c.Conditions().MarkTrue(v1alpha1.ConditionDrained)
			r := remove(t, c)
			r.log("a", "n/c", "s")
			r.publish("a", "n/c")
			if !r.served() {
				t.Fatal("its event is not delivered, although there is time")
			}
			r.ack("a", "n/c", "s")
			r.served()
			var all v1alpha1.SidestepChannelList
			if err := r.Client.List(t.Context(), &all); err != nil || len(all.Items) > 0 {
				t.Errorf("%d channels are left after the event was delivered: %v", len(all.Items), err)
			}
		})
	}
}
